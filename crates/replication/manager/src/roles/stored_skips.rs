//! A node's own copy of the skips. It is needed because a group replays its log before the node knows the
//! cluster's records.

use std::collections::BTreeMap;

use quorate_contracts::{EntryId, GroupId};
use quorate_raft::{Skip, Skips};

/// The entries that a node's Raft groups must not apply.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoredSkips {
    /// The version of the records that the skips are from.
    pub records: u64,
    /// The skips of each group.
    pub groups: BTreeMap<GroupId, Skips>,
    /// The entry that the system group could not apply in the node's last run.
    pub system_stuck_at: Option<EntryId>,
}

impl StoredSkips {
    /// All skips.
    pub fn all(&self) -> impl Iterator<Item = (GroupId, EntryId, Skip)> {
        let groups = self.groups.iter();
        groups.flat_map(|(group, skips)| skips.iter().map(|(entry, skip)| (*group, *entry, *skip)))
    }

    /// The entries whose skips are decided.
    pub fn decided(&self) -> impl Iterator<Item = (GroupId, EntryId)> {
        self.all().filter(|it| it.2 == Skip::Decided).map(|(group, entry, _)| (group, entry))
    }

    /// Adds a skip.
    pub fn insert(&mut self, group: GroupId, entry: EntryId, skip: Skip) {
        self.groups.entry(group).or_default().insert(entry, skip);
    }

    /// Adopts the skips of a version of the records, unless that version is old. A decided skip stays.
    pub(crate) fn follow(&mut self, records: u64, groups: BTreeMap<GroupId, Skips>) {
        if records <= self.records {
            return;
        }
        let mut next = Self { records, groups, ..*self };
        self.decided().for_each(|(group, entry)| next.insert(group, entry, Skip::Decided));
        // Keep the new version even if a proposal looks unchanged: it may have been withdrawn and proposed
        // again, and replaying the older withdrawal must not cancel the new promise.
        if next.groups != self.groups || next.all().any(|it| it.2 == Skip::Proposed) {
            *self = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, Term};

    use super::*;

    const ENTRY: EntryId = EntryId::new(LogIndex(17), Term(3));

    #[test]
    fn only_newer_records_withdraw_a_proposal_and_none_withdraw_a_decision() {
        let proposed = Some(Skip::Proposed);
        let decided = Some(Skip::Decided);
        let mut stored = StoredSkips::default();
        for (version, in_records, expected) in [
            (10, proposed, proposed),
            (12, proposed, proposed),
            (11, None, proposed),
            (13, None, None),
            (14, decided, decided),
            (15, None, decided),
            (16, proposed, decided),
        ] {
            let groups = in_records.map(|skip| (GroupId::KEY_VALUE, [(ENTRY, skip)].into()));
            stored.follow(version, groups.into_iter().collect());
            assert_eq!(stored.all().next().map(|it| it.2), expected, "version {version}");
        }
    }
}
