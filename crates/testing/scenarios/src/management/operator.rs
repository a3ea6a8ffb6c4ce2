//! An operator who sends requests to random nodes, regardless of any operations in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{LOWEST_LEVEL, NodeId, Random};
use quorate_controller::backups::{Keep, Schedule, ScheduleRequest};
use quorate_controller::lending::{LoanRequest, Pool, Terms};
use quorate_controller::levels::Level;
use quorate_controller::restarts::RestartRequest;
use quorate_controller::stored::SETTINGS;
use quorate_manager::Node;
use quorate_manager::effects::Rotation;
use quorate_manager::inputs::{MemoryDemand, MemoryDemands};
use quorate_manager::roles::Operation;
use quorate_roster::requests::RecordError;
use quorate_roster::{
    Change, Departure, Edit, Goal, Promotion, RecordEdit, Records, Role, RoleChange, Section,
};
use quorate_sim::Cluster;

use super::authority::{Authority, DAY_S};
use super::joining::Joins;
use super::plan::Request;
use super::site::Site;
use super::users::Users;
use crate::simulation::{Checked, Workload};

/// The service that borrows memory.
pub(super) const BORROWER: &str = "cache";

/// The operator's state.
#[derive(Default)]
pub(super) struct Operator {
    pub(super) joins: Joins,
    pub(super) users: Users,
    /// Whether a newer build is being installed.
    pub(super) upgrades: bool,
    /// Whether a server is kept free for a host that takes another one's place.
    pub(super) replaces: bool,
    /// The members whose removal the operator has requested. They keep running until the removal is
    /// confirmed.
    pub(super) unconfirmed_removals: BTreeSet<NodeId>,
    /// Whether the operator has asked to finish the upgrade, which lets the level rise.
    has_finished: bool,
    /// The number of voters that the operator has asked for.
    pub(super) voters: Option<usize>,
    moves: u64,
    pub(super) demand_bytes: u64,
}

impl Operator {
    /// The level of the newest build that is in use.
    pub(super) fn build(&self) -> u32 {
        LOWEST_LEVEL + u32::from(self.upgrades)
    }

    pub(super) fn memory_demands(&self, leads: bool) -> MemoryDemands {
        let terms = Terms { floor: 100, share: 1_000, most: 1_900 };
        let demand = |bytes| {
            let request = LoanRequest { bytes, promised: 0, is_used: false };
            MemoryDemand { request, leads, stands_in: false }
        };
        let services = [(BORROWER.into(), demand(self.demand_bytes)), ("idle".into(), demand(0))];
        let services = BTreeMap::<String, _>::from(services);
        MemoryDemands {
            pool: Pool(services.keys().map(|it| (it.clone(), terms)).collect()),
            services,
        }
    }
}

pub(super) fn pick<T: Copy>(random: &mut Random, all: &[T]) -> Option<T> {
    all.get(random.below(all.len().max(1) as u64) as usize).copied()
}

impl Site {
    /// Picks a running node, usually a member.
    pub(super) fn any_node(&self, cluster: &Cluster, random: &mut Random) -> Option<NodeId> {
        let takes_workers = random.chance_ppm(200_000);
        let mut nodes = self.ids();
        nodes.retain(|it| cluster.is_awake(*it) && (takes_workers || !cluster.is_worker(*it)));
        pick(random, &nodes)
    }

    /// Makes a request from the plan. `node` is the request's target, if it has one.
    pub(super) fn make_request(
        &mut self,
        cluster: &mut Cluster,
        request: Request,
        node: NodeId,
        random: &mut Random,
    ) -> Checked {
        let Some(at) = self.any_node(cluster, random) else { return Ok(()) };
        if request.is_about_a_node() && !self.ids().contains(&node) {
            return Ok(());
        }
        cluster.annotate(Some(at), || match request.is_about_a_node() {
            true => format!("{}: {node}", request.name()),
            false => request.name().into(),
        });
        let placement = self.newest(cluster).placement;
        let has_spare_voter = placement.roster.voters().len() > 2;
        let is_worker = placement.role(node) == Some(Role::Worker);
        let mut operate = |operation| self.operate(cluster, at, request, operation);
        match request {
            Request::Drain => operate(Operation::Drain(node, true)),
            Request::Undrain => operate(Operation::Drain(node, false)),
            Request::RemoveWorker if is_worker => operate(Operation::Remove { node, force: false }),
            Request::RemoveVoter if has_spare_voter && !is_worker => {
                self.remove_voter(cluster, at, node, random);
            }
            Request::Demote if has_spare_voter => operate(Operation::Demote(node)),
            Request::RollingRestart => {
                operate(rolling_restart(if random.below(2) == 0 { 5 } else { 600 }))
            }
            Request::CancelRestart => operate(Operation::CancelRestart),
            Request::Hold if !self.operator.has_finished => self.hold(cluster, at),
            Request::FinishUpgrade => self.finish_upgrade(cluster, at),
            Request::Upgrade => self.install(cluster, node, self.operator.build()),
            Request::Downgrade if self.checks.held == Some(LOWEST_LEVEL) => {
                self.install(cluster, node, LOWEST_LEVEL);
            }
            Request::Promote if is_worker && !cluster.is_worker(at) => {
                self.promote(cluster, at, node)
            }
            Request::Grow => {
                let settings = format!("{{\"voters\":{}}}", self.operator.voters.get_or_insert(5));
                let edit = move |it: &Records| {
                    Ok(vec![it.put(Section::SETTINGS, SETTINGS, settings.clone())])
                };
                self.update(cluster, at, request, edit);
            }
            Request::Invite => self.invite(cluster, at, random),
            Request::Join => self.add_joiner(cluster, None),
            Request::Replace if has_spare_voter => self.replace(cluster, node, random),
            Request::AddUser => self.add_user(cluster, at),
            Request::RemoveUser => self.remove_user(cluster, at),
            Request::RenewUsers => self.renew_users(cluster, at),
            Request::Rotate | Request::AbandonRotation => self.rotate(cluster, at, request),
            Request::Backup => self.ask_for_backup(cluster, at),
            Request::ChangeDemand => self.change_demand(cluster, random.below(1_900)),
            Request::Move if self.has_settled_addresses(cluster) => self.move_host(cluster, node),
            Request::Renumber if self.has_settled_addresses(cluster) => self.renumber(cluster),
            _ => self.cause_fault(cluster, request, node, random),
        }
        Ok(())
    }

    /// The faults that concern only the management.
    fn cause_fault(
        &mut self,
        cluster: &mut Cluster,
        fault: Request,
        node: NodeId,
        random: &mut Random,
    ) {
        let until = cluster.now() + Duration::from_millis(random.between(1_000, 8_000));
        match fault {
            Request::HangDisk => self.host(node).disk_hangs_until = until,
            Request::BreakFile => self.host(node).has_broken_file ^= true,
            Request::PassDays => self.skipped_s += random.between(1, 100) * DAY_S,
            Request::SetClock => self.host(node).clock_error_s = random.below(2) * 400 * DAY_S,
            Request::LoseDisk if self.may_lose(cluster, node) => self.lose(cluster, node),
            _ => return,
        }
        cluster.count(fault.name());
    }

    /// Lets a new host take the place of a lost one. By mistake, the operator may name a node that is only cut off.
    fn replace(&mut self, cluster: &mut Cluster, node: NodeId, random: &mut Random) {
        if random.chance_ppm(500_000) {
            self.cause_fault(cluster, Request::LoseDisk, node, random);
        }
        let mut listed = self.newest(cluster).placement.addresses().into_keys();
        let lost = listed.find(|it| self.hosts[it].is_lost);
        self.add_joiner(cluster, lost.or(Some(node)));
    }

    /// Whether a host may be lost. That requires that all its data has other replicas, and that no other node
    /// is about to leave.
    fn may_lose(&self, cluster: &Cluster, node: NodeId) -> bool {
        let listed = self.newest(cluster).placement.addresses().into_keys();
        let leaving = [node].into();
        let staying = listed.filter(|it| *it != node && cluster.is_up(*it)).collect();
        let departure = Departure { leaving, down: [node].into(), staying };
        let is_safe = |voter| {
            cluster.is_up(voter)
                && self.services.check_removal(cluster, voter, &departure).is_none()
        };
        let is_idle = |host: &super::host::Host| {
            !host.is_lost && host.process.as_ref().is_none_or(|it| it.requests.is_empty())
        };
        self.hosts.values().all(is_idle) && cluster.member_ids().into_iter().any(is_safe)
    }

    pub(super) fn lose(&mut self, cluster: &mut Cluster, node: NodeId) {
        cluster.annotate(Some(node), || "is gone for good".into());
        cluster.switch_off(node);
        self.host(node).is_lost = true;
        self.host(node).is_restarting = false;
    }

    /// Makes a request, and counts it if it succeeds.
    pub(super) fn attempt<T: 'static, E: std::fmt::Debug + 'static>(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        request: Request,
        work: impl AsyncFnOnce(&Node) -> Result<T, E> + 'static,
        on_success: impl FnOnce(&mut Self, T) + 'static,
    ) {
        self.request(cluster, at, work, move |site, cluster, result| {
            let failure = result.as_ref().err();
            cluster.annotate(Some(at), || match failure {
                None => format!("{}: done", request.name()),
                Some(error) => format!("{}: {error:?}", request.name()),
            });
            if let Ok(answer) = result {
                cluster.count(request.name());
                on_success(site, answer);
            }
            Ok(())
        });
    }

    pub(super) fn operate(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        request: Request,
        operation: Operation,
    ) {
        self.attempt(cluster, at, request, async |node| node.operate(operation).await, |_, _| {});
    }

    pub(super) fn update(
        &mut self,
        cluster: &mut Cluster,
        at: NodeId,
        request: Request,
        plan: impl FnMut(&Records) -> Result<Vec<RecordEdit>, RecordError> + 'static,
    ) {
        self.attempt(cluster, at, request, async |node| node.update(plan).await, |_, ()| {});
    }

    fn hold(&mut self, cluster: &mut Cluster, at: NodeId) {
        let hold = async |node: &Node| node.operate(Operation::HoldLevel).await;
        self.attempt(cluster, at, Request::Hold, hold, |site, answer| {
            let held: Level = serde_json::from_value(answer).expect("the answer is a level");
            if !site.operator.has_finished {
                site.checks.held = Some(held.level);
            }
        });
    }

    pub(super) fn finish_upgrade(&mut self, cluster: &mut Cluster, at: NodeId) {
        self.operator.has_finished = true;
        self.checks.held = None;
        self.operate(cluster, at, Request::FinishUpgrade, Operation::FinishUpgrade);
    }

    /// Restarts a host with another build.
    pub(super) fn install(&mut self, cluster: &mut Cluster, node: NodeId, build: u32) {
        if self.hosts[&node].build() != build {
            cluster.count(
                if build > LOWEST_LEVEL { Request::Upgrade } else { Request::Downgrade }.name(),
            );
            cluster.annotate(Some(node), || format!("restarts with a build of level {build}"));
            cluster.crash(node, true);
            self.host(node).installed = build;
            cluster.restart(node);
        }
    }

    /// Requests a promotion in the way that etcd's API does.
    fn promote(&mut self, cluster: &mut Cluster, at: NodeId, candidate: NodeId) {
        let edit = Edit::Role(RoleChange::Begin(Promotion { candidate, replaces: None }));
        let change = Change { from: Some(cluster.roster(at).version), edit };
        let promote = async |node: &Node| node.change_members(change, Goal::Listed).await;
        self.attempt(cluster, at, Request::Promote, promote, |_, _| {});
    }

    /// Begins a rotation, or else abandons it or tries to finish it.
    pub(super) fn rotate(&mut self, cluster: &mut Cluster, at: NodeId, request: Request) {
        let is_rotating =
            Authority::read(cluster.records(at)).is_some_and(|it| it.former.is_some());
        let step = match request {
            Request::AbandonRotation => Rotation::Abandon,
            _ if is_rotating => Rotation::Retire,
            _ => Rotation::Begin(None),
        };
        self.attempt(cluster, at, request, async |node| node.rotate(step, false).await, |_, _| {});
    }

    pub(super) fn ask_for_backup(&mut self, cluster: &mut Cluster, at: NodeId) {
        let unix_s = self.unix_s(cluster);
        let schedule = ScheduleRequest {
            repository: "/backups".into(),
            every_s: DAY_S,
            at_s: None,
            keep: Keep { last: 1, daily: 0, weekly: 0 },
            limit_rate: None,
            password: None,
            s3: None,
        };
        self.update(cluster, at, Request::Backup, move |records| match Schedule::read(records) {
            Some(known) => Ok(vec![known.request(records, unix_s)]),
            None => Ok(schedule.edits(records, unix_s).expect("the schedule is valid")),
        });
    }

    fn change_demand(&mut self, cluster: &mut Cluster, bytes: u64) {
        cluster.count(Request::ChangeDemand.name());
        self.operator.demand_bytes = bytes;
    }

    /// Whether all nodes know where all members are, and none is about to join them.
    fn has_settled_addresses(&self, cluster: &Cluster) -> bool {
        let is_settled = |node: &NodeId| {
            self.hosts[node].is_announced && cluster.roster(*node) == *cluster.newest_roster()
        };
        self.operator.joins.is_idle() && self.ids().iter().all(is_settled)
    }

    /// Gives a node a new address, while it is off.
    fn move_host(&mut self, cluster: &mut Cluster, node: NodeId) {
        self.operator.moves += 1;
        cluster.count(Request::Move.name());
        cluster.annotate(Some(node), || "moves".into());
        cluster.crash(node, true);
        let name = format!("moved{}", self.operator.moves);
        let host = self.host(node);
        host.applicant.address = format!("{name}:7400");
        host.applicant.hosts = vec![name];
        host.is_announced = false;
        cluster.restart(node);
        self.block_links(cluster);
    }

    /// Gives all nodes new addresses, and tells each where the members are.
    fn renumber(&mut self, cluster: &mut Cluster) {
        cluster.count(Request::Renumber.name());
        self.ids().into_iter().for_each(|node| self.move_host(cluster, node));
        let members = cluster.newest_roster().members.iter();
        let moves = members
            .map(|(id, it)| (*id, (it.address.clone(), self.hosts[id].applicant.address.clone())));
        let moves = BTreeMap::from_iter(moves);
        self.hosts.values_mut().for_each(|host| host.moves.clone_from(&moves));
    }
}

pub(super) fn rolling_restart(timeout_s: u64) -> Operation {
    let request = RestartRequest { timeout_s, ..RestartRequest::default() };
    Operation::Restart(serde_json::json!(request).to_string())
}
