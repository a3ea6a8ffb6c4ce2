//! Looks up access keys, among the cluster's users and in a file. A change to the file applies within a second.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::config::ConfigError;
use quorate_runtime::users::{GrantKind, Login, UserWatch};
use quorate_s3::AccessKey;

use crate::s3_config::{Keys, read_keys};

const READ_EVERY: Duration = Duration::from_secs(1);

/// The grant that admits a user. Its scopes are buckets.
pub(crate) const GRANT: GrantKind = GrantKind { name: "s3", check_scope: Some(check_bucket) };

fn check_bucket(name: &str) -> Result<(), String> {
    if is_bucket_name(name) { Ok(()) } else { Err("the scope must be a bucket's name".into()) }
}

pub(crate) struct Keyring {
    users: UserWatch,
    file: Option<PathBuf>,
    /// The file's keys, and when they were read.
    read: RefCell<(Keys, Instant)>,
}

impl Keyring {
    pub(crate) fn open(file: Option<PathBuf>, users: UserWatch) -> Result<Self, ConfigError> {
        let keys = file.as_deref().map(read_keys).transpose()?.unwrap_or_default();
        Ok(Self { users, file, read: RefCell::new((keys, Instant::now())) })
    }

    pub(super) fn get(&self, id: &str) -> Option<AccessKey> {
        self.of_user(id).or_else(|| self.of_file(id))
    }

    /// The user of the cluster who has this key.
    pub(super) fn login(&self, id: &str) -> Option<Login> {
        self.users.current().by_access_key(id)
    }

    fn of_user(&self, id: &str) -> Option<AccessKey> {
        let login = self.login(id)?;
        let buckets = login.user.scope(GRANT.name)?.into_parts();
        let secret = login.credential().secret_key.clone();
        Some(AccessKey { secret, user: login.user.name.clone(), buckets })
    }

    fn of_file(&self, id: &str) -> Option<AccessKey> {
        let (file, (keys, read_at)) = (self.file.as_ref()?, &mut *self.read.borrow_mut());
        if read_at.elapsed() >= READ_EVERY {
            *read_at = Instant::now();
            match read_keys(file) {
                Ok(new) => *keys = new,
                Err(error) => tracing::warn!(%error, "the former access keys stay in use"),
            }
        }
        keys.get(id).cloned()
    }
}
