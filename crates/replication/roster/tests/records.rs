//! The system group's records: transactions, limits, the workers' copies and the stored format.

use bytes::Bytes;
use quorate_contracts::{Random, Snapshottable, StateMachine, WireFormat};
use quorate_roster::{NotChanged, Records, Section, SystemState};

fn sample() -> Records {
    let mut records = Records::default();
    let edits =
        vec![records.put(Section::USERS, "ann", "hunter2"), records.put(Section::KEYS, "ca", "k")];
    records.apply(edits).unwrap();
    records
}

#[test]
fn a_transaction_with_one_stale_edit_changes_nothing() {
    let old = sample();
    let mut records = sample();
    records.apply(vec![old.put(Section::USERS, "ann", "new")]).unwrap();
    let before = records.clone();
    for stale in [
        old.put(Section::USERS, "ann", "lost update"),
        old.delete(Section::USERS, "ann"),
        Records::default().put(Section::USERS, "ann", "a second user of that name"),
    ] {
        let edits = vec![before.put(Section::USERS, "bob", ""), stale];
        assert_eq!(records.apply(edits), Err(NotChanged::OtherVersion));
        assert_eq!(records, before);
    }
}

#[test]
fn a_full_section_refuses_growth_and_leaves_room_for_the_others() {
    let mut records = Records::default();
    let large = Bytes::from(vec![0; 64 << 10]);
    let mut put = |section, key: &str, value: Bytes| {
        records.apply(vec![records.put(section, key, value)]).is_ok()
    };
    let stored = (0..40).filter(|n| put(Section::USERS, &n.to_string(), large.clone())).count();
    assert_eq!(stored, 31);
    assert!(put(Section::REVOKED, "4", large.clone()));
    assert!(put(Section::USERS, "0", Bytes::new()));
    assert!(!put(Section::SETTINGS, "large", vec![0; (64 << 10) + 1].into()));
    assert!(!put(Section::SETTINGS, &"k".repeat(257), Bytes::new()));
}

#[test]
fn any_update_that_covers_a_copy_gives_the_newer_shared_records() {
    let mut random = Random::new(1);
    let mut all = vec![Records::default()];
    for _ in 0..30 {
        let mut next = all[all.len() - 1].clone();
        let section = [Section::USERS, Section::TRUST, Section::KEYS][random.below(3) as usize];
        let key = random.between(0, 2).to_string();
        let edit = match random.between(0, 2) {
            0 => next.delete(section, &key),
            _ => next.put(section, &key, "value"),
        };
        next.apply(vec![edit]).unwrap();
        all.push(next);
    }
    for (new, copy, since) in
        (0..30).flat_map(|new| (0..30).flat_map(move |copy| (0..30).map(move |it| (new, copy, it))))
    {
        let expected = (since <= copy && copy < new).then(|| all[new].shared());
        assert_eq!(all[copy].shared().updated(all[new].since(since as u64)), expected);
    }
    assert_eq!(all[30].shared().section_version(Section::KEYS), 0);
}

#[test]
fn values_are_never_printed() {
    let text = format!("{:?} {:?}", sample(), sample().put(Section::USERS, "ann", "hunter2"));
    assert!(text.contains("ann") && !text.contains("hunter2"), "{text}");
}

#[test]
fn a_snapshot_of_version_4_keeps_its_meaning() {
    let stored = include_bytes!("formats/snapshot-4");
    let registry = SystemState::of_records(sample());
    assert_eq!(SystemState::restore(&mut &stored[..]).unwrap(), registry);
    assert_eq!(registry.to_bytes(), stored[..]);
    assert_ne!(registry.digest(), SystemState::default().digest());
}
