//! Plans the next step that a leader takes to make its group's membership match the roster.
//!
//! ```text
//!  add new members as learners ──▶ wait until a majority of the new voters has caught up
//!    ──▶ transfer leadership to a voter that stays ──▶ joint consensus
//!    ──▶ promote each remaining voter once it has caught up
//! ```
//!
//! New voters join as learners, so that a quorum never depends on a server with an empty log. The
//! old voters stay until a majority of the new voters have caught up. A single joint change then
//! switches to the new voters. New voters that are still lagging are promoted later.
//!
//! A voter also stays until a majority of the remaining ones answers the leader. A membership counts
//! as soon as it is appended, so a group that needs a silent voter could not even undo the change.
//!
//! If the leader itself is being removed, it transfers leadership first. That way, members are
//! removed by a leader that stays in the group and can notify them. Members are removed from the
//! system group last, because the leaders of the other groups need the system group to confirm the
//! roster before they act on it.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;

use crate::Roster;

/// The voters and learners of a Raft group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupMembers {
    /// The members that count towards a quorum.
    pub voters: BTreeSet<NodeId>,
    /// The members that receive the log but do not vote.
    pub learners: BTreeSet<NodeId>,
}

/// How closely a group's membership matches the roster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Convergence {
    /// Some members still have to be added, removed or demoted.
    Unsettled,
    /// The members promoted so far do not yet form a majority of the desired voters.
    Waiting,
    /// A majority of the desired voters has been promoted. The others will be promoted when they
    /// have caught up.
    Settled,
    /// The group matches the roster.
    Complete,
}

/// Compares a group's current members with the roster.
pub fn convergence(now: &GroupMembers, wanted: &Roster) -> Convergence {
    let voters = wanted.voters();
    let observers = wanted.observers();
    let late: BTreeSet<NodeId> = voters.difference(&now.voters).copied().collect();
    let roles_match = now.voters.is_subset(&voters) && now.learners == &observers | &late;
    if !roles_match {
        Convergence::Unsettled
    } else if late.is_empty() {
        Convergence::Complete
    } else if now.voters.len() > voters.len() / 2 {
        Convergence::Settled
    } else {
        Convergence::Waiting
    }
}

/// An action for a group's leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LeaderAction {
    /// Change the membership.
    Change(GroupMembers),
    /// Transfer leadership to this voter.
    HandOver(NodeId),
}

/// The inputs for planning a leader's next step.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The group's leader.
    pub leader: NodeId,
    /// The current members.
    pub now: &'a GroupMembers,
    /// The desired members.
    pub wanted: &'a Roster,
    /// Whether members may be removed from the group at this point.
    pub may_remove: bool,
}

/// Returns the leader's next action, or `None` if the leader has nothing left to do or must wait.
/// `has_caught_up` reports whether another member is reachable and nearly up to date.
pub fn next_action(view: View<'_>, has_caught_up: impl Fn(NodeId) -> bool) -> Option<LeaderAction> {
    step_towards(view, has_caught_up).inspect(|act| check_step(view, act))
}

/// Asserts the order of the steps that the module describes.
fn check_step(View { leader, now, wanted, may_remove, .. }: View<'_>, act: &LeaderAction) {
    match act {
        LeaderAction::HandOver(to) => assert!(
            now.voters.contains(to) && wanted.voters().contains(to),
            "Staying leader: {to} must be a voter that stays"
        ),
        LeaderAction::Change(next) => {
            let before = &now.voters | &now.learners;
            let after = &next.voters | &next.learners;
            assert!(
                next.voters.is_subset(&before),
                "Learners first: {now:?} must not become {next:?}"
            );
            assert!(
                may_remove || before.is_subset(&after),
                "System group last: {next:?} must keep {now:?}"
            );
            assert!(
                next.voters.contains(&leader) || !now.voters.contains(&leader),
                "Staying leader: {leader} must hand over before {next:?}"
            );
        }
    }
}

fn step_towards(view: View<'_>, has_caught_up: impl Fn(NodeId) -> bool) -> Option<LeaderAction> {
    let View { leader, now, wanted, may_remove, .. } = view;
    let voters = wanted.voters();
    let observers = wanted.observers();
    let newcomers = &(&voters | &observers) - &(&now.voters | &now.learners);
    if !newcomers.is_empty() {
        let learners = &now.learners | &newcomers;
        return Some(LeaderAction::Change(GroupMembers { voters: now.voters.clone(), learners }));
    }
    let ready = |node: &&NodeId| now.voters.contains(node) || has_caught_up(**node);
    let ready: BTreeSet<NodeId> = voters.iter().filter(ready).copied().collect();
    if ready.len() <= voters.len() / 2 {
        return None;
    }
    let answering = ready.iter().filter(|node| **node == leader || has_caught_up(**node)).count();
    if !now.voters.is_subset(&voters) && answering <= ready.len() / 2 {
        return None;
    }
    let staying = &voters & &now.voters;
    let leaves = now.voters.contains(&leader) && !voters.contains(&leader);
    if leaves && !staying.is_empty() {
        let heard = staying.iter().find(|node| has_caught_up(**node));
        return heard.or(staying.first()).copied().map(LeaderAction::HandOver);
    }
    let next = if may_remove && !leaves {
        let learners = &observers | &(&voters - &ready);
        GroupMembers { voters: ready, learners }
    } else {
        let voters = &now.voters | &ready;
        let learners = &(&now.learners | &observers) - &voters;
        GroupMembers { voters, learners }
    };
    (next != *now).then_some(LeaderAction::Change(next))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{List, Member, RosterVersion};

    fn set(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn group_members(voters: &[u64], learners: &[u64]) -> GroupMembers {
        GroupMembers { voters: set(voters), learners: set(learners) }
    }

    fn roster(voters: &[u64], observers: &[u64]) -> Roster {
        let member = |votes| move |id: &u64| (NodeId(*id), Member { votes, ..Member::default() });
        let members: List =
            voters.iter().map(member(true)).chain(observers.iter().map(member(false))).collect();
        Roster { version: RosterVersion(1), members }
    }

    /// A test case: name, leader, current members, desired members, caught-up members, `may_remove` and expected action.
    type Case =
        (&'static str, u64, GroupMembers, Roster, &'static [u64], bool, Option<LeaderAction>);

    fn change(voters: &[u64], learners: &[u64]) -> Option<LeaderAction> {
        Some(LeaderAction::Change(group_members(voters, learners)))
    }

    fn check(cases: &[Case]) {
        for (name, leader, now, wanted, ready, may_remove, expected) in cases {
            let leader = NodeId(*leader);
            let may_remove = *may_remove;
            let view = View { leader, now, wanted, may_remove };
            let act = next_action(view, |node| set(ready).contains(&node));
            assert_eq!(&act, expected, "{name}");
        }
    }

    /// ZK-18: each step depends on which members have caught up.
    #[test]
    fn new_members_join_as_learners_and_removals_come_last() {
        let three = || group_members(&[1, 2, 3], &[]);
        let growing = || group_members(&[1, 2, 3], &[4, 5]);
        let five = || roster(&[1, 2, 3, 4, 5], &[]);
        check(&[
            ("nothing to do", 1, three(), roster(&[1, 2, 3], &[]), &[], true, None),
            (
                "an observer is there at once, heard of or not",
                1,
                three(),
                roster(&[1, 2, 3], &[9]),
                &[],
                true,
                change(&[1, 2, 3], &[9]),
            ),
            ("newcomers learn", 1, three(), five(), &[], true, change(&[1, 2, 3], &[4, 5])),
            (
                "they vote once they have caught up",
                1,
                growing(),
                five(),
                &[4, 5],
                false,
                change(&[1, 2, 3, 4, 5], &[]),
            ),
            (
                "one that has not does not keep the other",
                1,
                growing(),
                five(),
                &[4],
                true,
                change(&[1, 2, 3, 4], &[5]),
            ),
            (
                "a voter becomes an observer, another leaves",
                1,
                group_members(&[1, 2, 3, 4, 5], &[]),
                roster(&[1, 2, 3], &[4]),
                &[2],
                true,
                change(&[1, 2, 3], &[4]),
            ),
            (
                "nothing but to wait",
                1,
                group_members(&[1], &[2]),
                roster(&[1, 2], &[]),
                &[],
                true,
                None,
            ),
        ]);
    }

    /// ZK-18, RAFT-22: a leader that is being removed transfers leadership first. If all current
    /// voters are being removed, it promotes new voters before the transfer.
    #[test]
    fn a_departing_leader_transfers_leadership_first() {
        let replaced = || group_members(&[1, 2, 3], &[4, 5, 6]);
        let six = || group_members(&[1, 2, 3, 4, 6], &[5]);
        let new = || roster(&[4, 5, 6], &[]);
        let hand_over = |to| Some(LeaderAction::HandOver(NodeId(to)));
        check(&[
            (
                "to one that is there",
                1,
                group_members(&[1, 2, 3, 4], &[]),
                roster(&[2, 3, 4], &[]),
                &[3, 4],
                true,
                hand_over(3),
            ),
            (
                "to be an observer",
                1,
                group_members(&[1, 2, 3], &[]),
                roster(&[2, 3], &[1]),
                &[2, 3],
                true,
                hand_over(2),
            ),
            (
                "the old ones stay while no majority of the new is ready",
                1,
                replaced(),
                new(),
                &[4],
                true,
                None,
            ),
            (
                "the new ones first",
                1,
                replaced(),
                new(),
                &[4, 6],
                true,
                change(&[1, 2, 3, 4, 6], &[5]),
            ),
            ("then one of them leads", 1, six(), new(), &[2, 4, 6], true, hand_over(4)),
            ("and removes the old ones", 6, six(), new(), &[4], true, change(&[4, 6], &[5])),
        ]);
    }

    #[test]
    fn a_voter_stays_while_the_others_need_a_silent_one() {
        let three = || group_members(&[1, 2, 3], &[]);
        let voters = |ids| roster(ids, &[]);
        check(&[
            ("n3 is silent", 1, three(), voters(&[1, 3]), &[2], true, None),
            ("a leader keeps leading", 2, three(), voters(&[1, 3]), &[1], true, None),
            ("n3 is back", 1, three(), voters(&[1, 3]), &[2, 3], true, change(&[1, 3], &[])),
            ("n3 itself leaves", 1, three(), voters(&[1, 2]), &[2], true, change(&[1, 2], &[])),
            ("both leave", 1, three(), voters(&[1]), &[2], true, change(&[1], &[])),
        ]);
    }

    /// ZK-18: until removals are allowed, new members are added but no member is removed.
    #[test]
    fn no_member_is_removed_before_the_other_groups_are_ready() {
        let now = || group_members(&[1, 2, 3], &[4, 9]);
        let wanted = || roster(&[2, 3, 4], &[]);
        check(&[
            ("who is ready votes", 2, now(), wanted(), &[4], false, change(&[1, 2, 3, 4], &[9])),
            ("the rest waits", 2, group_members(&[1, 2, 3, 4], &[9]), wanted(), &[4], false, None),
            (
                "until it may go",
                2,
                group_members(&[1, 2, 3, 4], &[9]),
                wanted(),
                &[4],
                true,
                change(&[2, 3, 4], &[]),
            ),
        ]);
    }

    #[test]
    fn standing_reflects_a_groups_progress_toward_the_roster() {
        let wanted = roster(&[1, 2, 3, 4], &[9]);
        for (now, expected) in [
            (group_members(&[1, 2, 3, 4], &[9]), Convergence::Complete),
            (group_members(&[1, 2, 3], &[4, 9]), Convergence::Settled),
            (group_members(&[1, 2], &[3, 4, 9]), Convergence::Waiting),
            (group_members(&[1, 2, 3], &[4]), Convergence::Unsettled),
            (group_members(&[1, 2, 3, 4, 5], &[9]), Convergence::Unsettled),
        ] {
            assert_eq!(convergence(&now, &wanted), expected, "{now:?}");
        }
    }
}
