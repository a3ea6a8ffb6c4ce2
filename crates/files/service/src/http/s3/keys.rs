//! Looks up access keys, among the cluster's users and in a file.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::cluster::users::{
    BadLogin, CredentialFile, Grant, GrantKind, LACKS_GRANT, Login, Mode, NO_GRANT, User, UserWatch,
};
use quorate_runtime::config::ConfigError;
use quorate_s3::{AccessKey, KeyGrant, Refusal, Verbs};

use crate::s3_config::read_keys;

/// The grant that admits a user. Its scopes are `BUCKET` and `BUCKET/PREFIX`.
pub(crate) const GRANT: GrantKind = GrantKind { name: "s3", check_scope: Some(check_scope) };
pub(crate) const READ_GRANT: GrantKind = GrantKind { name: "read:s3", ..GRANT };
pub(crate) const WRITE_GRANT: GrantKind = GrantKind { name: "write:s3", ..GRANT };

/// The number of a key's bytes that a refusal shows. The whole text is truncated, and must have room for the
/// cause.
const KEY_BYTES_SHOWN: usize = 100;

fn check_scope(scope: &str) -> Result<(), String> {
    if !is_bucket_name(scope.split('/').next().unwrap_or_default()) {
        return Err("the scope must be a bucket's name, or BUCKET/PREFIX".into());
    }
    if scope.ends_with('*') {
        Err("a prefix is no pattern; leave out the `*`".into())
    } else {
        Ok(())
    }
}

fn grants_of(user: &User) -> Vec<KeyGrant> {
    let verbs = |grant: &Grant| match grant.mode() {
        Mode::Full => Verbs::All,
        Mode::Read => Verbs::Read,
        Mode::Write => Verbs::Write,
    };
    let own = user.grants.iter().filter(|grant| grant.service() == GRANT.name);
    let own = own.map(|grant| KeyGrant::new(verbs(grant), grant.scope.as_deref()));
    own.chain(user.is_admin().then(KeyGrant::of_administrator).into_iter().flatten()).collect()
}

#[derive(Clone)]
pub(crate) struct Keyring {
    pub(super) users: UserWatch,
    file: Option<Arc<CredentialFile>>,
}

impl Keyring {
    pub(crate) fn open(file: Option<PathBuf>, users: UserWatch) -> Result<Self, ConfigError> {
        let file = file.as_deref().map(read_keys).transpose()?.map(Arc::new);
        if let Some(file) = &file {
            users.note_file(file.clone());
        }
        Ok(Self { users, file })
    }

    /// The login of a key, and whether that is one of the cluster's users. A stored key ignores a token.
    pub(super) fn login(&self, id: &str, token: Option<&str>) -> Result<(Login, bool), BadLogin> {
        let listed = || self.file.as_ref()?.current().by_access_key(id);
        match self.users.by_access_key(id) {
            Ok(login) => Ok((login, true)),
            Err(bad) => match (listed(), token) {
                (Some(login), _) => Ok((login, false)),
                (None, Some(token)) if bad.user.is_empty() => {
                    Ok((self.users.by_session_key(id, token)?, true))
                }
                (None, _) => Err(bad),
            },
        }
    }

    /// What a login may do in S3, apart from the policy of its session.
    pub(super) fn key_of(&self, login: &Login) -> Result<AccessKey, BadLogin> {
        let (user, grants) = (login.user.name.clone(), grants_of(&login.user));
        if grants.is_empty() {
            self.users.refusals().record(&user, GRANT.name, "log in", GRANT.name.into());
            return Err(BadLogin { user, cause: LACKS_GRANT });
        }
        Ok(AccessKey { secret: login.credential().secret_key.clone(), user, grants, policy: None })
    }

    pub(super) fn note_refusal(&self, login: &Login, refusal: Refusal<'_>) {
        let Refusal { operation, bucket, key, cause, is_final } = refusal;
        let slash = if key.is_empty() { "" } else { "/" };
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        let key = &key[..key.floor_char_boundary(KEY_BYTES_SHOWN)];
        let grant = match is_final {
            true => Grant::from(NO_GRANT),
            false => Grant::narrowed(GRANT.name, Some(bucket).filter(|name| is_bucket_name(name))),
        };
        let action = format!("{operation} {bucket}{slash}{key}{cause}");
        self.users.refusals().record(&login.user.name, GRANT.name, &action, grant);
    }
}
