//! Corrupts or deletes the files of stopped servers. The damage is always repairable and affects
//! only one server at a time, so any data loss indicates a bug.

use std::collections::BTreeMap;

use quorate_contracts::{GroupId, NodeId, Random, Term};
use quorate_raft::Raft;
use quorate_storage::{Disk, inspect};

use crate::CoveragePoint;
use crate::nodes::cluster::Cluster;
use crate::nodes::disk_store::DiskStore;

/// Damage injected while a server was down.
#[derive(Debug)]
pub(crate) enum DiskDamage {
    /// A flipped bit, identified by file name, byte offset and bit index.
    Rot(String, u64, u8),
    /// A deleted file.
    Lost,
}

impl DiskStore {
    /// Flips a bit in a log batch that is provably durable. Returns false if there is no such batch.
    fn rot(&mut self, pick: u64) -> bool {
        let mut random = Random::new(pick);
        let batches = self.proven_batches();
        let chosen = random.below(batches.len() as u64) as usize;
        let Some((file, begin, end)) = batches.into_iter().nth(chosen) else { return false };
        let byte = random.between(begin, end);
        let bit = random.below(8) as u8;
        self.disk.rot(&file, byte, bit);
        self.damages.push(DiskDamage::Rot(file, byte, bit));
        true
    }

    /// Returns the file and byte range of each batch that a later write proves to be durable.
    /// Recovery cannot mistake damage to these batches for a torn write. A file's first batch
    /// includes the file header.
    fn proven_batches(&self) -> Vec<(String, u64, u64)> {
        let Ok(found) = inspect(&self.disk, &self.identity) else { return Vec::new() };
        let begins: BTreeMap<String, Vec<u64>> = self.disk.batches().into_iter().collect();
        let newest = found.segments.len().saturating_sub(1);
        let mut proven = Vec::new();
        for (nth, segment) in found.segments.into_iter().enumerate() {
            let last = (segment.first_batch + segment.batches).saturating_sub(1);
            let all = nth < newest || segment.durable_batch.is_some_and(|durable| durable >= last);
            let count = segment.batches.saturating_sub(u64::from(!all)) as usize;
            let Some(begins) = begins.get(&segment.file) else { continue };
            for (nth, begin) in begins.iter().copied().take(count).enumerate() {
                let begin = if nth == 0 { 0 } else { begin };
                let end = begins.get(nth + 1).copied().unwrap_or(segment.used_bytes);
                proven.push((segment.file.clone(), begin, end.max(begin + 1)));
            }
        }
        proven
    }

    /// Deletes the latest snapshot. Returns false if there is none.
    fn lose_snapshot(&mut self) -> bool {
        let index = |name: &str| name.strip_suffix(".snap")?.split('-').nth(2)?.parse::<u64>().ok();
        let files = self.disk.list().unwrap_or_default().into_iter().map(|file| file.name);
        let newest = files.filter(|name| name.ends_with(".snap")).max_by_key(|name| index(name));
        let Some(newest) = newest else { return false };
        self.disk.lose_file(&newest);
        self.damages.push(DiskDamage::Lost);
        true
    }

    /// Deletes a segment that the log needs, or returns false if there is none.
    fn lose_segment(&mut self, pick: u64) -> bool {
        let Ok(found) = inspect(&self.disk, &self.identity) else { return false };
        let older = deletable(found.segments.iter().map(|it| it.batches));
        let chosen = Random::new(pick).below(older as u64) as usize;
        let Some(segment) = found.segments.iter().take(older).nth(chosen) else { return false };
        self.disk.lose_file(&segment.file);
        self.damages.push(DiskDamage::Lost);
        true
    }

    /// Restores all flipped bits.
    pub(crate) fn restore_flipped_bits(&mut self) {
        for damage in &self.damages {
            if let DiskDamage::Rot(file, byte, bit) = damage {
                self.disk.rot(file, *byte, *bit);
            }
        }
        self.damages.retain(|damage| matches!(damage, DiskDamage::Lost));
    }
}

/// How many of the oldest segments may be deleted, given the number of batches in each. The newest
/// segment with a batch is the only one with the latest term and vote. A crash can leave an empty
/// segment after it.
fn deletable(batches: impl Iterator<Item = u64>) -> usize {
    batches.enumerate().filter(|(_, count)| *count > 0).last().map_or(0, |(newest, _)| newest)
}

impl Cluster {
    /// Flips a bit in a stopped server's log, provided that its peers can repair the damage. Only
    /// one server is damaged at a time. Returns whether a bit was flipped.
    pub fn rot_log(&mut self, id: NodeId, pick: u64) -> bool {
        self.damage_disk(id, CoveragePoint::LogRotted, |disk| disk.rot(pick))
    }

    /// Deletes a stopped server's latest snapshot, provided that its peers can restore the data.
    /// Returns whether a snapshot was deleted.
    pub fn lose_snapshot(&mut self, id: NodeId) -> bool {
        self.damage_disk(id, CoveragePoint::SnapshotLost, DiskStore::lose_snapshot)
    }

    /// Deletes one of a stopped server's older log segments, provided that its peers can restore
    /// the data. Returns whether a segment was deleted.
    pub fn lose_segment(&mut self, id: NodeId, pick: u64) -> bool {
        self.damage_disk(id, CoveragePoint::SegmentLost, |disk| disk.lose_segment(pick))
    }

    fn damage_disk(
        &mut self,
        id: NodeId,
        situation: CoveragePoint,
        damage: impl FnOnce(&mut DiskStore) -> bool,
    ) -> bool {
        if self.is_up(id) || self.has_unrepaired_damage() {
            return false;
        }
        let disk = self.env.machines.get_mut(id).and_then(|machine| machine.disk.as_mut());
        let harmed = disk.is_some_and(damage);
        if harmed {
            self.env.reach(situation);
            if self.all_rafts().any(|raft| raft.membership().is_joint()) {
                self.env.reach(CoveragePoint::HarmedDuringChange);
            }
            self.annotate(Some(id), || situation.name().to_string());
        }
        harmed
    }

    /// Whether any server may have unrepaired damage.
    pub fn has_unrepaired_damage(&self) -> bool {
        self.env.machines.iter().any(|(id, machine)| {
            let node = self.nodes.get(id).and_then(Option::as_ref);
            let whole = node.is_some_and(|node| node.groups().all(|group| group.raft().is_whole()));
            machine.disk.as_ref().is_some_and(|disk| !disk.damages.is_empty()) && !whole
        })
    }

    /// Whether every group can elect a leader without this server, whatever the outcome of any
    /// pending membership change.
    pub fn can_elect_without(&self, id: NodeId) -> bool {
        self.leaders_agree(|raft| {
            let members = raft.membership();
            (raft.has_settled_membership() || members.is_joint())
                && members.voters.contains(&id)
                && members.is_quorum(|voter| voter != id)
        })
    }

    /// Whether this server's removal is committed in every group. Some members may not know this yet.
    pub fn has_left(&self, id: NodeId) -> bool {
        self.leaders_agree(|raft| {
            raft.has_settled_membership() && !raft.membership().everyone().contains(&id)
        })
    }

    /// Whether every group has an undisputed leader that satisfies the predicate.
    fn leaders_agree(&self, predicate: impl Fn(&Raft) -> bool) -> bool {
        let has_begun = |group: &GroupId| {
            group.begins_with_cluster() || self.rafts(*group).any(Raft::has_begun)
        };
        let mut groups = self.group_ids().into_iter().filter(has_begun);
        groups.all(|group| self.undisputed_leader(group).is_some_and(&predicate))
    }

    /// Returns the group's leader, provided that it has the highest term and has committed an entry
    /// in that term. These conditions exclude stale leaders, which may not know the latest
    /// membership.
    fn undisputed_leader(&self, group: GroupId) -> Option<&Raft> {
        let raft = self.raft(group, self.leader_of(group)?)?;
        let place = self.env.place(group);
        let is_newest = self.env.machines.iter().all(|(id, machine)| {
            let known = self.raft(group, id).map_or(Term(0), Raft::term);
            known.max(machine.stores[place].hard_state().term) <= raft.term()
        });
        (is_newest && raft.term_at(raft.commit()) == Some(raft.term())).then_some(raft)
    }

    /// Undoes the corruption on servers that refused to start. This simulates an operator restoring
    /// the damaged files.
    pub fn restore_refused(&mut self) {
        let machines = self.env.machines.values_mut();
        for machine in machines.filter(|machine| machine.refusal.is_some()) {
            machine.disk.as_mut().into_iter().for_each(DiskStore::restore_flipped_bits);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_segment_never_holds_the_only_copy_of_a_vote() {
        for (batches, count) in [(&[3, 2, 1][..], 2), (&[3, 2, 0], 1), (&[3, 0], 0), (&[], 0)] {
            assert_eq!(deletable(batches.iter().copied()), count, "{batches:?}");
        }
    }
}
