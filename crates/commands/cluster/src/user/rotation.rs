//! The steps of `quorate user rotate` that run once the new credentials are on disk. Only these steps revoke
//! older credentials.

use std::path::Path;

use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::request::WithJson;
use quorate_cli::user_folder::UserFolder;
use quorate_management::api::users::{self as api, UserRequest};
use quorate_runtime::cluster::users::digest;
use serde_json::json;

use super::connection::Connection;
use super::{Described, Issue, Output, change};

/// The digest of the token in a user's folder, which shows that this credential has reached a disk.
/// It is empty without a folder.
pub(super) fn held_token(folder: Option<&UserFolder>) -> String {
    let token = folder.and_then(|it| it.token().ok());
    token.map(|token| digest(token.as_bytes())).unwrap_or_default()
}

/// Confirms to the cluster that the credential `id` is on disk. If no answer arrives, both the old and the
/// new credential work, as requested. This is not reported as a failure, because the user would then rotate
/// again.
pub(super) fn confirm(
    cluster: &Connection,
    name: &str,
    id: &str,
    held: String,
) -> Result<Option<Described>, Failure> {
    let what = format!("confirm the new credentials of {name}");
    let body = UserRequest { id: id.into(), token_sha256: held, ..Default::default() };
    let attempt = || change(cluster, &what, api::ROTATED.at(name).json(&body));
    match attempt().or_else(|_| attempt()) {
        Ok(changed) => Ok(Some(changed.user)),
        Err(failure) if failure.kind() == Kind::Refused => Err(failure),
        Err(failure) => {
            print_message(&format!(
                "warning: the old and the new credentials work, but the cluster may not know that \
                 the folder is written ({}). Name the folder with --to when you run --finish",
                failure.cause()
            ));
            Ok(None)
        }
    }
}

/// Revokes all credentials except the one that has just been written.
pub(super) fn end_others(cluster: &Connection, name: &str, id: &str) -> Result<Described, Failure> {
    keep(cluster, name, UserRequest { id: id.into(), ..Default::default() }).map_err(|failure| {
        if failure.kind() == Kind::Refused {
            return failure;
        }
        let help = "the folder has the new ones; repeat the command with --finish";
        Failure::new(Kind::Unknown, ending(name), failure.cause(), help)
    })
}

fn ending(name: &str) -> String {
    format!("end the old credentials of {name}")
}

fn keep(cluster: &Connection, name: &str, body: UserRequest) -> Result<Described, Failure> {
    Ok(change(cluster, &ending(name), api::KEEP.at(name).json(&body))?.user)
}

impl Issue {
    /// Revokes all credentials except the newest.
    pub(super) fn finish(&self, cluster: &Connection) -> Output {
        let name = &self.name;
        let path = self.to.as_deref().or(self.own_folder(cluster)).unwrap_or(Path::new(name));
        let folder = UserFolder::open(path, name).ok();
        let held = held_token(folder.as_ref());
        let user = keep(cluster, name, UserRequest { token_sha256: held, ..Default::default() })?;
        Ok((json!(user), format!("only the newest credentials of {name} are valid")))
    }
}
