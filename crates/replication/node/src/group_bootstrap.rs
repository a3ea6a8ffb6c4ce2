//! Adds a Raft group to an existing cluster.
//!
//! During a rolling upgrade, each upgraded node announces the groups that are waiting to be
//! bootstrapped. Once the system group's leader has received an announcement from every other
//! member, it proposes an entry that starts the new group. The new group begins with the same
//! members as the system group. `raft::bootstrap` describes how a group behaves until then.
//!
//! A group that every supported build has needs no announcements, so an absent member does not delay it.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Time, WireFormat};
use quorate_raft::Membership;
use quorate_roster::{Change, Edit, InitialMembers};

use crate::hosted::{Event, Hosted};
use crate::node::Node;

/// The interval between announcements.
const ANNOUNCE: Duration = Duration::from_secs(1);

impl<G: ?Sized> Node<G> {
    /// Whether an announcement is due.
    pub fn is_announcing(&self, now: Time) -> bool {
        self.announce_at.is_some_and(|at| at <= now)
    }

    /// Announces the groups that are waiting to be bootstrapped. If this node leads the system
    /// group, returns a change that starts the groups that all members have announced.
    /// Every member is known to host the groups up to `last_common`.
    pub fn announce<E>(
        &mut self,
        now: Time,
        last_common: GroupId,
        environment: &mut E,
    ) -> Option<Change>
    where
        G: Hosted<E>,
    {
        let waiting: Vec<GroupId> =
            self.groups().filter(|group| group.is_waiting()).map(Hosted::id).collect();
        self.announce_at = (!waiting.is_empty()).then_some(now + ANNOUNCE);
        let roster = self.tracker().roster();
        let from = Some(roster.version);
        let own = self.tracker().node();
        let others: Vec<NodeId> = roster.members.keys().copied().filter(|id| *id != own).collect();
        let first = self.group(GroupId::SYSTEM).and_then(|system| system.leads_all_of(roster));
        for group in &waiting {
            self.step(now, *group, Event::Announce(others.clone()), environment);
        }
        let is_known = |id: &GroupId| {
            *id <= last_common
                || self.group(*id).is_some_and(|group| group.is_known_by(now, &others))
        };
        let groups: Vec<GroupId> = waiting.into_iter().filter(is_known).collect();
        if groups.is_empty() {
            return None;
        }
        let members = first?.to_bytes();
        Some(Change { from, edit: Edit::Bootstrap { groups, members } })
    }

    /// Bootstraps each of these groups with its initial members.
    pub fn begin<E>(&mut self, now: Time, initial_members: &InitialMembers, environment: &mut E)
    where
        G: Hosted<E>,
    {
        for (group, members) in initial_members {
            let members = Membership::from_bytes(members)
                .unwrap_or_else(|error| panic!("first members of group {group}: {error}"));
            self.step(now, *group, Event::Bootstrap(members), environment);
        }
    }
}
