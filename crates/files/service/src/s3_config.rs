//! The `[files.s3]` table of the configuration, and the file of access keys.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::config::ConfigError;
use quorate_runtime::users::{Credential, CredentialFile, Grant, User, listed_user};
use serde::{Deserialize, Serialize};

const SECRET_BYTES_MIN: usize = 8;

/// This node's S3 settings. The port uses the `tls` of `[files]`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// The address that S3 clients connect to.
    pub listen: Option<SocketAddr>,
    /// A file with a line `ID SECRET [USER [BUCKET...]]` for each access key.
    pub keys: Option<PathBuf>,
    /// The region that buckets report.
    pub region: String,
    /// The domains below which a host name is a bucket's name, besides `localhost`.
    pub domains: Vec<String>,
    /// The pause between two searches for expired objects. The leader's value applies.
    pub expiry_pause_ms: u64,
    /// Whether the ACL of a bucket that this node creates also applies to its objects that have none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bucket_acl_opens_objects: bool,
}

impl Default for S3Config {
    fn default() -> Self {
        Self {
            listen: None,
            keys: None,
            region: "us-east-1".into(),
            domains: Vec::new(),
            expiry_pause_ms: 3_600_000,
            bucket_acl_opens_objects: false,
        }
    }
}

impl S3Config {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Opens the file of access keys.
pub(crate) fn read_keys(path: &Path) -> Result<CredentialFile, ConfigError> {
    CredentialFile::open(path, user_of_line)
        .map_err(|error| ConfigError::Invalid(format!("`keys` of `[files.s3]`, {error}")))
}

fn user_of_line(words: &[&str]) -> Result<User, String> {
    let (id, secret, rest) = match words {
        [id, secret, rest @ ..] if secret.len() >= SECRET_BYTES_MIN => (id, secret, rest),
        _ => return Err(format!("a key needs a secret of at least {SECRET_BYTES_MIN} characters")),
    };
    let (name, buckets) = rest.split_first().unwrap_or((id, &[]));
    if !buckets.iter().all(|bucket| is_bucket_name(bucket)) {
        return Err("the name of a bucket is invalid".into());
    }
    let scopes = buckets.iter().copied().map(Some).chain(buckets.is_empty().then_some(None));
    let grants = scopes.map(|bucket| Grant::narrowed("s3", bucket)).collect();
    let [access_key, secret_key] = [id, secret].map(|word| word.to_string());
    Ok(listed_user(name, grants, Credential { access_key, secret_key, ..Credential::default() }))
}

#[cfg(test)]
mod tests {
    use quorate_runtime::users::{Scope, parse_credentials};

    use super::*;

    #[test]
    fn a_key_may_name_a_user_and_buckets() {
        let text = "# keys\n\nall 12345678\nfew 12345678 ann logs web\nweb 12345678 ann web";
        let users = parse_credentials(text, user_of_line).unwrap();
        let only = |buckets: &str| Scope::Only(buckets.split(' ').map(Into::into).collect());
        for (id, name, scope) in [
            ("all", "all", Scope::All),
            ("few", "ann", only("logs web")),
            ("web", "ann", only("web")),
        ] {
            let user = users.by_access_key(id).unwrap().user;
            assert_eq!((&*user.name, user.scope("s3")), (name, Some(scope)));
        }
        for text in ["id", "id short", "id 12345678 ann a,b", "id 12345678\nid 12345678"] {
            assert!(parse_credentials(text, user_of_line).is_err(), "{text}");
        }
    }
}
