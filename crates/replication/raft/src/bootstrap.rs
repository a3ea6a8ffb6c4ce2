//! Bootstraps a group that is added to an existing cluster. Such a group cannot take its initial
//! members from the configuration files: they list the cluster's founding members, which may have
//! left since, and they may differ between nodes. The initial members come from a log entry of the
//! system group instead (see `roster`). Until a server sees that entry, it does not know the
//! group's members and does not start an election.
//!
//! The entry is written once every member runs a build that supports the group. Each member
//! announces its support with `Awake`. If the receiver is also waiting for the bootstrap, it
//! remembers the announcement for a few seconds. A build that does not support the group ignores
//! all messages for that group.
//!
//! After a restart, a server sees the entry again. Until then, the server follows a leader and
//! votes as usual, because it can do both without knowing the membership.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId, Time, When};

use crate::node::{Outputs, Raft};
use crate::{Body, Membership};

/// How long an announcement stays valid.
const ANNOUNCED_FOR: Duration = Duration::from_secs(5);

/// When each member last announced that it hosts a group and waits for its bootstrap.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Announcements(BTreeMap<NodeId, Time>);

impl Announcements {
    /// Whether all these members have made a recent announcement.
    pub fn include(&self, now: Time, members: &[NodeId]) -> bool {
        members.iter().all(|member| self.0.get(member).is_some_and(|at| now < *at + ANNOUNCED_FOR))
    }
}

impl Raft {
    /// Whether local state shows that the group has been bootstrapped.
    pub fn has_begun(&self) -> bool {
        !self.has_no_members() || self.log.last().index > LogIndex::ZERO || self.term().0 > 0
    }

    /// The announcements that have arrived before the bootstrap.
    pub fn announcements(&self) -> &Announcements {
        &self.announced
    }

    fn has_no_members(&self) -> bool {
        let members = self.membership();
        members.voters.is_empty() && members.learners.is_empty()
    }

    /// Announces that this server hosts the group and is waiting for the group to be bootstrapped.
    pub(crate) fn announce(&self, to: Vec<NodeId>, out: &mut Outputs) {
        to.into_iter().for_each(|node| self.send(out, When::Now, node, Body::Awake));
    }

    pub(crate) fn handle_announcement(&mut self, now: Time, from: NodeId) {
        if !self.has_begun() {
            self.announced.0.insert(from, now);
        }
    }

    /// Sets the initial membership. If the log or a snapshot contains a later membership, that one
    /// takes precedence.
    pub(crate) fn bootstrap(&mut self, now: Time, first: Membership) {
        let had_none = self.has_no_members();
        if self.memberships.begin_with(first) && had_none {
            self.announced.0.clear();
            self.start(now);
        }
    }
}
