//! Handles admin requests that concern the whole cluster. The node that receives such a request
//! contacts the other members to answer it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, WireFormat};
use quorate_controller::joining::{Shape, awaited};
use quorate_controller::levels::Level;
use quorate_node::rpc::{Failure, Outcome};
use quorate_roster::{Member, Role, Section};
use quorate_runtime::catalog::{ADMIN, Catalog};
use quorate_runtime::cluster::membership::AskAddress;
use quorate_runtime::cluster::users::UserWatch;
use quorate_runtime::cluster::views;
use quorate_runtime::config::address::reachable;
use quorate_runtime::groups::Inbox;
use quorate_runtime::members::KnownMembers;
use quorate_runtime::status::{GroupStatus, NodeStatus};
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::supervision;
use quorate_runtime::threads::tasks::spawn_local;
use quorate_runtime::tls::Certificates;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::oneshot;

use crate::calls::{self, CallResult, MemberRequest, WorkerListed};

/// How long to wait for another member's status. The timeout is short because the dashboard must
/// show within two seconds that a member is down.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_millis(700);
/// The key of the record with the time of the last complete backup.
pub const BACKUP_FINISHED: &str = "finished";
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);
const LEAD_TIMEOUT: Duration = Duration::from_secs(4);
/// A group without a known leader is checked this often, for about the longest election timeout.
const LEADER_CHECKS: usize = 20;
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The status of a cluster, as one node sees it. `N` is the status of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ClusterStatus<N = Value> {
    /// The status of each voter and learner that responded.
    pub nodes: Vec<N>,
    /// The ids of the members that did not respond.
    pub unreachable: Vec<NodeId>,
    /// The round-trip time to each member, in microseconds.
    #[serde(default)]
    pub round_trips_us: BTreeMap<NodeId, u64>,
    /// The member list, according to the node that handled the request.
    #[serde(default)]
    pub members: BTreeMap<NodeId, MemberListed>,
    /// The workers, which are not members.
    #[serde(default = "BTreeMap::new", skip_serializing_if = "BTreeMap::is_empty")]
    pub workers: BTreeMap<NodeId, WorkerListed<N>>,
}

impl ClusterStatus {
    /// Reads the nodes' answers. They are kept as JSON so that the fields of newer builds pass through.
    pub fn decode<N: DeserializeOwned>(self) -> serde_json::Result<ClusterStatus<N>> {
        let Self { nodes, unreachable, round_trips_us, members, workers: sent } = self;
        let nodes = nodes.into_iter().map(serde_json::from_value).collect::<Result<_, _>>()?;
        let mut workers = BTreeMap::new();
        for (id, WorkerListed { address, admin, rack, draining, status }) in sent {
            let status = status.map(serde_json::from_value).transpose()?;
            workers.insert(id, WorkerListed { address, admin, rack, draining, status });
        }
        Ok(ClusterStatus { nodes, unreachable, round_trips_us, members, workers })
    }
}

/// An entry of the member list.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberListed {
    /// The `host:port` that the other members dial.
    pub address: String,
    /// Whether the member is listed as a voter.
    pub votes: bool,
    /// The member's admin address, or `None` if the member has never started.
    pub admin: Option<String>,
    /// The member's client addresses, keyed by service.
    pub clients: BTreeMap<String, String>,
}

impl MemberListed {
    pub(super) fn new(member: &Member, catalog: Catalog) -> Self {
        let admin = member.published.get(ADMIN);
        Self {
            address: member.address.clone(),
            votes: member.votes,
            admin: admin.map(|admin| reachable(admin, &member.address)),
            clients: catalog.client_addresses(member),
        }
    }
}

/// Sends calls to the other members.
#[derive(Clone)]
pub struct MemberClient {
    pub(crate) own: NodeId,
    /// The services whose addresses the member list shows.
    pub catalog: Catalog,
    pub(crate) members: KnownMembers,
    /// This node's own groups.
    pub inbox: Inbox,
    pub(crate) certificates: Certificates,
    /// The users, and the access log.
    pub users: UserWatch,
    pub(crate) fetches: Rc<super::sessions::Fetches>,
    pub(crate) malformed: Rc<crate::malformed::Scan>,
    pub(crate) calls: RequestQueue<calls::CallInput>,
    /// The connected voter that relays this node's calls, or `None` if this node is a voter itself.
    pub(crate) relay: Rc<Cell<Option<NodeId>>>,
}

impl MemberClient {
    /// This node's status with its certificates, or `None` if the node is shutting down.
    pub(crate) async fn status(&self) -> Option<NodeStatus> {
        let mut status = self.inbox.status().await?;
        status.backup_schedule = calls::schedule_status(&self.members.records());
        let expiries = self.announced_expiries();
        let records = self.members.records();
        status.malformed_records.extend(self.malformed.find(&records));
        let finished = records.get(Section::BACKUPS, BACKUP_FINISHED);
        Some(NodeStatus {
            certificates: self.certificates.status(),
            expiries,
            is_level_held: Level::stored(&records).is_ok_and(|it| it.is_held),
            voters_wanted: Shape::wanted(&records).ok().flatten().map(|shape| shape.voters),
            backed_up_unix_s: finished.and_then(|it| str::from_utf8(&it.value).ok()?.parse().ok()),
            not_started: awaited(&self.members.placement(), &records),
            failures: supervision::failures(),
            panics: supervision::panic_count(),
            ..status
        })
    }

    /// Fetches every member's status in parallel. It leaves out the workers.
    pub async fn cluster(&self) -> ClusterStatus {
        let began = std::time::Instant::now();
        let roster = self.members.roster();
        let asked: Vec<_> = roster
            .members
            .keys()
            .filter(|member| **member != self.own)
            .map(|member| (*member, self.ask(*member, MemberRequest::Status, STATUS_TIMEOUT)))
            .collect();
        let listed = roster
            .members
            .iter()
            .map(|(id, member)| (*id, MemberListed::new(member, self.catalog)));
        let mut cluster = ClusterStatus { members: listed.collect(), ..ClusterStatus::default() };
        let own = self.status().await.filter(|status| !status.is_worker());
        let mut nodes =
            BTreeMap::from_iter(own.map(|status| (self.own, serde_json::json!(status))));
        for (member, answer) in asked {
            let status = answer.await.ok().and_then(Result::ok);
            match status.and_then(|json| serde_json::from_slice(&json).ok()) {
                Some(status) => {
                    nodes.insert(member, status);
                    // Record the round-trip time only if it does not include time spent waiting for
                    // an unreachable member.
                    if cluster.unreachable.is_empty() {
                        let took = began.elapsed().as_micros() as u64;
                        cluster.round_trips_us.insert(member, took);
                    }
                }
                None => cluster.unreachable.push(member),
            }
        }
        ClusterStatus { nodes: nodes.into_values().collect(), ..cluster }
    }

    /// Transfers the leadership of every group to a member, and returns a message that describes
    /// the outcome.
    pub async fn lead(&self, to: NodeId) -> Result<String, String> {
        let placement = self.members.placement();
        if placement.role(to).is_none() {
            return Err(format!("the cluster has no node {}", to.0));
        }
        if placement.is_draining(to) {
            return Err(format!("{to} is draining"));
        }
        let status = self.inbox.status().await.ok_or("the node is stopping")?;
        if status.is_worker() {
            return Err("this node is a worker; ask a voter".to_owned());
        }
        self.hand_over_unused(&status, to).await;
        let led_by_others = status.groups.into_iter().filter(|group| group.leader != Some(to));
        // Start the transfers in parallel, so that no group waits for another group's election.
        let asked: Vec<_> = led_by_others
            .map(|GroupStatus { id, name, leader, .. }| {
                let client = self.clone();
                let handed = async move {
                    match wait_for_leader(&client.inbox, id, leader).await {
                        None => Err("no leader is known; try again in a moment".to_owned()),
                        Some(leader) if leader == to => Ok(()),
                        Some(leader) => client.hand_over(id, leader, to).await,
                    }
                };
                (name, spawn_local(handed))
            })
            .collect();
        if asked.is_empty() {
            return Ok(format!("{to} leads every group already"));
        }
        let mut moved = Vec::new();
        let mut failed = Vec::new();
        for (name, handed) in asked {
            match handed.await.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(()) => moved.push(name),
                Err(cause) => failed.push(format!("{name}: {cause}")),
            }
        }
        let done = format!("{to} was asked to lead {}", moved.join(", "));
        match (moved.is_empty(), failed.is_empty()) {
            (_, true) => Ok(done),
            (true, false) => Err(failed.join("; ")),
            (false, false) => Err(format!("{}; {done}", failed.join("; "))),
        }
    }

    /// Transfers the leadership of the groups that are still unused. The status names no leader for those, so
    /// every reachable voter is asked.
    async fn hand_over_unused(&self, status: &NodeStatus, to: NodeId) {
        let groups = self.catalog.groups().chain([views::GROUP]);
        let mut up = self.members.heard();
        up.insert(self.own);
        let mut asked = Vec::new();
        for group in groups.filter(|id| status.groups.iter().all(|it| it.id != *id)) {
            for voter in (&self.members.roster().voters() & &up).into_iter().filter(|it| *it != to)
            {
                let client = self.clone();
                let ask = async move { client.hand_over(group, voter, to).await };
                asked.push(spawn_local(tokio::time::timeout(STATUS_TIMEOUT, ask)));
            }
        }
        for answer in asked {
            _ = answer.await;
        }
    }

    /// Asks a group's leader to transfer leadership.
    async fn hand_over(&self, group: GroupId, leader: NodeId, to: NodeId) -> Result<(), String> {
        if leader == self.own {
            return calls::lead(&self.inbox, group, to).await.map(drop);
        }
        let ask = MemberRequest::Lead { group, to };
        let answered = self.ask(leader, ask, LEAD_TIMEOUT).await;
        let answered = answered.unwrap_or(Err(Failure::NotReached));
        answered.map(drop).map_err(|failure| explain(leader, failure))
    }

    /// Returns the function that asks a member at which address it reaches this node.
    pub(crate) fn into_ask_address(self) -> AskAddress {
        Rc::new(move |member| {
            let answer = self.ask(member, MemberRequest::AddressOf(self.own), ADDRESS_TIMEOUT);
            Box::pin(async { String::from_utf8(answer.await.ok()?.ok()?.to_vec()).ok() })
        })
    }

    /// Makes a call on behalf of another node.
    pub(super) async fn pass_on(&self, to: NodeId, request: MemberRequest) -> Outcome {
        match self.ask(to, request, STATUS_TIMEOUT).await.unwrap_or(Err(Failure::NotReached)) {
            Ok(answer) => Outcome::Done(answer),
            Err(failure) => Outcome::Failed(format!("{to}: {failure:?}")),
        }
    }

    /// The voter that must relay a request, because one side is a worker and neither is a voter.
    fn relay_for(&self, to: NodeId) -> Option<NodeId> {
        let relay = self.relay.get()?;
        let placement = self.members.placement();
        let roles = [placement.role(self.own), placement.role(to)];
        (roles.contains(&Some(Role::Worker)) && !roles.contains(&Some(Role::Voter)))
            .then_some(relay)
    }

    /// Sends a request to a node.
    pub(crate) fn ask(
        &self,
        to: NodeId,
        ask: MemberRequest,
        timeout: Duration,
    ) -> oneshot::Receiver<CallResult> {
        let (to, ask) = match self.relay_for(to) {
            Some(relay) => (relay, MemberRequest::Relay(to, ask.to_bytes())),
            None => (to, ask),
        };
        let (answer, answered) = oneshot::channel();
        self.calls.push(calls::CallInput::MemberRequest { to, ask, timeout, answer });
        answered
    }
}

/// Waits briefly for a group to have a known leader. Even a healthy node has none for a moment during an
/// election, or when a connection closes.
async fn wait_for_leader(inbox: &Inbox, group: GroupId, known: Option<NodeId>) -> Option<NodeId> {
    let mut leader = known;
    for _ in 0..LEADER_CHECKS {
        if leader.is_some() {
            break;
        }
        tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        leader = inbox.status().await?.groups.iter().find(|it| it.id == group)?.leader;
    }
    leader
}

fn explain(member: NodeId, failure: Failure) -> String {
    match failure {
        Failure::Refused(reason) => format!("the request was not sent: {reason}"),
        Failure::RefusedThere => format!("{member} is overloaded: nothing was changed"),
        Failure::NotReached => {
            format!("the leader {member} cannot be reached: nothing was changed")
        }
        Failure::TimedOut => {
            format!("{member} did not answer in time: the transfer may have happened")
        }
        Failure::Restarted => {
            format!("{member} restarted meanwhile: the transfer may have happened")
        }
        Failure::Failed(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_runtime::groups::Incoming;
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn a_transfer_waits_a_while_for_a_leader() {
        let (group, n2) = (GroupId(5), Some(NodeId(2)));
        // The leader at first, the check from which the status names it, and the result.
        for (known, named_from, found) in
            [(n2, usize::MAX, n2), (None, 3, n2), (None, usize::MAX, None)]
        {
            let waker = Arc::new(Notify::new());
            let inbox = Inbox::new(waker.clone());
            let node = async {
                for check in 1.. {
                    waker.notified().await;
                    let Some(Incoming::Status(answer)) = inbox.take().pop_front() else { break };
                    let leader = if check >= named_from { n2 } else { None };
                    let groups = vec![GroupStatus { id: group, leader, ..Default::default() }];
                    _ = answer.send(NodeStatus { groups, ..Default::default() });
                }
            };
            tokio::select! {
                leader = wait_for_leader(&inbox, group, known) => assert_eq!(leader, found),
                () = node => panic!("it asked for something other than the status"),
            }
        }
    }

    /// The addresses shown come from the member list, and are reachable from other hosts.
    #[test]
    fn a_wildcard_admin_address_is_listed_with_the_members_host() {
        for (published, shown) in [
            (None, None),
            (Some("127.0.0.1:8080"), Some("127.0.0.1:8080")),
            (Some("0.0.0.0:8080"), Some("n4.example:8080")),
            (Some("[::]:8080"), Some("n4.example:8080")),
        ] {
            let published = published.map(|at| (ADMIN.into(), at.to_string()));
            let member = Member {
                votes: false,
                address: "n4.example:7400".to_string(),
                published: published.into_iter().collect(),
            };
            let listed = MemberListed {
                address: "n4.example:7400".to_string(),
                votes: false,
                admin: shown.map(str::to_string),
                clients: BTreeMap::new(),
            };
            assert_eq!(MemberListed::new(&member, Catalog(&[])), listed);
        }
    }
}
