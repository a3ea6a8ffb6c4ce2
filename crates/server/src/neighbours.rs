//! Applies the member list to the node. This module decides which nodes to connect to and accept
//! connections from. It also saves the list for the next startup and publishes this node's client
//! addresses. `quorate_node` applies the list to the groups.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_node::{MembershipTracker, RosterComparison};
use quorate_roster::{Change, Convergence, Edit, Member, Roster, RosterVersion};
use tokio::sync::oneshot;

use crate::config::MemberAddress;
use crate::data_dir::DataDir;
use crate::inbox::RequestQueue;
use crate::members::{KnownMembers, Members};
use crate::registry::{Arrival, Progress};
use crate::services::belongs_to_clients;

/// Removed members can still connect for this many seconds, so that they learn of their removal.
const FAREWELL_S: u32 = 3;

/// A caller that is waiting for the groups to apply a member list.
struct Waiting {
    version: Option<RosterVersion>,
    far: Convergence,
    until: Time,
    answer: oneshot::Sender<Progress>,
}

/// Updates the node's connections when the member list changes.
pub(crate) struct Peers {
    node: NodeId,
    /// This node's entry in the configured member list.
    own: MemberAddress,
    /// The number of seconds since all groups finished applying the member list.
    quiet_s: u32,
    waiting: Vec<Waiting>,
    registry: RequestQueue<Arrival>,
    data_dir: Rc<DataDir>,
    known: KnownMembers,
}

impl Peers {
    pub(crate) fn new(
        own: MemberAddress,
        registry: RequestQueue<Arrival>,
        data_dir: Rc<DataDir>,
        known: KnownMembers,
    ) -> Self {
        let node = NodeId(own.id);
        Self { node, own, quiet_s: 0, waiting: Vec::new(), registry, data_dir, known }
    }

    /// Dials the members of the initial list.
    pub(crate) fn begin(&self, roster: &Roster, members: &Members) {
        let addresses = addresses(roster);
        self.known.list(roster);
        self.known.allow(addresses.keys().copied());
        members.dial(addresses);
    }

    /// Stores a new member list and dials its members.
    pub(crate) fn take(
        &mut self,
        taken: RosterComparison,
        following: &MembershipTracker,
        members: &Members,
    ) {
        let roster = following.roster();
        if taken == RosterComparison::Known {
            return;
        }
        if let Err(error) = self.data_dir.remember_roster(roster) {
            tracing::warn!(%error, "cannot write members.json: the next start will use an older list of members");
        }
        self.known.list(roster);
        if taken == RosterComparison::Amended {
            return;
        }
        let (version, count) = (roster.version.0, roster.members.len());
        tracing::info!(version, members = count, "the list of members has changed");
        if !following.is_member() {
            tracing::warn!("this node was removed from the cluster; stop it");
        }
        self.quiet_s = 0;
        let mut dialled = members.addresses();
        dialled.extend(addresses(roster));
        self.known.allow(dialled.keys().copied());
        members.dial(dialled);
    }

    /// Whether any caller is waiting for a membership change to make progress.
    pub(crate) fn is_busy(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The earliest time at which a waiting caller times out.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.waiting.iter().map(|waiting| waiting.until).min()
    }

    pub(crate) fn wait(
        &mut self,
        now: Time,
        (version, far): (Option<RosterVersion>, Convergence),
        timeout: Duration,
        answer: oneshot::Sender<Progress>,
    ) {
        self.waiting.push(Waiting { version, far, until: now + timeout, answer });
    }

    /// Asks the system group to confirm that this node's member list is up to date.
    pub(crate) fn confirm(&self) {
        self.registry.push(Arrival::Confirm);
    }

    /// Submits a change to the system group, without waiting for the result.
    pub(crate) fn ask_for(&self, change: Change) {
        self.registry.push(Arrival::Change { change, answer: None });
    }

    /// Replies to each waiting caller once the groups have reached the requested stage or the wait
    /// has timed out.
    pub(crate) fn answer(&mut self, now: Time, following: &MembershipTracker, members: &Members) {
        let (version, convergence) = (following.roster().version, following.convergence());
        let is_over = |waiting: &mut Waiting| {
            let done = waiting.version.is_none_or(|wanted| wanted < version)
                || waiting.version == Some(version) && convergence >= waiting.far;
            done || waiting.until <= now
        };
        for waiting in self.waiting.extract_if(.., is_over) {
            let (roster, connected) = (following.roster().clone(), members.connected());
            let _ = waiting.answer.send(Progress { roster, convergence, connected });
        }
    }

    /// Publishes this node's client addresses. They are missing from the member list if the node
    /// was added with only its member address.
    fn publish(&self, roster: &Roster) {
        let Some(known) = roster.members.get(&self.node) else { return };
        let lacks = |service: &str, text: &str| match known.published.get(service) {
            None => true,
            // Do not overwrite a value that clients have set.
            Some(known) => known.as_str() != text && !belongs_to_clients(service),
        };
        // Publish the ports under the host name that other members connect to, which may differ
        // from the one in this node's configuration.
        let own = MemberAddress { member: known.address.clone(), ..self.own.clone() };
        let mut published = Member::from(&own).published;
        published.retain(|service, text| lacks(service, text));
        if published.is_empty() || roster.version == RosterVersion(0) {
            return;
        }
        // If clients can edit any of these values, the list must get a new version.
        let another = published.keys().any(|service| belongs_to_clients(service));
        let edit = Edit::Publish { member: self.node, published, another };
        let change = Change { from: Some(roster.version), edit };
        self.ask_for(change);
    }

    /// Disconnects removed members after a grace period. If this node was itself removed, it stops
    /// connecting to the others. This method is called once a second.
    pub(crate) fn second(&mut self, following: &MembershipTracker, members: &Members) {
        let (roster, convergence) = (following.roster(), following.convergence());
        if convergence > Convergence::Unsettled {
            self.publish(roster);
        }
        if convergence != Convergence::Complete || roster.version == RosterVersion(0) {
            self.quiet_s = 0;
            return;
        }
        self.quiet_s += 1;
        if self.quiet_s != FAREWELL_S {
            return;
        }
        let addresses = if following.is_member() { addresses(roster) } else { BTreeMap::new() };
        self.known.allow(addresses.keys().copied());
        members.dial(addresses);
    }
}

fn addresses(roster: &Roster) -> BTreeMap<NodeId, String> {
    roster.members.iter().map(|(id, member)| (*id, member.address.clone())).collect()
}

/// The member list in the configuration.
pub(crate) fn configured(members: &[MemberAddress]) -> Roster {
    let members = members.iter().map(|member| (NodeId(member.id), member.into())).collect();
    Roster { version: RosterVersion(0), members }
}
