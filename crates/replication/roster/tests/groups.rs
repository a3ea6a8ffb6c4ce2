//! Tests that all groups converge on the roster, regardless of their leaders and the order of
//! steps. The tests use a model without Raft. A leader acts only on a confirmed roster, and the
//! system group confirms the roster only to its own members.

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, Random};
use quorate_roster::{
    Convergence, GroupMembers, LeaderAction, List, Member, Roster, RosterVersion, View,
    convergence, next_action,
};

/// A group's leader and members.
#[derive(Clone, Debug)]
struct Piece {
    leader: NodeId,
    group_members: GroupMembers,
}

/// A model of three groups: the system group, which stores the roster, and two others.
struct GroupsModel {
    groups: Vec<Piece>,
    wanted: Roster,
    random: Random,
    /// Whether the system group delays removals until the other groups are done.
    holder_waits: bool,
}

const HOLDER: usize = 0;

fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

impl GroupsModel {
    fn new(before: &[u64], after: &[u64], seed: u64) -> Self {
        let member = |id: &u64| (NodeId(*id), Member { votes: true, ..Member::default() });
        let members: List = after.iter().map(member).collect();
        let mut random = Random::new(seed);
        let mut piece = || Piece {
            leader: NodeId(before[random.below(before.len() as u64) as usize]),
            group_members: GroupMembers { voters: nodes(before), learners: BTreeSet::new() },
        };
        let groups = vec![piece(), piece(), piece()];
        Self {
            groups,
            wanted: Roster { version: RosterVersion(1), members },
            random,
            holder_waits: true,
        }
    }

    /// A random number less than `below`.
    fn pick(&mut self, below: usize) -> usize {
        self.random.below(below as u64) as usize
    }

    fn elect(&mut self, group: usize) {
        let voters: Vec<NodeId> = self.groups[group].group_members.voters.iter().copied().collect();
        self.groups[group].leader = voters[self.pick(voters.len())];
    }

    fn convergence(&self, groups: impl Iterator<Item = usize>) -> Convergence {
        groups
            .map(|group| convergence(&self.groups[group].group_members, &self.wanted))
            .min()
            .expect("groups")
    }

    /// Lets a leader take a step while a random member lags.
    fn step(&mut self, group: usize) {
        let holder = &self.groups[HOLDER].group_members;
        let Piece { leader, group_members } = self.groups[group].clone();
        if !holder.voters.contains(&leader) && !holder.learners.contains(&leader) {
            return;
        }
        let others_are_through =
            self.convergence(HOLDER + 1..self.groups.len()) > Convergence::Unsettled;
        let may_remove = group != HOLDER || others_are_through || !self.holder_waits;
        let late = NodeId(self.pick(10) as u64);
        let wanted = &self.wanted;
        let view = View { leader, now: &group_members, wanted, may_remove };
        match next_action(view, |node| node != late) {
            None => {}
            Some(LeaderAction::HandOver(to)) => {
                assert!(group_members.voters.contains(&to), "{to} leads, and is no voter");
                self.groups[group].leader = to;
            }
            Some(LeaderAction::Change(group_members)) => {
                assert!(
                    group_members.voters.contains(&leader),
                    "{leader} removed itself: {group_members:?}"
                );
                self.groups[group].group_members = group_members;
            }
        }
    }

    /// Runs many steps with occasional elections and returns the overall progress.
    fn play(&mut self) -> Convergence {
        for _ in 0..400 {
            let group = self.pick(self.groups.len());
            match self.pick(8) {
                0 => self.elect(group),
                _ => self.step(group),
            }
        }
        self.convergence(HOLDER..self.groups.len())
    }
}

/// The voters before and after growing, shrinking, and partly or fully replacing the cluster.
const CHANGES: [(&[u64], &[u64]); 5] = [
    (&[1, 2, 3], &[1, 2, 3, 4, 5]),
    (&[1, 2, 3, 4, 5], &[3, 4, 5]),
    (&[1, 2, 3], &[3, 4, 5]),
    (&[1, 2, 3], &[4, 5, 6]),
    (&[1], &[2, 3, 4]),
];

/// ZK-18, RAFT-22: every group eventually converges, and no leader removes itself.
#[test]
fn every_group_converges_on_the_roster_under_any_leader() {
    for (before, after) in CHANGES {
        for seed in 0..200 {
            let reached = GroupsModel::new(before, after, seed).play();
            assert_eq!(reached, Convergence::Complete, "{before:?} to {after:?}, seed {seed}");
        }
    }
}

/// Counterexample: if members leave the system group too early, another group's leader can lose access to the roster
/// and never converge.
#[test]
fn a_holder_that_does_not_wait_strands_other_groups() {
    let stranded = (0..200).filter(|seed| {
        let mut board = GroupsModel {
            holder_waits: false,
            ..GroupsModel::new(&[1, 2, 3, 4, 5], &[3, 4, 5], *seed)
        };
        // No elections happen during these steps.
        (0..400).for_each(|i| board.step(if i < 20 { HOLDER } else { i % 3 }));
        board.convergence(HOLDER..3) == Convergence::Unsettled
    });
    assert!(stranded.count() > 0);
}
