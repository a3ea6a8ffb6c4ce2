//! Decides which backups stay.

use std::collections::BTreeSet;

use crate::Manifest;

const DAY_MS: u64 = 86_400_000;

/// A backup stays if any rule keeps it. Days and weeks count only if they have a backup.
#[derive(Clone, Copy, Default, Debug)]
pub struct Retention {
    /// The number of latest backups.
    pub last: u16,
    /// The number of days (UTC) whose last backup stays.
    pub daily: u16,
    /// The number of weeks (Monday to Sunday) whose last backup stays.
    pub weekly: u16,
}

impl Retention {
    /// Returns the ids of the backups to keep. `backups` must be sorted from oldest to newest. The rules are
    /// also applied separately to the backups that `is_sound` accepts, so a damaged backup never pushes out a
    /// sound one.
    pub(crate) fn keep(
        &self,
        backups: &[Manifest],
        is_sound: &dyn Fn(&Manifest) -> bool,
    ) -> BTreeSet<u64> {
        let mut kept = BTreeSet::new();
        for cluster in BTreeSet::from_iter(backups.iter().map(|it| &it.cluster)) {
            let own = backups.iter().rev().filter(|it| it.cluster == *cluster);
            let sound = own.clone().filter(|it| is_sound(it));
            let complete = sound.clone().filter(|it| it.omitted.is_empty());
            for series in [own.collect(), sound.collect(), Vec::from_iter(complete)] {
                kept.extend(self.keep_of(&series));
            }
        }
        kept
    }

    fn keep_of(&self, newest_first: &[&Manifest]) -> Vec<u64> {
        let mut kept = Vec::new();
        for (count, period_ms) in [(self.last, 1), (self.daily, DAY_MS), (self.weekly, 7 * DAY_MS)]
        {
            let mut latest = newest_first.to_vec();
            // Unix time starts on a Thursday, so add three days to make weeks start on Monday.
            latest.dedup_by_key(|it| (it.begun_ms + 3 * DAY_MS) / period_ms);
            kept.extend(latest.iter().take(count.into()).map(|it| it.id));
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A backup's id is its hour in Unix time. The first Monday begins at hour 96.
    fn backups() -> [Manifest; 7] {
        [1, 95, 96, 100, 263, 264, 265].map(|id| Manifest {
            id,
            begun_ms: id * 3_600_000,
            ..Manifest::default()
        })
    }

    #[test]
    fn a_backup_stays_if_any_rule_keeps_it() {
        for (last, daily, weekly, kept) in [
            (2, 0, 0, &[264, 265][..]),
            (0, 3, 0, &[100, 263, 265]),
            (0, 0, 9, &[95, 263, 265]),
            (2, 0, 2, &[263, 264, 265]),
        ] {
            let rules = Retention { last, daily, weekly };
            assert_eq!(Vec::from_iter(rules.keep(&backups(), &|_| true)), kept);
        }
    }

    #[test]
    fn neither_another_cluster_nor_an_incomplete_backup_displaces_a_complete_one() {
        let mut all = backups();
        all[5].omitted = vec!["/lost".into()];
        all[6].cluster = "other".into();
        let rules = Retention { last: 1, ..Retention::default() };
        assert_eq!(Vec::from_iter(rules.keep(&all, &|_| true)), [263, 264, 265]);
    }

    #[test]
    fn a_backup_that_another_prune_may_remove_displaces_none() {
        let rules = Retention { last: 1, ..Retention::default() };
        assert_eq!(Vec::from_iter(rules.keep(&backups(), &|it| it.id != 265)), [264, 265]);
    }
}
