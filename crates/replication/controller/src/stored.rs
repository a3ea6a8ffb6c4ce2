//! Reads and writes the records that hold JSON. A record is valid, absent or malformed. A malformed record
//! blocks every decision that depends on it, and is never replaced by a default value.

use quorate_roster::users::User;
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The record in [`Section::SETTINGS`] that holds all settings of the cluster.
pub const SETTINGS: &str = "config";

/// Reads a record. Returns `None` if it is absent.
pub fn read<T: DeserializeOwned>(
    from: &Records,
    section: Section,
    key: &str,
) -> Result<Option<T>, MalformedRecord> {
    let decoded = from.get(section, key).map(|record| serde_json::from_slice(&record.value));
    decoded.transpose().map_err(|_| MalformedRecord::new(section, key))
}

/// Reads a record that permits something, such as a key or a token. The caller must treat `None` as a denial,
/// because `None` also stands for a malformed record.
pub fn usable<T: DeserializeOwned>(from: &Records, section: Section, key: &str) -> Option<T> {
    read(from, section, key).ok().flatten()
}

/// Returns an edit that stores a record, unless it has changed since this copy.
pub fn put(to: &Records, section: Section, key: &str, value: &impl Serialize) -> RecordEdit {
    to.put(section, key, serde_json::to_vec(value).unwrap_or_default())
}

/// The users that have access. One with a malformed record has none.
pub fn users(records: &Records) -> impl Iterator<Item = User> {
    records.list(Section::USERS).filter_map(|(name, _)| usable(records, Section::USERS, name))
}

/// The number of voters that an operator has set, if any.
pub(crate) fn voters_setting(records: &Records) -> Result<Option<usize>, MalformedRecord> {
    #[derive(Deserialize)]
    struct Settings {
        voters: Option<usize>,
    }
    Ok(read::<Settings>(records, Section::SETTINGS, SETTINGS)?.and_then(|it| it.voters))
}
