//! Looks up access keys, among the cluster's users and in a file.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::config::ConfigError;
use quorate_runtime::users::{CredentialFile, Grant, GrantKind, Login, UserWatch};
use quorate_s3::AccessKey;

use crate::s3_config::read_keys;

/// The grant that admits a user. Its scopes are buckets.
pub(crate) const GRANT: GrantKind = GrantKind { name: "s3", check_scope: Some(check_bucket) };

fn check_bucket(name: &str) -> Result<(), String> {
    if is_bucket_name(name) { Ok(()) } else { Err("the scope must be a bucket's name".into()) }
}

#[derive(Clone)]
pub(crate) struct Keyring {
    users: UserWatch,
    file: Option<Arc<CredentialFile>>,
}

impl Keyring {
    pub(crate) fn open(file: Option<PathBuf>, users: UserWatch) -> Result<Self, ConfigError> {
        Ok(Self { users, file: file.as_deref().map(read_keys).transpose()?.map(Arc::new) })
    }

    pub(super) fn get(&self, id: &str) -> Option<AccessKey> {
        let login = self.login(id).or_else(|| self.file.as_ref()?.current().by_access_key(id))?;
        let Some(scope) = login.user.scope(GRANT.name) else {
            self.note_refusal(&login, "log in", None);
            return None;
        };
        let secret = login.credential().secret_key.clone();
        Some(AccessKey { secret, user: login.user.name.clone(), buckets: scope.into_parts() })
    }

    /// The user of the cluster who has this key.
    pub(super) fn login(&self, id: &str) -> Option<Login> {
        self.users.current().by_access_key(id)
    }

    pub(super) fn note_refusal(&self, login: &Login, action: &str, bucket: Option<&str>) {
        let grant = Grant::narrowed(GRANT.name, bucket.filter(|name| is_bucket_name(name)));
        self.users.refusals().record(&login.user.name, GRANT.name, action, grant);
    }
}
