//! Group membership and quorums (section 6).
//!
//! A server uses the newest membership in its log, whether or not it is committed. During a joint
//! change, every decision needs a majority of both the old and the new voters.
//!
//! **Ids can be reused.** A new server with an empty disk can take the id of a removed one before
//! all members know of the removal. The new server has none of its predecessor's votes or entries,
//! so voters are identified by both id and incarnation. The paper's safety proof assumes that a
//! server remembers its votes and acknowledged entries, and that one server's responses are never
//! attributed to another. Both assumptions still hold:
//!
//! - An incarnation never forgets its votes or entries, because a server that loses its disk
//!   becomes a new incarnation.
//! - A candidate or leader counts a response only if it comes from the incarnation listed in the
//!   newest membership (`Raft::is_another_incarnation`). Likewise, a server considers itself a voter only
//!   if its own incarnation is listed. A new server therefore never counts towards a quorum of an
//!   outdated membership.
//! - When the leader promotes a learner, it records in the membership which incarnation caught up.
//! - A vote is granted to an incarnation, so two servers with the same id cannot both win a term.
//!
//! As a result, the protocol behaves as if the new server had a new id.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_contracts::{
    Incarnation, LogIndex, Malformed, NodeId, WireFormat, WireReader, WireWriter,
};

/// The members of a group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Membership {
    /// The servers that count towards a quorum.
    pub voters: BTreeSet<NodeId>,
    /// The previous voters while a joint change is in progress. At other times, this set is empty.
    /// Decisions also need a majority of these voters.
    pub outgoing: BTreeSet<NodeId>,
    /// The servers that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// The incarnations of the voters that were added after the group was created. All other voters
    /// have [`Incarnation::FOUNDER`].
    pub incarnations: BTreeMap<NodeId, Incarnation>,
}

impl Membership {
    /// Creates a membership that has only voters.
    pub fn of_voters(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    /// Whether the server's vote counts.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// The incarnation of `node`, if it is a voter.
    pub fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        let incarnation = || self.incarnations.get(&node).copied().unwrap_or(Incarnation::FOUNDER);
        self.is_voter(node).then(incarnation)
    }

    /// All voters and learners, ordered by id.
    pub fn everyone(&self) -> BTreeSet<NodeId> {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect()
    }

    /// Whether `agrees` holds for a majority of every voter set (RAFT-1). An empty group has no quorum.
    pub fn is_quorum(&self, mut agrees: impl FnMut(NodeId) -> bool) -> bool {
        let mut majority = |set: &BTreeSet<NodeId>| {
            set.iter().filter(|node| agrees(**node)).count() > set.len() / 2
        };
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }

    /// The highest value, such as an index, round or time, that a majority of every voter set has reached. Returns the
    /// default value for an empty group.
    pub fn quorum_value<T: Copy + Ord + Default>(&self, mut reached: impl FnMut(NodeId) -> T) -> T {
        let incoming = majority_value(&self.voters, &mut reached);
        if self.outgoing.is_empty() {
            return incoming;
        }
        incoming.min(majority_value(&self.outgoing, &mut reached))
    }
}

/// The highest value that a majority of `set` has reached.
fn majority_value<T: Copy + Ord + Default>(
    set: &BTreeSet<NodeId>,
    reached: &mut impl FnMut(NodeId) -> T,
) -> T {
    // Use a stack buffer to avoid an allocation for each acknowledgement. Most groups are small
    // enough to fit.
    const SMALL: usize = 9;
    let mut small = [T::default(); SMALL];
    let mut large = Vec::new();
    let values = if set.len() <= SMALL {
        &mut small[..set.len()]
    } else {
        large.resize(set.len(), T::default());
        &mut large[..]
    };
    for (value, node) in values.iter_mut().zip(set) {
        *value = reached(*node);
    }
    values.sort_unstable();
    // If n values are sorted in ascending order, a majority of them are at least as high as the
    // value at index (n - 1) / 2.
    values.get((set.len().wrapping_sub(1)) / 2).copied().unwrap_or_default()
}

impl WireFormat for Membership {
    fn encode(&self, out: &mut WireWriter) {
        // The version 1 encoding ends after the list of learners.
        out.u8(if self.incarnations.is_empty() { 1 } else { 2 });
        for set in [&self.voters, &self.outgoing, &self.learners] {
            out.put(set);
        }
        if !self.incarnations.is_empty() {
            out.put(&self.incarnations);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let version = input.u8()?;
        if !(1..=2).contains(&version) {
            return Err(Malformed("unknown membership version"));
        }
        let mut set = || -> Result<BTreeSet<NodeId>, Malformed> {
            (0..input.count(8)?).map(|_| input.u64().map(NodeId)).collect()
        };
        let voters = set()?;
        let outgoing = set()?;
        let learners = set()?;
        let count = if version == 1 { 0 } else { input.count(16)? };
        let incarnations =
            (0..count).map(|_| Ok((NodeId(input.u64()?), Incarnation(input.u64()?))));
        Ok(Self {
            voters,
            outgoing,
            learners,
            incarnations: incarnations.collect::<Result<_, _>>()?,
        })
    }
}

/// The membership history of a log.
#[derive(Clone, Debug)]
pub(crate) struct Memberships {
    /// The membership at the log's base, followed by the membership from each later membership
    /// entry, in log order.
    history: Vec<(LogIndex, Membership)>,
}

impl Memberships {
    pub(crate) fn new(initial: Membership) -> Self {
        Self { history: vec![(LogIndex::ZERO, initial)] }
    }

    /// Sets the initial membership if it is unknown. Returns whether it was set.
    pub(crate) fn begin_with(&mut self, first: Membership) -> bool {
        let (since, oldest) = &mut self.history[0];
        let is_unknown = *since == LogIndex::ZERO && *oldest == Membership::default();
        if is_unknown {
            *oldest = first;
        }
        is_unknown
    }

    /// The current membership: the newest one, committed or not (section 6).
    pub(crate) fn current(&self) -> &Membership {
        &self.history[self.history.len() - 1].1
    }

    /// The current membership and the index at which it took effect.
    pub(crate) fn newest(&self) -> (LogIndex, &Membership) {
        let (since, membership) = &self.history[self.history.len() - 1];
        (*since, membership)
    }

    /// Returns the membership that was in effect just before `index`. If the history does not go
    /// back that far, returns the oldest known membership.
    pub(crate) fn before(&self, index: LogIndex) -> &Membership {
        let earlier = self.history.partition_point(|(since, _)| *since < index);
        &self.history[earlier.saturating_sub(1)].1
    }

    /// The index of the membership entry in effect at `index`.
    pub(crate) fn since(&self, index: LogIndex) -> LogIndex {
        let after = self.history.partition_point(|(since, _)| *since <= index);
        self.history[after.saturating_sub(1)].0
    }

    /// The membership in effect at `index`.
    pub(crate) fn at(&self, index: LogIndex) -> &Membership {
        let after = self.history.partition_point(|(since, _)| *since <= index);
        &self.history[after.saturating_sub(1)].1
    }

    /// Records a membership entry. Panics if it is malformed, which indicates a bug in the leader.
    pub(crate) fn append(&mut self, index: LogIndex, data: &Bytes) {
        let membership = Membership::from_bytes(data)
            .unwrap_or_else(|error| panic!("membership entry {index}: {error}"));
        self.history.push((index, membership));
    }

    /// Discards the memberships at `index` and later.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        let keep = self.history.partition_point(|(since, _)| *since < index);
        self.history.truncate(keep.max(1));
    }

    /// Discards the memberships that were superseded at or before index `base`.
    pub(crate) fn compact(&mut self, base: LogIndex) {
        let after = self.history.partition_point(|(since, _)| *since <= base);
        self.history.drain(..after.saturating_sub(1));
    }

    /// Replaces the history with a snapshot's membership.
    pub(crate) fn restore(&mut self, index: LogIndex, membership: Membership) {
        self.history = vec![(index, membership)];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// RAFT-1: a quorum is a majority of all voters, including those that are down. This holds for
    /// both odd and even group sizes.
    #[test]
    fn a_quorum_is_a_strict_majority_for_every_group_size() {
        for (voters, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)] {
            let group = Membership::of_voters((1..=voters).map(NodeId));
            assert!(group.is_quorum(|n| n.0 <= needed), "{needed} of {voters}");
            assert!(!group.is_quorum(|n| n.0 < needed), "{} of {voters}", needed - 1);
            let reached = group.quorum_value(|n| LogIndex(if n.0 <= needed { 7 } else { 0 }));
            assert_eq!(reached, LogIndex(7), "{voters} voters");
        }
        assert!(!Membership::default().is_quorum(|_| true));
        assert_eq!(Membership::default().quorum_value(|_| LogIndex(5)), LogIndex::ZERO);
    }

    /// RAFT-2: any two quorums of the same membership have a server in common. A joint quorum
    /// overlaps with the quorums of both the old and the new voters.
    #[test]
    fn any_two_quorums_intersect() {
        let groups = [
            Membership::of_voters((1..=4).map(NodeId)),
            Membership::of_voters((1..=5).map(NodeId)),
            Membership {
                voters: nodes(&[3, 4, 5]),
                outgoing: nodes(&[1, 2, 3]),
                ..Default::default()
            },
        ];
        for group in groups {
            let quorums: Vec<u32> =
                (0..32).filter(|bits| group.is_quorum(|n| bits >> (n.0 - 1) & 1 == 1)).collect();
            for a in &quorums {
                assert!(quorums.iter().all(|b| a & b != 0), "{group:?}: {a:b}");
            }
        }
    }

    /// RAFT-22: in a joint change both majorities must agree.
    #[test]
    fn a_joint_quorum_needs_a_majority_of_both_configurations() {
        let joint = Membership {
            voters: nodes(&[3, 4, 5]),
            outgoing: nodes(&[1, 2, 3]),
            learners: nodes(&[6]),
            incarnations: [(NodeId(4), Incarnation(7))].into(),
        };
        assert!(joint.is_quorum(|n| [1, 3, 4].contains(&n.0)));
        assert!(!joint.is_quorum(|n| [3, 4, 5].contains(&n.0)));
        assert_eq!(joint.quorum_value(|n| LogIndex(n.0 * 10)), LogIndex(20));
        assert_eq!(Membership::from_bytes(&joint.to_bytes()), Ok(joint));
    }

    #[test]
    fn the_newest_membership_in_the_log_is_in_effect() {
        let a = Membership::of_voters([NodeId(1)]);
        let b = Membership::of_voters([NodeId(2)]);
        let mut log = Memberships::new(a.clone());
        log.append(LogIndex(5), &b.to_bytes());
        assert_eq!((log.current(), log.at(LogIndex(4)), log.at(LogIndex(5))), (&b, &a, &b));
        log.truncate_from(LogIndex(5));
        assert_eq!(log.current(), &a);
        log.append(LogIndex(7), &b.to_bytes());
        log.compact(LogIndex(9));
        assert_eq!(log.current(), &b);
    }
}
