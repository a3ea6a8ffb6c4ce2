//! The type of each record that the controller knows.

use quorate_roster::users::User;
use quorate_roster::{MalformedRecord, Records, Section};

use crate::backups::{self, Schedule, Target};
use crate::joining::{self, Enrolled, Invitation, Shape};
use crate::lending::{self, Claims};
use crate::levels::{self, Level};
use crate::operation::{self, Operation};
use crate::skips;
use crate::stored::{SETTINGS, read, voters_setting};

/// Checks that a record decodes. An absent record passes, and so does one with an unknown key,
/// which a newer build may have added.
pub fn check(from: &Records, section: Section, key: &str) -> Result<(), MalformedRecord> {
    match (section, key) {
        (Section::USERS, _) => read::<User>(from, section, key).map(drop),
        (Section::SETTINGS, SETTINGS) => voters_setting(from).map(drop),
        (Section::TRUST, Shape::KEY) => Shape::read(from).map(drop),
        (Section::BACKUPS, backups::SCHEDULE) => read::<Schedule>(from, section, key).map(drop),
        (Section::BACKUPS, backups::RECOVERY_ID) => read::<String>(from, section, key).map(drop),
        (Section::CONTROLLER, levels::KEY) => Level::stored(from).map(drop),
        (Section::CONTROLLER, operation::KEY) => read::<Operation>(from, section, key).map(drop),
        (Section::CONTROLLER, _) if key.starts_with(skips::PREFIX) => {
            read::<skips::Record>(from, section, key).map(drop)
        }
        (Section::MEMORY, lending::RECORD) => Claims::read(from).map(drop),
        (Section::KEYS, backups::TARGET) => read::<Target>(from, section, key).map(drop),
        (Section::TOKENS, _) => read::<Invitation>(from, section, key).map(drop),
        (Section::NODES, joining::LAST_ID) => read::<u64>(from, section, key).map(drop),
        (Section::NODES, _) if key.parse::<u64>().is_ok() => {
            read::<Enrolled>(from, section, key).map(drop)
        }
        _ => Ok(()),
    }
}

/// Checks all records of a section, for a decision that must not overlook any of them.
pub fn check_section(from: &Records, section: Section) -> Result<(), MalformedRecord> {
    from.list(section).try_for_each(|(key, _)| check(from, section, key))
}
