//! Implements etcd's Cluster service, with the same preconditions and error messages as etcd. All
//! services on a node share one member list, which is modified through [`MembershipHandle`].
//!
//! A new member is listed without a name until it has started. It votes only after it has caught
//! up, whereas etcd counts a new member towards the quorum immediately.
//!
//! Member ids are kept small, because operators have to type them into configuration files. A new
//! member's id is one greater than the highest id of any node.
//!
//! Workers are not listed, but promoting one makes it a learner and then a voter.
//!
//! [`MembershipHandle`]: quorate_runtime::cluster::membership::MembershipHandle

use quorate_runtime::catalog::Catalog;
use quorate_runtime::groups::Progress;
use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_etcd::grpc::Status;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{Context, Request};
use quorate_etcd::{Code, Refusal};
use quorate_roster::{
    Change, Edit, Goal, List, Member, NotChanged, Promotion, RoleChange, Roster, Table,
};

use super::api::{Api, Schemes};

/// The roster key under which a member publishes its etcd address. The value is empty if the member has no etcd port.
/// The key is absent until the member has started.
pub(crate) const PUBLISHED: &str = "etcd";

/// How many times to try a change while another membership change is in progress.
const ATTEMPTS: usize = 50;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How many times to try promoting a learner that is still catching up.
const PROMOTE_ATTEMPTS: usize = 20;

/// How many times to check whether a promoted worker votes. Its promotion continues after that.
const WORKER_CHECKS: usize = 300;

/// A requested membership change.
#[derive(Debug)]
enum MemberChange {
    Add { address: String, learner: bool },
    Remove(NodeId),
    Update { id: NodeId, address: String },
    Promote(NodeId),
}

/// The cluster state against which a change is validated.
struct ClusterState<'a> {
    members: &'a List,
    table: &'a Table,
    /// The reachable members and workers, including this node.
    alive: BTreeSet<NodeId>,
    learners_max: usize,
    catalog: Catalog,
}

impl ClusterState<'_> {
    fn voters(&self) -> impl Iterator<Item = (&NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| member.votes)
    }

    fn member(&self, id: NodeId) -> Result<&Member, Refusal> {
        self.members.get(&id).ok_or(Refusal::MemberNotFound)
    }

    fn next_id(&self) -> NodeId {
        NodeId(self.members.keys().chain(self.table.nodes.keys()).max().map_or(0, |id| id.0) + 1)
    }

    /// Fails if another member has this address.
    fn check_address(&self, address: &str, but: Option<NodeId>) -> Result<(), Refusal> {
        let mut others = self.members.iter().filter(|(id, _)| Some(**id) != but);
        let taken = others.any(|(_, member)| member.address == address);
        if taken { Err(Refusal::PeerUrlExists) } else { Ok(()) }
    }

    /// etcd's strict reconfiguration check for adding a voter.
    fn check_add_voter(&self) -> Result<(), Refusal> {
        let started = self.voters().filter(|(_, member)| has_started(member)).count();
        let voters = self.voters().count() + 1;
        let is_first = started == 1 && voters == 2;
        if !is_first && started < voters / 2 + 1 {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        let all_are_there = self.voters().all(|(id, _)| self.alive.contains(id));
        if all_are_there { Ok(()) } else { Err(Refusal::Unhealthy) }
    }

    /// The part of etcd's check for removing a voter that has its own error. The controller's guard
    /// checks that the others are reachable.
    fn check_remove_voter(&self, leaving: NodeId) -> Result<(), Refusal> {
        let rest = || self.voters().filter(|(id, _)| **id != leaving);
        let quorum = rest().count() / 2 + 1;
        if rest().filter(|(_, member)| has_started(member)).count() < quorum {
            return Err(Refusal::MemberNotEnoughStarted);
        }
        Ok(())
    }

    /// Validates a membership change. Returns the edit to apply to the roster, and the stage that
    /// the change must reach before the call returns.
    fn validate(&self, requested: &MemberChange) -> Result<(Edit, Goal), Refusal> {
        match requested {
            MemberChange::Add { address, learner } => {
                self.check_address(address, None)?;
                let candidates = self.table.promotion.iter().count();
                let learners =
                    (self.members.len() - self.voters().count()).saturating_sub(candidates);
                if *learner && learners >= self.learners_max {
                    return Err(Refusal::TooManyLearners);
                }
                if !learner {
                    self.check_add_voter()?;
                }
                let address = address.clone();
                let member = Member { votes: !learner, address, ..Member::default() };
                Ok((joins(self.next_id(), member), Goal::Listed))
            }
            MemberChange::Remove(id) => {
                if self.member(*id)?.votes {
                    self.check_remove_voter(*id)?;
                }
                let leaving = [*id].into();
                Ok((Edit::Merge { joining: List::new(), leaving }, Goal::Listed))
            }
            MemberChange::Update { id, address } => {
                let member = self.member(*id)?;
                self.check_address(address, Some(*id))?;
                Ok((joins(*id, self.catalog.moved(member, address)), Goal::Listed))
            }
            MemberChange::Promote(id)
                if !self.members.contains_key(id) && self.table.nodes.contains_key(id) =>
            {
                if !self.alive.contains(id) {
                    return Err(Refusal::LearnerNotReady);
                }
                let promotion = Promotion { candidate: *id, replaces: None };
                Ok((Edit::Role(RoleChange::Begin(promotion)), Goal::Listed))
            }
            MemberChange::Promote(id) => {
                let member = self.member(*id)?;
                if member.votes {
                    return Err(Refusal::MemberNotLearner);
                }
                if !has_started(member) || !self.alive.contains(id) {
                    return Err(Refusal::LearnerNotReady);
                }
                Ok((joins(*id, Member { votes: true, ..member.clone() }), Goal::Complete))
            }
        }
    }
}

fn joins(id: NodeId, member: Member) -> Edit {
    Edit::Merge { joining: List::from([(id, member)]), leaving: BTreeSet::new() }
}

fn has_started(member: &Member) -> bool {
    member.published.contains_key(PUBLISHED)
}

/// Extracts `host:port` from a member's peer URLs. There must be exactly one URL.
fn address(urls: &[String]) -> Result<String, Refusal> {
    let [url] = urls else { return Err(Refusal::MemberBadUrls) };
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let address = rest.ok_or(Refusal::MemberBadUrls)?.trim_end_matches('/');
    let (host, port) = address.rsplit_once(':').ok_or(Refusal::MemberBadUrls)?;
    let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
    let is_host = !host.is_empty() && !host.contains(['/', '?', '#', '@', ' ']);
    if is_port && is_host { Ok(address.to_string()) } else { Err(Refusal::MemberBadUrls) }
}

fn not_changed(reason: NotChanged, goal: Goal) -> Status {
    match reason {
        NotChanged::NoQuorum if goal == Goal::Complete => Refusal::LearnerNotReady.into(),
        NotChanged::NoQuorum => Refusal::Unhealthy.into(),
        NotChanged::InvalidMembership
        | NotChanged::NoAddress
        | NotChanged::StillNeeded(_)
        | NotChanged::Refused(_) => Status::new(Code::FailedPrecondition, reason.to_string()),
        NotChanged::OtherVersion | NotChanged::InProgress | NotChanged::Unknown => {
            Refusal::Timeout.into()
        }
    }
}

impl Schemes {
    fn member(&self, id: NodeId, member: &Member) -> pb::Member {
        let clients = member.published.get(PUBLISHED);
        let url = |address: &String| format!("{}://{address}", self.client);
        pb::Member {
            id: id.0,
            name: clients.map_or(String::new(), |_| id.to_string()),
            peer_ur_ls: vec![format!("{}://{}", self.peer, member.address)],
            client_ur_ls: clients.filter(|at| !at.is_empty()).map(url).into_iter().collect(),
            is_learner: !member.votes,
        }
    }

    fn members(&self, roster: &Roster) -> Vec<pb::Member> {
        roster.members.iter().map(|(id, member)| self.member(*id, member)).collect()
    }
}

impl Api {
    pub(super) async fn member_list(
        &self,
        context: &Context,
        request: pb::MemberListRequest,
    ) -> Result<pb::MemberListResponse, Status> {
        self.group_handle.call(context, Request::Known).await?;
        if request.linearizable {
            // Perform an arbitrary linearizable read to confirm that this member is not cut off
            // from the cluster.
            self.group_handle.call(context, Request::AuthStatus(pb::AuthStatusRequest {})).await?;
        }
        let header = self.cluster_header().await?;
        Ok(pb::MemberListResponse { header, members: self.members().await? })
    }

    /// This node's view of the member list.
    pub(super) async fn members(&self) -> Result<Vec<pb::Member>, Status> {
        let now = self.progress().await?;
        Ok(self.info.schemes.members(&now.roster))
    }

    async fn progress(&self) -> Result<Progress, Refusal> {
        let progress = self.ask_control(|control| async move { control.membership.now().await });
        progress.await?.map_err(|_| Refusal::Stopped)
    }

    pub(super) async fn member_add(
        &self,
        context: &Context,
        request: pb::MemberAddRequest,
    ) -> Result<pb::MemberAddResponse, Status> {
        let address = address(&request.peer_ur_ls)?;
        let requested = MemberChange::Add { address: address.clone(), learner: request.is_learner };
        let roster = self.change_members(context, &requested).await?;
        let member = roster.members.iter().find(|(_, member)| member.address == address);
        let member = member.map(|(id, member)| self.info.schemes.member(*id, member));
        let header = self.cluster_header().await?;
        let members = self.info.schemes.members(&roster);
        Ok(pb::MemberAddResponse { header, member, members })
    }

    pub(super) async fn member_remove(
        &self,
        context: &Context,
        request: pb::MemberRemoveRequest,
    ) -> Result<pb::MemberRemoveResponse, Status> {
        let roster =
            self.change_members(context, &MemberChange::Remove(NodeId(request.id))).await?;
        let members = self.info.schemes.members(&roster);
        Ok(pb::MemberRemoveResponse { header: self.cluster_header().await?, members })
    }

    pub(super) async fn member_update(
        &self,
        context: &Context,
        request: pb::MemberUpdateRequest,
    ) -> Result<pb::MemberUpdateResponse, Status> {
        let address = address(&request.peer_ur_ls)?;
        let requested = MemberChange::Update { id: NodeId(request.id), address };
        let roster = self.change_members(context, &requested).await?;
        let members = self.info.schemes.members(&roster);
        Ok(pb::MemberUpdateResponse { header: self.cluster_header().await?, members })
    }

    pub(super) async fn member_promote(
        &self,
        context: &Context,
        request: pb::MemberPromoteRequest,
    ) -> Result<pb::MemberPromoteResponse, Status> {
        let id = NodeId(request.id);
        let mut roster = self.change_members(context, &MemberChange::Promote(id)).await?;
        for _ in 0..WORKER_CHECKS {
            if roster.members.get(&id).ok_or(Refusal::LearnerNotReady)?.votes {
                let members = self.info.schemes.members(&roster);
                return Ok(pb::MemberPromoteResponse {
                    header: self.cluster_header().await?,
                    members,
                });
            }
            tokio::time::sleep(RETRY_DELAY).await;
            roster = self.progress().await?.roster;
        }
        Err(Refusal::Timeout.into())
    }

    /// The workers that may be running. A voter returns those that it has links to. A learner has no such
    /// links, so it returns all workers, and relies on the leader to abandon the promotion of one that does
    /// not start.
    async fn live_workers(&self, roster: &Roster, table: &Table) -> Result<Vec<NodeId>, Status> {
        if roster.voters().contains(&self.info.node) {
            return Ok(self.node_status().await?.0.links);
        }
        Ok(table.nodes.keys().filter(|id| !roster.members.contains_key(id)).copied().collect())
    }

    /// Builds the header for a Cluster service response. These headers do not include a revision.
    async fn cluster_header(&self) -> Result<Option<pb::ResponseHeader>, Status> {
        let (_, group) = self.node_status().await?;
        Ok(self.info.header(group.term, 0))
    }

    /// Applies a membership change, after waiting for any change in progress.
    async fn change_members(
        &self,
        context: &Context,
        requested: &MemberChange,
    ) -> Result<Roster, Status> {
        self.check_grant(context, |user| user.may_change_members, &format!("member {requested:?}"))
            .await?;
        for attempt in 0..ATTEMPTS {
            let may_get_ready = attempt < PROMOTE_ATTEMPTS;
            let now = self.progress().await?;
            let Progress { roster, heard: mut alive, table, .. } = now;
            let candidate = table.promotion.map(|promotion| promotion.candidate);
            if matches!(requested, MemberChange::Promote(id) if Some(*id) == candidate) {
                return Ok(roster);
            }
            alive.insert(self.info.node);
            alive.extend(self.live_workers(&roster, &table).await?);
            let state = ClusterState {
                members: &roster.members,
                table: &table,
                alive,
                learners_max: self.info.limits.get().learners_max,
                catalog: self.info.catalog,
            };
            let (edit, goal) = match state.validate(requested) {
                Err(Refusal::LearnerNotReady) if may_get_ready => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
                judged => judged?,
            };
            let change = Change { from: Some(roster.version), edit };
            let changed = self.ask_control(move |control| async move {
                control.membership.change(change, goal).await
            });
            match changed.await? {
                Ok(roster) => return Ok(roster),
                Err(NotChanged::OtherVersion | NotChanged::InProgress) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(reason) => return Err(not_changed(reason, goal)),
            }
        }
        Err(Refusal::Timeout.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a member list: `v` is a voter, `l` a learner, `w` a worker, and a trailing `-` marks a member that
    /// has not started.
    fn members(text: &str) -> List {
        let member = |(i, word): (usize, &str)| {
            let id = NodeId(i as u64 + 1);
            let address = format!("h{}:1", i + 1);
            let mut member = Member { votes: word.starts_with('v'), address, ..Member::default() };
            if !word.ends_with('-') {
                member.published.insert(PUBLISHED.to_string(), format!("c{}:2", id.0));
            }
            (id, member)
        };
        text.split_whitespace().enumerate().map(member).collect()
    }

    fn validate(text: &str, alive: &[u64], requested: &MemberChange) -> Result<Edit, Refusal> {
        let mut members = members(text);
        let mut table = Table::default();
        for (id, _) in (1..).zip(text.split_whitespace()).filter(|(_, word)| *word == "w") {
            members.remove(&NodeId(id));
            table.nodes.entry(NodeId(id)).or_default();
        }
        let members = &members;
        let table = &table;
        let alive = alive.iter().copied().map(NodeId).collect();
        ClusterState { members, table, alive, learners_max: 1, catalog: Catalog(&[]) }
            .validate(requested)
            .map(|(edit, _)| edit)
    }

    fn add(host: u64, learner: bool) -> MemberChange {
        MemberChange::Add { address: format!("h{host}:1"), learner }
    }

    /// KV-9: a change is refused if it is invalid or would cause a loss of quorum, as in etcd's
    /// strict reconfiguration check.
    #[test]
    fn changes_are_refused_as_etcd_refuses_them() {
        let move_to =
            |id, host| MemberChange::Update { id: NodeId(id), address: format!("h{host}:1") };
        let remove = |id| MemberChange::Remove(NodeId(id));
        let promote = |id| MemberChange::Promote(NodeId(id));
        for (text, alive, requested, expected) in [
            ("v", &[1][..], add(9, false), None),
            ("v", &[1], add(9, true), None),
            ("v v v", &[1, 2, 3], add(9, false), None),
            ("v v v", &[1, 2, 3], add(2, false), Some(Refusal::PeerUrlExists)),
            ("v v v", &[1, 2], add(9, false), Some(Refusal::Unhealthy)),
            ("v v-", &[1], add(9, false), Some(Refusal::MemberNotEnoughStarted)),
            ("v v v l-", &[1, 2, 3], add(9, true), Some(Refusal::TooManyLearners)),
            ("v v v l-", &[1, 2], add(9, false), Some(Refusal::Unhealthy)),
            ("v v v", &[1, 2, 3], remove(3), None),
            ("v v v", &[1, 2], remove(3), None),
            ("v v v", &[1, 2, 3], remove(9), Some(Refusal::MemberNotFound)),
            ("v", &[1], remove(1), Some(Refusal::MemberNotEnoughStarted)),
            ("v v-", &[1], remove(1), Some(Refusal::MemberNotEnoughStarted)),
            ("v v-", &[1], remove(2), None),
            ("v l-", &[1], remove(2), None),
            ("v v", &[1, 2], move_to(2, 9), None),
            ("v v", &[1, 2], move_to(2, 2), None),
            ("v v", &[1, 2], move_to(2, 1), Some(Refusal::PeerUrlExists)),
            ("v v", &[1, 2], move_to(3, 9), Some(Refusal::MemberNotFound)),
            ("v l", &[1, 2], promote(2), None),
            ("v l w", &[1, 3], promote(3), None),
            ("v w", &[1], promote(2), Some(Refusal::LearnerNotReady)),
            ("v w", &[1, 2], remove(2), Some(Refusal::MemberNotFound)),
            ("v l", &[1, 2], promote(1), Some(Refusal::MemberNotLearner)),
            ("v l", &[1], promote(2), Some(Refusal::LearnerNotReady)),
            ("v l-", &[1], promote(2), Some(Refusal::LearnerNotReady)),
        ] {
            assert_eq!(validate(text, alive, &requested).err(), expected, "{text} {alive:?}");
        }
    }

    #[test]
    fn a_new_member_does_not_get_a_workers_id() {
        let member = Member { address: "h9:1".into(), ..Member::default() };
        assert_eq!(validate("v w w", &[1], &add(9, true)), Ok(joins(NodeId(4), member)));
    }

    /// KV-9: a new member gets a fresh id, and has no name until it starts.
    #[test]
    fn an_added_member_is_listed_without_a_name() {
        let edit = validate("v v", &[1, 2], &add(9, true));
        let joining =
            List::from([(NodeId(3), Member { address: "h9:1".into(), ..Member::default() })]);
        assert_eq!(edit, Ok(Edit::Merge { joining: joining.clone(), leaving: BTreeSet::new() }));
        let mut all = members("v");
        all.extend(joining);
        let schemes = Schemes { peer: "https", client: "http" };
        let listed = schemes.members(&Roster { members: all, ..Roster::default() });
        let member = |id, name: &str, peer: &str, client: &[&str], is_learner| pb::Member {
            id,
            name: name.into(),
            peer_ur_ls: vec![peer.into()],
            client_ur_ls: client.iter().map(|url| url.to_string()).collect(),
            is_learner,
        };
        let expected = [
            member(1, "n1", "https://h1:1", &["http://c1:2"], false),
            member(3, "", "https://h9:1", &[], true),
        ];
        assert_eq!(listed, expected);
    }

    /// KV-9: a member has exactly one peer URL, with a scheme and a port.
    #[test]
    fn a_member_needs_exactly_one_valid_peer_url() {
        let good = [("http://h:1", "h:1"), ("https://[::1]:7400/", "[::1]:7400")];
        for (url, expected) in good {
            assert_eq!(address(&[url.to_string()]), Ok(expected.to_string()));
        }
        for url in ["h:1", "http://h", "http://h:0", "http://:1", "http://h:1/x", "ftp://h:1", ""] {
            assert_eq!(address(&[url.to_string()]), Err(Refusal::MemberBadUrls), "{url}");
        }
        assert_eq!(address(&[]), Err(Refusal::MemberBadUrls));
        let two = ["http://h:1", "http://h:2"].map(str::to_string);
        assert_eq!(address(&two), Err(Refusal::MemberBadUrls));
    }
}
