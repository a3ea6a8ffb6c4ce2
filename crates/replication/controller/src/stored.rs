//! Reads and writes the records that hold JSON.

use quorate_roster::{RecordEdit, Records, Section};
use quorate_users::User;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The record in [`Section::SETTINGS`] that holds all settings of the cluster.
pub const SETTINGS: &str = "config";

/// Reads a record.
pub fn read<T: DeserializeOwned>(from: &Records, section: Section, key: &str) -> Option<T> {
    serde_json::from_slice(&from.get(section, key)?.value).ok()
}

/// Returns an edit that stores a record, unless it has changed since this copy.
pub fn put(to: &Records, section: Section, key: &str, value: &impl Serialize) -> RecordEdit {
    to.put(section, key, serde_json::to_vec(value).unwrap_or_default())
}

/// The cluster's users.
pub fn users(records: &Records) -> impl Iterator<Item = User> {
    records.list(Section::USERS).filter_map(|(_, it)| serde_json::from_slice(&it.value).ok())
}

/// The number of voters that an operator has set, if any.
pub(crate) fn voters_setting(records: &Records) -> Option<usize> {
    #[derive(Deserialize)]
    struct Settings {
        voters: Option<usize>,
    }
    read::<Settings>(records, Section::SETTINGS, SETTINGS)?.voters
}
