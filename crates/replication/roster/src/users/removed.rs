//! The names of removed users. Files, jobs, ACLs and policies know a user only by name, so a new user with
//! such a name would inherit the removed user's data and permissions.
//!
//! Each name is a record without a value. They need cluster level 15.

use crate::{RecordEdit, Records, Section};

/// This many names fill half of a section. The limit exists because a removal must never fail for lack of
/// room.
const NAMES_MAX: usize = 20_000;

/// The edits that remember a name. At the limit, the oldest one is forgotten.
pub fn remember_removed(records: &Records, name: &str) -> Vec<RecordEdit> {
    let mut edits = vec![records.put(Section::REMOVED_USERS, name, "")];
    if records.list(Section::REMOVED_USERS).count() >= NAMES_MAX {
        let others = records.list(Section::REMOVED_USERS).filter(|(other, _)| *other != name);
        let oldest = others.min_by_key(|(_, record)| record.version);
        edits.extend(oldest.map(|(oldest, _)| records.delete(Section::REMOVED_USERS, oldest)));
    }
    edits
}

/// Refuses the name of a removed user.
pub fn check_not_removed(records: &Records, name: &str) -> Result<(), String> {
    if records.get(Section::REMOVED_USERS, name).is_none() {
        return Ok(());
    }
    Err(format!(
        "a removed user had the name {name}. The new one would get that user's home /user/{name}, \
         other files and jobs, and what ACLs and policies allow that name. Choose another name, or \
         accept that with `quorate user add {name} --inherit`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_its_stored_form() {
        let stored = RecordEdit {
            section: Section(9),
            key: "ann".into(),
            expected: 0,
            value: Some("".into()),
        };
        assert!(remember_removed(&Records::default(), "ann") == [stored]);
    }

    #[test]
    fn the_oldest_name_makes_room() {
        let mut records = Records::default();
        let name = |number: usize| format!("{:032}", NAMES_MAX - number);
        records.apply(remember_removed(&records, &name(0))).unwrap();
        for numbers in Vec::from_iter(1..NAMES_MAX).chunks(64) {
            let put = |number: &usize| records.put(Section::REMOVED_USERS, &name(*number), "");
            records.apply(numbers.iter().map(put).collect()).unwrap();
        }
        assert!(check_not_removed(&records, &name(0)).is_err());
        records.apply(remember_removed(&records, "ann")).unwrap();
        let is_free = [&name(0), &name(1), "ann"].map(|it| check_not_removed(&records, it).is_ok());
        assert_eq!(is_free, [true, false, false]);
    }
}
