//! The `[files.s3]` table of the configuration, and the file of access keys.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_runtime::cluster::users::{Credential, CredentialFile, Grant, User, listed_user};
use quorate_runtime::config::ConfigError;
use serde::{Deserialize, Serialize};

use crate::http::s3::{GRANT, READ_GRANT, WRITE_GRANT};

const SECRET_BYTES_MIN: usize = 8;
/// Words that look like permissions, but would be read as bucket names in a key's scope. They are compared
/// without hyphens and underscores.
const MISLEADING: [&str; 7] =
    ["read", "readonly", "write", "writeonly", "readwrite", "getonly", "admin"];

/// This node's S3 settings. The port uses the `tls` of `[files]`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// The address that S3 clients connect to.
    pub listen: Option<SocketAddr>,
    /// A file with a line `ID SECRET [USER [SCOPE...]]` for each access key. It is reloaded when it
    /// changes.
    pub keys: Option<PathBuf>,
    /// The region that buckets report.
    pub region: String,
    /// The domains for which the host `BUCKET.DOMAIN` names a bucket, besides `localhost`.
    pub domains: Vec<String>,
    /// The pause between two searches for expired objects and uploads. The leader's value applies.
    /// Its first search begins within five minutes.
    pub expiry_pause_ms: u64,
    /// Whether the ACL of a bucket that this node creates also applies to its objects that have none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bucket_acl_opens_objects: bool,
    /// Whether a bucket that this node creates through S3 accepts public ACLs from the start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_public_acls: bool,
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
            allow_public_acls: false,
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
    let (name, scopes) = rest.split_first().unwrap_or((id, &[]));
    let whole = scopes.is_empty().then(|| GRANT.name.into());
    let grants = Vec::from_iter(scopes.iter().map(|word| grant_of_word(word)).chain(whole));
    if grants.iter().any(|grant| grant.check(&[GRANT, READ_GRANT, WRITE_GRANT]).is_err()) {
        return Err("a word is not BUCKET[/PREFIX], or a grant such as read:s3:BUCKET".into());
    }
    if let Some(word) = misleading_word(rest) {
        tracing::warn!(
            word,
            "the file of S3 keys takes this word for the name of a user or a bucket, and it limits no \
             action; write `read:s3:BUCKET` or `write:s3:BUCKET` after the user"
        );
    }
    let [access_key, secret_key] = [id, secret].map(|word| word.to_string());
    Ok(listed_user(name, grants, Credential { access_key, secret_key, ..Credential::default() }))
}

/// A word with a colon before any slash is a grant, and any other is the scope of a full one.
fn grant_of_word(word: &str) -> Grant {
    let is_grant = word.split('/').next().is_some_and(|start| start.contains(':'));
    if is_grant { word.into() } else { Grant { name: GRANT.name.into(), scope: Some(word.into()) } }
}

/// Finds a word after the secret that looks like a restriction on the key, but would not be interpreted as
/// one.
fn misleading_word<'a>(words: &[&'a str]) -> Option<&'a str> {
    let looks_like_limit =
        |word: &str| MISLEADING.contains(&&*word.to_ascii_lowercase().replace(['-', '_'], ""));
    let (user, scopes) = words.split_first()?;
    let user = Some(*user).filter(|it| {
        scopes.is_empty() && (it.contains(':') || (*it != "admin" && looks_like_limit(it)))
    });
    user.or_else(|| scopes.iter().copied().find(|word| looks_like_limit(word)))
}

#[cfg(test)]
mod tests {
    use quorate_runtime::cluster::users::{Scope, parse_credentials};

    use super::*;

    #[test]
    fn a_key_may_be_limited_and_a_word_that_only_seems_to_limit_it_is_noticed() {
        let user =
            user_of_line(&["id", "12345678", "ann", "read:s3:web", "write:s3", "logs/10:30"])
                .unwrap();
        let grants = Vec::from_iter(user.grants.iter().map(Grant::to_string));
        assert_eq!(grants, ["read:s3:web", "s3:logs/10:30", "write:s3"]);
        for word in ["read:etcd", "ro:s3:web", "web/*", "read:s3:A"] {
            assert!(user_of_line(&["id", "12345678", "ann", word]).is_err(), "{word}");
        }
        for (words, expected) in [
            ("ann web readonly", Some("readonly")),
            ("ann read-only", Some("read-only")),
            ("readonly", Some("readonly")),
            ("read:s3:web", Some("read:s3:web")),
            ("readonly read:s3", None),
            ("admin", None),
            ("ann readings", None),
        ] {
            assert_eq!(misleading_word(&Vec::from_iter(words.split(' '))), expected, "{words}");
        }
    }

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
