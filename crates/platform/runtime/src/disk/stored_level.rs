//! The file `level` of a data directory: one line with the number, such as `15`, or `14 migrated`.
//!
//! The number and the `migrated` flag share a file, so that `quorate migrate` takes effect in one atomic
//! write.

use std::io;
use std::path::Path;

use quorate_contracts::{BUILD_LEVEL, LOWEST_LEVEL};

use super::{DataDir, DataDirError, absolute, write_atomically};

const FILE: &str = "level";
const MIGRATED: &str = " migrated";

/// The formats that a data directory may hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredLevel {
    /// A lower bound on the cluster's level.
    pub level: u32,
    /// Whether `quorate migrate` has raised the level. If so, the cluster has not checked that all members
    /// support it.
    pub is_migrated: bool,
}

impl StoredLevel {
    /// A new directory may belong to a cluster that is held at the lowest level.
    pub const NEW: Self = Self { level: LOWEST_LEVEL, is_migrated: false };
    /// The level of a cluster that has only nodes of this build.
    pub const NEWEST: Self = Self { level: BUILD_LEVEL, is_migrated: false };
    const MIGRATED: Self = Self { level: LOWEST_LEVEL, is_migrated: true };

    /// Reads a data directory's level without locking it. Fails if this build cannot run at that level.
    pub fn read(data_dir: &Path) -> Result<Self, DataDirError> {
        DataDir::check_is_data_dir(data_dir)?;
        let path = absolute(data_dir);
        let file = path.join(FILE);
        let stored = match std::fs::read(&file) {
            Ok(bytes) => Self::parse(&bytes).ok_or(DataDirError::DamagedLevel { path: file })?,
            // Earlier releases store no file at level 1.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self { level: 1, ..Self::NEW },
            Err(error) => return Err(DataDirError::Io { path: file, error }),
        };
        match stored.level {
            level if level < LOWEST_LEVEL => Err(DataDirError::OldLevel { path, level }),
            level if level > BUILD_LEVEL => Err(DataDirError::NewLevel { path, level }),
            _ => Ok(stored),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let line = str::from_utf8(bytes).ok()?.trim();
        let marked = line.strip_suffix(MIGRATED);
        let level = marked.unwrap_or(line).parse().ok().filter(|level| *level > 0)?;
        Some(Self { level, is_migrated: marked.is_some() })
    }

    /// Replaces the file atomically.
    pub fn write(self, data_dir: &Path) -> Result<(), DataDirError> {
        let path = data_dir.join(FILE);
        let line = format!("{}{}\n", self.level, if self.is_migrated { MIGRATED } else { "" });
        write_atomically(&path, line.as_bytes()).map_err(|error| DataDirError::Io { path, error })
    }
}

impl DataDir {
    /// Raises the directory to the lowest level at which this build runs. Returns the previous level, or
    /// `None` if there was nothing to do.
    ///
    /// Nothing else is converted: each entry and snapshot names its own format.
    pub fn migrate(self) -> Result<Option<u32>, DataDirError> {
        match StoredLevel::read(self.path()) {
            Err(DataDirError::OldLevel { level, .. }) => {
                StoredLevel::MIGRATED.write(self.path()).map(|()| Some(level))
            }
            other => other.map(|_| None),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{ClusterId, NodeId};

    use super::*;

    #[test]
    fn only_an_old_level_is_migrated() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let migrate = || DataDir::open(path, NodeId(1)).unwrap().migrate();
        DataDir::format(path, ClusterId(7), NodeId(1)).unwrap();
        assert_eq!(migrate().unwrap(), None);
        assert_eq!(StoredLevel::read(path).unwrap(), StoredLevel::NEW);

        std::fs::remove_file(path.join(FILE)).unwrap();
        assert_eq!(migrate().unwrap(), Some(1));
        std::fs::write(path.join(FILE), "13\n").unwrap();
        assert!(matches!(StoredLevel::read(path), Err(DataDirError::OldLevel { level: 13, .. })));
        assert_eq!([migrate().unwrap(), migrate().unwrap()], [Some(13), None]);
        assert_eq!(std::fs::read_to_string(path.join(FILE)).unwrap(), "14 migrated\n");
        assert_eq!(StoredLevel::read(path).unwrap(), StoredLevel::MIGRATED);

        for text in ["999\n", "9x9\n", "14 moved\n", "0\n", ""] {
            std::fs::write(path.join(FILE), text).unwrap();
            assert!(migrate().is_err(), "{text:?}");
            assert_eq!(std::fs::read_to_string(path.join(FILE)).unwrap(), text);
        }
    }
}
