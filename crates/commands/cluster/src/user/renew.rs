//! `quorate user renew`: replaces the certificate in a user's folder.

use std::path::Path;

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::request::WithJson;
use quorate_cli::user_folder::UserFolder;
use quorate_management::api::users::{self as api, Renewed, UserRequest};
use quorate_management::authority::lifetime_days;
use quorate_runtime::cluster::users::digest;
use serde_json::json;

use super::connection::Connection;
use super::{Issue, Output, change};

impl Issue {
    /// Renews the certificate. The cluster relies on the new certificate only once it is on disk. Until then,
    /// the cluster keeps warning about the old certificate's expiry, and keeps the old CA.
    pub(super) fn renew(&self, cluster: &Connection) -> Output {
        let name = &self.name;
        let path = self.to.as_deref().or(self.own_folder(cluster)).unwrap_or(Path::new(name));
        let what = format!("renew the certificate of {name}");
        let opened = UserFolder::open(path, name).and_then(|it| Ok((it.token()?, it)));
        let (token, folder) = opened.map_err(|error| {
            let help = format!(
                "name the user's folder with --to; if it is lost, `quorate user rotate {name}` writes a new one"
            );
            Failure::new(Kind::Usage, &what, format!("{}: {error}", path.display()), help)
        })?;
        let token_sha256 = digest(token.as_bytes());
        let body = UserRequest { days: self.days(&folder), token_sha256, ..Default::default() };
        let Renewed { id, issued } = cluster.send(&what, api::RENEW.at(name).json(&body))?;
        folder.renew(&issued, &cluster.ports).map_err(|error| {
            let what = format!("write {}", path.display());
            Failure::new(Kind::Data, what, error, "the token stays valid; run the command again")
        })?;
        let days = lifetime_days(&issued.certificate).unwrap_or_default();
        let body = UserRequest { id, certificate_sha256: issued.fingerprint, ..Default::default() };
        let user = change(cluster, &what, api::RENEWED.at(name).json(&body))?.user;
        let text = format!(
            "The folder {} has a new certificate of {name} for {days} days, and the current CAs and addresses.\n\
             The token and the S3 keys are unchanged. Let clients load the certificate before the previous one expires.",
            path.display()
        );
        Ok((json!({ "user": user, "folder": folder.path().to_string_lossy() }), text))
    }
}
