//! Looks up access keys. A change to their file applies within a second.

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_runtime::config::ConfigError;
use quorate_s3::AccessKey;

use crate::s3_config::{Keys, read_keys};

const READ_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Keyring {
    file: Option<PathBuf>,
    /// The file's keys, and when they were read.
    read: RefCell<(Keys, Instant)>,
}

impl Keyring {
    pub(crate) fn open(file: Option<PathBuf>) -> Result<Self, ConfigError> {
        let keys = file.as_deref().map(read_keys).transpose()?.unwrap_or_default();
        Ok(Self { file, read: RefCell::new((keys, Instant::now())) })
    }

    pub(super) fn get(&self, id: &str) -> Option<AccessKey> {
        self.of_file(id)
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
