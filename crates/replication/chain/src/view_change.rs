//! Updates the replica's state and its position in the chain when a new view arrives.

use quorate_contracts::{ChainService, NodeId, Output, Time};
use quorate_views::{Epoch, Role, View};

use crate::link::Successor;
use crate::replication::Predecessor;
use crate::slow_links::SlowLinks;
use crate::state_transfer::Copying;
use crate::{Config, LeasedView, Replica};

/// A replica's actual state, which may differ from its role in the view.
#[derive(Debug)]
pub(crate) enum ReplicaState {
    /// The replica has restarted. It may have lost entries that it had forwarded, so it cannot
    /// resume its old position.
    Restarted {
        /// The first epoch seen since the restart. The replica may restart the chain only in a
        /// later epoch.
        first: Option<Epoch>,
    },
    /// The replica is not a member, and its data is stale.
    Outside {
        /// The earliest time at which the replica may join or rejoin.
        join_at: Time,
    },
    /// The replica is matching its log with the tail's, or is copying the tail's state.
    Copying(Copying),
    /// The replica has loaded its state and is receiving new entries from the tail.
    Following,
    /// The replica has all acknowledged writes.
    Serving,
}

impl ReplicaState {
    pub(crate) fn restarted() -> Self {
        Self::Restarted { first: None }
    }

    pub(crate) fn is_following(&self) -> bool {
        matches!(self, Self::Following)
    }

    /// Returns the replica's new state after it adopts `view`, in which it has the given role.
    fn with(self, now: Time, role: Option<Role>, view: &View, config: &Config) -> Self {
        match (role, self) {
            (Some(Role::Serving), Self::Serving | Self::Following) => Self::Serving,
            (Some(Role::Serving), Self::Restarted { first }) => {
                // If this replica is the only member, it restarts the chain from its disk. The new
                // epoch invalidates the messages that it sent earlier. Newcomers must join again,
                // because they may have entries that this replica lost.
                let founds = first.is_some_and(|first| first < view.epoch);
                if founds && view.members.len() == 1 {
                    return Self::Serving;
                }
                Self::Restarted { first: first.or(Some(view.epoch)) }
            }
            (Some(Role::Joining), Self::Following) => Self::Following,
            // Wait for a new epoch, so that acknowledgements sent before the restart are ignored.
            // Keep the data until then, because the tail may already have proposed this replica as
            // the next tail.
            (Some(Role::Joining), Self::Restarted { first })
                if first.is_none_or(|it| it == view.epoch) =>
            {
                Self::Restarted { first: Some(view.epoch) }
            }
            (None, Self::Restarted { .. }) => Self::Outside { join_at: now },
            (Some(Role::Joining), _) => Self::Copying(Copying::default()),
            (_, Self::Outside { join_at }) => Self::Outside { join_at },
            // Rejoin without the usual delay, because the chain has too few replicas to accept
            // writes.
            _ if view.members.len() < config.writes_min => Self::Outside { join_at: now },
            _ => Self::Outside { join_at: now + config.rejoin },
        }
    }
}

/// A replica's position in the current view.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Place {
    /// The head of the chain, or `None` if this replica is not in the chain.
    pub(crate) head: Option<NodeId>,
    pub(crate) tail: Option<NodeId>,
    /// The predecessor. For a newcomer, this is the tail.
    pub(crate) predecessor: Option<NodeId>,
    /// The successor. For the tail, this is the newcomer, if any.
    pub(crate) successor: Option<(NodeId, Role)>,
}

impl Place {
    fn of(node: NodeId, view: &View) -> Self {
        let serving: Vec<NodeId> = view.serving().map(|member| member.node).collect();
        let joining = view.members.iter().find(|member| member.role == Role::Joining);
        let mut line: Vec<_> = serving.iter().map(|node| (*node, Role::Serving)).collect();
        line.extend(joining.map(|member| (member.node, Role::Joining)));
        let Some(at) = line.iter().position(|(member, _)| *member == node) else {
            return Self::default();
        };
        Self {
            head: serving.first().copied(),
            tail: serving.last().copied(),
            predecessor: at.checked_sub(1).map(|before| line[before].0),
            successor: line.get(at + 1).copied(),
        }
    }
}

impl<S: ChainService> Replica<S> {
    /// Whether this replica is a full member and has every acknowledged write.
    pub(crate) fn is_serving(&self) -> bool {
        matches!(self.replica_state, ReplicaState::Serving)
    }

    pub(crate) fn is_tail(&self) -> bool {
        self.is_serving() && self.place.tail == Some(self.config.node)
    }

    /// Whether this replica accepts entries from its predecessor.
    pub(crate) fn accepts_entries(&self) -> bool {
        self.is_serving() || self.replica_state.is_following()
    }

    /// Handles an update from the configuration service.
    pub(crate) fn handle_view(
        &mut self,
        now: Time,
        leased_view: LeasedView,
        out: &mut Vec<Output<Self>>,
    ) {
        let known = self.epoch();
        assert!(leased_view.view.epoch >= known, "the view went back from {known}");
        if known == Epoch(0) {
            self.first_view_at = now;
        }
        let is_new = leased_view.view.epoch > known;
        let head = leased_view.view.serving().next().map(|head| (head.node, head.incarnation));
        if head != Some((self.config.node, self.config.incarnation)) {
            self.end_execution(now, out);
        }
        if is_new {
            self.end_joins(now, &leased_view.view);
        }
        self.leased_view = leased_view;
        if is_new {
            self.adopt(now, out);
        }
    }

    fn adopt(&mut self, now: Time, out: &mut Vec<Output<Self>>) {
        let Config { node, incarnation, .. } = self.config;
        let view = &self.leased_view.view;
        let role = view.member(node, incarnation).map(|member| member.role);
        let knew = self.is_tail() && self.knows_commits;
        let replica_state = std::mem::replace(&mut self.replica_state, ReplicaState::Serving);
        self.replica_state = replica_state.with(now, role, view, &self.config);
        let has_place = !matches!(
            self.replica_state,
            ReplicaState::Restarted { .. } | ReplicaState::Outside { .. }
        );
        self.place = if has_place { Place::of(node, view) } else { Place::default() };
        if self.is_serving() {
            assert_eq!(role, Some(Role::Serving), "a replica serves only as a serving member");
            assert!(self.place.head.is_some(), "a replica that serves has a head");
        }
        self.predecessor = if self.place.predecessor.is_none() {
            Predecessor::nobody()
        } else {
            Predecessor::default()
        };
        let successor = if self.is_serving() { self.place.successor } else { None };
        self.successor = successor.map(|(to, role)| Successor::new(now, to, role == Role::Joining));
        // A replica that remains the tail still knows the commit index. Even if it missed a view in
        // which another replica was the tail, nothing can have committed in that view.
        self.knows_commits = knew && self.is_tail();
        self.awaits_lease = None;
        self.inherited = self.log.last().index;
        self.roll.clear();
        self.slow_links = SlowLinks::default();
        self.drop_batch();
        self.reads.begin_epoch();
        if self.is_serving() {
            self.begin_replay(now);
        }
        self.want_copy(out);
        self.announce_head(now);
        // Ask the predecessor to resend missing entries.
        self.acknowledge(true, out);
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Incarnation;
    use quorate_views::Member;

    use super::*;

    fn view(epoch: u64, members: &[(u64, Role)]) -> View {
        let member = |(node, role): &(u64, Role)| Member {
            node: NodeId(*node),
            incarnation: Incarnation(1),
            role: *role,
        };
        let members = members.iter().map(member).collect();
        View { epoch: Epoch(epoch), members, ..View::default() }
    }

    /// Returns the state of node 2 after it restarts and adopts `views` in order.
    fn after_restart(views: &[View]) -> ReplicaState {
        let config = Config::new(NodeId(2), Incarnation(1));
        views.iter().fold(ReplicaState::restarted(), |replica_state, view| {
            let role = view.member(config.node, config.incarnation).map(|member| member.role);
            replica_state.with(Time::ZERO, role, view, &config)
        })
    }

    /// If the tail promotes a restarting newcomer and then crashes, the newcomer holds the only
    /// copy of the data.
    #[test]
    fn a_joining_replica_promoted_during_its_restart_can_serve_alone() {
        use Role::{Joining, Serving};
        let joins = view(1, &[(1, Serving), (2, Joining)]);
        let promoted = view(2, &[(1, Serving), (2, Serving)]);
        let alone = view(3, &[(2, Serving)]);
        let replica_state = after_restart(&[joins.clone(), promoted, alone]);
        assert!(matches!(replica_state, ReplicaState::Serving), "{replica_state:?}");
        let replica_state = after_restart(&[joins, view(2, &[(1, Serving), (2, Joining)])]);
        assert!(matches!(replica_state, ReplicaState::Copying(_)), "{replica_state:?}");
    }

    /// A chain must restart without newcomers, because they may have received entries that the
    /// restarted replica never synced.
    #[test]
    fn a_restarted_replica_does_not_serve_while_the_view_has_joining_replicas() {
        use Role::{Joining, Serving};
        let views = [view(1, &[(2, Serving)]), view(2, &[(2, Serving), (3, Joining)])];
        let replica_state = after_restart(&views);
        assert!(matches!(replica_state, ReplicaState::Restarted { .. }), "{replica_state:?}");
    }

    #[test]
    fn a_removed_replica_rejoins_at_once_only_if_writes_wait_for_it() {
        for (writes_min, at_ms) in [(1, 2_000), (2, 0)] {
            let config = Config { writes_min, ..Config::new(NodeId(2), Incarnation(1)) };
            let replica_state = ReplicaState::Serving.with(
                Time::ZERO,
                None,
                &view(2, &[(1, Role::Serving)]),
                &config,
            );
            let ReplicaState::Outside { join_at } = replica_state else {
                panic!("{replica_state:?}")
            };
            assert_eq!(join_at, Time::from_millis(at_ms));
        }
    }

    #[test]
    fn only_the_first_joining_replica_is_linked_after_the_tail() {
        use Role::{Joining, Serving};
        let view = view(1, &[(4, Serving), (1, Joining), (2, Serving), (3, Joining)]);
        let head = Some(NodeId(4));
        let tail = Some(NodeId(2));
        let place = |predecessor, successor| Place { head, tail, predecessor, successor };
        let expected = [
            place(tail, None),
            place(head, Some((NodeId(1), Role::Joining))),
            Place::default(),
            place(None, Some((NodeId(2), Role::Serving))),
        ];
        for (node, expected) in (1..).zip(expected) {
            assert_eq!(Place::of(NodeId(node), &view), expected, "n{node}");
        }
    }
}
