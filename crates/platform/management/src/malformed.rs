//! Finds the records that this build cannot decode, and keeps the node from overwriting them. That check runs
//! before a change is proposed, so replicas of all builds apply the same entries. Named instances check their
//! own records, because only their service knows the settings in them.

use std::cell::RefCell;

use quorate_controller::schema;
use quorate_controller::stored::{SETTINGS, read};
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use serde_json::{Map, Value};

use crate::authority;

fn check(records: &Records, section: Section, key: &str) -> Result<(), MalformedRecord> {
    if (section, key) == (Section::SETTINGS, SETTINGS) {
        read::<Map<String, Value>>(records, section, key)?;
    }
    authority::check_record(records, section, key)?;
    schema::check(records, section, key)
}

/// Refuses edits that would overwrite a malformed record. A deletion passes, so that an operator can
/// still revoke a token.
pub(crate) fn check_edits(records: &Records, edits: &[RecordEdit]) -> Result<(), MalformedRecord> {
    let mut writes = edits.iter().filter(|edit| edit.value.is_some());
    writes.try_for_each(|edit| check(records, edit.section, &edit.key))
}

/// The malformed records, and the version of the records in which they were found.
#[derive(Default)]
pub(crate) struct Scan(RefCell<(u64, Vec<String>)>);

impl Scan {
    /// Describes each malformed record. It decodes the records only if they have changed.
    pub(crate) fn find(&self, records: &Records) -> Vec<String> {
        let mut last = self.0.borrow_mut();
        if last.0 != records.version() {
            let found =
                records.keys().filter_map(|(section, key)| check(records, section, key).err());
            *last = (records.version(), found.map(|it| it.to_string()).collect());
        }
        last.1.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_record_is_reported_and_is_not_overwritten() {
        for (section, key, value, is_malformed) in [
            (Section::SETTINGS, "config", r#"{"voters":3}"#, false),
            (Section::SETTINGS, "config", r#"{"voters":"3"}"#, true),
            (Section::SETTINGS, "config", "[3]", true),
            (Section::USERS, "ann", "true", true),
            (Section::TRUST, "authority", "{}", true),
            (Section::KEYS, "authority", "{}", true),
            (Section::KEYS, "recovery key", "[1]", true),
            (Section::KEYS, "unknown", "[1]", false),
            (Section::REVOKED, "node 1", "", false),
        ] {
            let mut records = Records::default();
            let scan = Scan::default();
            let creation = vec![records.put(section, key, value)];
            assert_eq!(check_edits(&records, &creation), Ok(()));
            records.apply(creation).unwrap();
            assert_eq!(scan.find(&records).len(), usize::from(is_malformed), "{key}: {value}");
            let change = [records.put(section, key, "{}")];
            assert_eq!(check_edits(&records, &change).is_err(), is_malformed, "{key}: {value}");
            let deletion = vec![records.delete(section, key)];
            assert_eq!(check_edits(&records, &deletion), Ok(()));
            records.apply(deletion).unwrap();
            assert!(scan.find(&records).is_empty());
        }
    }
}
