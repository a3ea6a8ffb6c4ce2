//! The hosts of a cluster, their connections, and the requests that they have under way. Whatever is
//! decided here is decided by `quorate_controller`; `chores` and `leading` are the rest of its shell.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{ClusterId, GroupId, LOWEST_LEVEL, NodeId, Random, Time};
use quorate_controller::levels::Level;
use quorate_controller::{Impairment, Report, RosterReport, RunId, Step, Survey, View};
use quorate_roster::{Change, Convergence, Edit, Placement, Records};

use super::checks::Checks;
use super::host::{Certificate, Host, Trust, applicant};
use crate::Failure;
use crate::roster::FOUNDERS;
use crate::roster::cluster::Cluster;

const ROUND: Duration = Duration::from_millis(200);
/// A step takes effect up to this long after the survey that it is based on.
const DELAY_MS_MAX: u64 = 400;
/// How long a node waits to see its change applied.
const TIMEOUT: Duration = Duration::from_secs(10);
const FIRST_DAY_S: u64 = 1_800_000_000;

/// What a node does once it has seen its change of the records applied.
#[derive(Clone, Debug)]
pub(super) enum Then {
    Nothing,
    Propose(Change),
    /// Puts this credential into the folder of the host's administrator.
    WriteFolder(String),
    DeleteHoldFile,
    /// Tells the operator the level that is held.
    ReportHeld(u32),
    /// Gives the host with this key its id and its certificate.
    Welcome {
        key: u64,
        node: NodeId,
        certificate: Certificate,
    },
}

/// A step or a request that a node has under way. It ends with the node's run.
struct Task {
    node: NodeId,
    run: RunId,
    at: Time,
    state: State,
}

enum State {
    Decided(Step, Then),
    Proposed(Change, Then),
}

/// A view and reports that a node has gathered.
pub(super) struct Knowledge {
    pub(super) node: NodeId,
    level: u32,
    unix_s: u64,
    pub(super) placement: Placement,
    pub(super) records: Arc<Records>,
    pub(super) reports: BTreeMap<NodeId, Report>,
}

impl Knowledge {
    pub(super) fn view(&self) -> View<'_> {
        let Self { node, level, unix_s, ref placement, ref records, .. } = *self;
        View { node, cluster: ClusterId(1), level, unix_s, placement, records }
    }

    pub(super) fn survey(&self) -> Survey<'_> {
        Survey { view: self.view(), reports: &self.reports }
    }
}

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    pub(super) random: Random,
    /// The time after which a dead voter is replaced.
    pub(super) delay: Option<Duration>,
    /// The time that has passed without being simulated.
    pub(super) skipped_s: u64,
    pub(super) checks: Checks,
    /// What requests have led to, for the operator.
    pub(super) answers: Vec<Then>,
    tasks: Vec<Task>,
    round_at: Time,
    runs: u64,
}

impl Site {
    /// Three voters and some workers.
    pub(crate) fn new(
        mut cluster: Cluster,
        random: Random,
        delay: Option<Duration>,
        workers: u64,
    ) -> Self {
        for node in cluster.ids().into_iter().filter(|node| node.0 > FOUNDERS) {
            cluster.crash(node, true);
        }
        let mut site = Self {
            cluster,
            hosts: BTreeMap::new(),
            random,
            delay,
            skipped_s: 0,
            checks: Checks::default(),
            answers: Vec::new(),
            tasks: Vec::new(),
            round_at: Time::ZERO,
            runs: 0,
        };
        for node in (1..=FOUNDERS + workers).map(NodeId) {
            let applicant = applicant(node.0);
            let certificate = Trust::FIRST.issue(&applicant.address, site.unix_s());
            let host = Host::new(applicant, certificate, LOWEST_LEVEL);
            site.hosts
                .insert(node, Host { is_worker: node.0 > FOUNDERS, level: LOWEST_LEVEL, ..host });
            site.start(node);
        }
        site
    }

    pub(super) fn now(&self) -> Time {
        self.cluster.now()
    }

    /// The true time.
    pub(super) fn unix_s(&self) -> u64 {
        FIRST_DAY_S + self.skipped_s + self.now().as_nanos() / 1_000_000_000
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("the host exists")
    }

    /// The hosts that are not lost.
    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.hosts.iter().filter(|(_, host)| !host.is_lost).map(|(id, _)| *id).collect()
    }

    pub(crate) fn is_worker(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_none_or(|host| host.is_worker)
    }

    /// Whether a node runs and is not paused.
    pub(super) fn is_awake(&self, node: NodeId) -> bool {
        let runs = self.hosts.get(&node).is_some_and(|host| host.process.is_some());
        runs && (self.is_worker(node) || self.cluster.is_awake(node))
    }

    pub(crate) fn crash(&mut self, node: NodeId) {
        let Some(host) = self.hosts.get_mut(&node) else { return };
        host.process = None;
        if !host.is_worker {
            self.cluster.crash(node, false);
        }
    }

    /// Starts a node, unless it runs or is lost.
    pub(crate) fn start(&mut self, node: NodeId) {
        self.notice_crash(node);
        let Some(host) = self.hosts.get_mut(&node) else { return };
        if host.is_lost || host.process.is_some() {
            return;
        }
        if !host.is_worker {
            self.cluster.restart(node);
        }
        self.runs += 1;
        host.start(RunId(self.runs), self.cluster.generation(node));
        host.repairs_until = self.cluster.now() + Duration::from_millis(self.random.below(3_000));
    }

    /// Faults crash servers without telling the site.
    fn notice_crash(&mut self, node: NodeId) {
        let generation = self.cluster.generation(node);
        if let Some(host) = self.hosts.get_mut(&node).filter(|host| !host.is_worker) {
            host.process.take_if(|process| process.generation != generation);
        }
    }

    /// Whether one node's messages reach another.
    pub(super) fn hears(&self, node: NodeId, other: NodeId) -> bool {
        let is_cut = |from, to| self.cluster.is_cut(from, to);
        // A worker's link is one connection.
        let is_link = self.is_worker(node) || self.is_worker(other);
        let is_open = !(is_cut(other, node) || is_link && is_cut(node, other));
        node != other && self.is_awake(other) && is_open
    }

    /// The running nodes that a node can call.
    pub(super) fn reached(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let others = self.hosts.keys().copied();
        others.filter(move |other| self.hears(node, *other) && self.hears(*other, node))
    }

    pub(super) fn heard(&self, node: NodeId) -> BTreeSet<NodeId> {
        let listed = self.hosts[&node].placement.addresses().into_keys();
        listed.filter(|other| self.hears(node, *other)).collect()
    }

    /// What a node knows without asking others.
    pub(super) fn knowledge(&self, node: NodeId) -> Knowledge {
        let host = &self.hosts[&node];
        let voters = host.placement.roster.voters();
        let agreeing = voters.iter().filter(|it| **it == node || self.hears(node, **it)).count();
        let error_s = if agreeing > voters.len() / 2 { 0 } else { host.clock_error_s };
        Knowledge {
            node,
            level: host.level,
            unix_s: self.unix_s() + error_s,
            placement: host.placement.clone(),
            records: host.records.clone(),
            reports: BTreeMap::new(),
        }
    }

    pub(super) fn survey(&self, node: NodeId, asked: impl Fn(NodeId) -> bool) -> Knowledge {
        let answering = self.reached(node).filter(|it| asked(*it)).chain([node]);
        let reports = answering.filter_map(|it| Some((it, self.report(it)?))).collect();
        Knowledge { reports, ..self.knowledge(node) }
    }

    /// Surveys the nodes that a node lists.
    pub(super) fn survey_all(&self, node: NodeId) -> Knowledge {
        self.survey(node, |other| self.hosts[&node].placement.role(other).is_some())
    }

    fn report(&self, node: NodeId) -> Option<Report> {
        let host = &self.hosts[&node];
        let process = host.process.as_ref()?;
        let servers = &self.cluster;
        let impairment = match () {
            () if process.stops_at.is_some() => Some(Impairment::Stopping),
            () if self.now() < host.disk_hangs_until => Some(Impairment::DiskHangs),
            () => None,
        };
        Some(Report {
            run: process.run,
            build_level: process.build,
            holds_level: process.holds_level,
            roster: RosterReport {
                version: host.placement.roster.version,
                has_converged: self.cluster.has_converged(node),
                silent_ms: process.silences.durations_ms(servers.clock(node)),
            },
            records: host.records.version(),
            hears: self.heard(node),
            leaderships: self.groups_led(node).len() as u32,
            issuer: host.certificate.trust.issuer(),
            impairment,
            shortfall: (self.now() < host.repairs_until).then(|| "chunks lack replicas".into()),
            ..Report::default()
        })
    }

    pub(super) fn groups_led(&self, node: NodeId) -> Vec<GroupId> {
        let servers = &self.cluster;
        let leads = |group: &GroupId| servers.raft(*group, node).is_some_and(|it| it.is_leader());
        servers.group_ids().into_iter().filter(leads).collect()
    }

    /// The newest state that any host knows.
    pub(super) fn newest(&self) -> Knowledge {
        let hosts = || self.hosts.values();
        let records = hosts().filter(|it| !it.is_worker).map(|host| &host.records);
        let records = records.max_by_key(|it| it.version()).cloned().unwrap_or_default();
        let table = hosts().map(|host| &host.placement.table).max_by_key(|table| table.version);
        Knowledge {
            node: NodeId(0),
            level: hosts().map(|host| host.level).max().unwrap_or(0),
            unix_s: self.unix_s(),
            placement: Placement {
                roster: self.cluster.newest(),
                table: table.cloned().unwrap_or_default(),
            },
            records,
            reports: BTreeMap::new(),
        }
    }

    /// Lets a node carry out a step after a random delay.
    pub(super) fn schedule(&mut self, node: NodeId, step: Step, then: Then) {
        let Some(run) = self.hosts[&node].process.as_ref().map(|it| it.run) else { return };
        let at = self.now() + Duration::from_millis(self.random.below(DELAY_MS_MAX));
        self.tasks.push(Task { node, run, at, state: State::Decided(step, then) });
    }

    pub(super) fn propose(&mut self, node: NodeId, summary: &str, change: Change, then: Then) {
        let decision = quorate_controller::Decision { change, summary: summary.into() };
        self.schedule(node, Step::Propose(decision), then);
    }

    /// Whether a node has decided a step that it has not carried out yet.
    pub(super) fn is_busy(&self, node: NodeId) -> bool {
        self.tasks.iter().any(|it| it.node == node && matches!(it.state, State::Decided(..)))
    }

    pub(super) fn is_writing_folder(&self, node: NodeId) -> bool {
        let mut own = self.tasks.iter().filter(|task| task.node == node);
        own.any(|Task { state: State::Decided(_, then) | State::Proposed(_, then), .. }| {
            matches!(then, Then::WriteFolder(_))
        })
    }

    /// Lets all nodes act. Call it after each tick of the cluster.
    pub(crate) fn tick(&mut self) -> Result<(), Failure> {
        self.ids().into_iter().for_each(|node| self.read_replica(node));
        self.check_operations()?;
        self.run_tasks()?;
        if self.now() < self.round_at {
            return Ok(());
        }
        self.round_at = self.now() + ROUND;
        self.block_links();
        for node in self.ids() {
            self.restart_if_due(node);
            if self.is_awake(node) {
                self.run_local_tasks(node)?;
            }
        }
        self.check()
    }

    fn read_replica(&mut self, node: NodeId) {
        self.notice_crash(node);
        let Some(placement) = self.cluster.placement(node) else { return };
        let records = self.cluster.records(node);
        let host = self.host(node);
        host.placement = placement;
        let newer = |records: &Arc<Records>| {
            records.version() >= host.records.version() && !Arc::ptr_eq(records, &host.records)
        };
        if let Some(records) = records.filter(newer) {
            let stored = Level::stored(&records).expect("the controller has written it");
            host.level = host.level.max(stored.level.min(host.build()));
            host.records = records;
        }
    }

    fn run_tasks(&mut self) -> Result<(), Failure> {
        for task in std::mem::take(&mut self.tasks) {
            let Task { node, run, at, .. } = task;
            if self.hosts[&node].process.as_ref().is_none_or(|it| it.run != run) {
                continue;
            }
            match task.state {
                _ if !self.is_awake(node) && self.now() < at + TIMEOUT => self.tasks.push(task),
                State::Decided(..) if self.now() < at => self.tasks.push(task),
                State::Decided(Step::Restart { node: to, run }, _) => {
                    self.order_restart(node, to, run)?;
                }
                State::Decided(Step::Propose(decision), then) => {
                    self.cluster.annotate(Some(node), || format!("proposes: {}", decision.summary));
                    self.submit(node, decision.change.clone())?;
                    if !matches!(then, Then::Nothing) {
                        let state = State::Proposed(decision.change, then);
                        self.tasks.push(Task { node, run, at: self.now(), state });
                    }
                }
                State::Proposed(ref change, _)
                    if !is_applied(&self.hosts[&node].records, change) =>
                {
                    self.tasks.extend((self.now() < at + TIMEOUT).then_some(task));
                }
                State::Proposed(_, then) => self.finish(node, then)?,
            }
        }
        Ok(())
    }

    /// A node changes the roster only while the groups have taken up the last change.
    pub(super) fn submit(&mut self, node: NodeId, change: Change) -> Result<(), Failure> {
        let is_settled = self.cluster.convergence(node) > Some(Convergence::Unsettled);
        if is_settled || matches!(change.edit, Edit::Records(_) | Edit::Table(_)) {
            self.cluster.change(node, change)?;
        }
        Ok(())
    }

    fn finish(&mut self, node: NodeId, then: Then) -> Result<(), Failure> {
        let host = self.host(node);
        match then {
            Then::Nothing => {}
            Then::Propose(change) => self.submit(node, change)?,
            Then::WriteFolder(credential) => host.credential = Some(credential),
            Then::DeleteHoldFile => {
                host.has_hold_file = false;
                host.process.iter_mut().for_each(|process| process.holds_level = false);
            }
            answer @ (Then::ReportHeld(_) | Then::Welcome { .. }) => self.answers.push(answer),
        }
        Ok(())
    }

    /// Cuts the links over which a node has a wrong address, or a certificate is refused.
    fn block_links(&mut self) {
        let unix_s = self.unix_s();
        for from in self.ids() {
            let host = &self.hosts[&from];
            let is_blocked = |(to, other): &(&NodeId, &Host)| {
                let is_found = host.address_of(**to).is_none_or(|address| {
                    *address == other.applicant.address && *address == other.certificate.address
                });
                **to != from
                    && !(is_found
                        && host.certificate.accepts(&other.certificate, unix_s)
                        && other.certificate.accepts(&host.certificate, unix_s))
            };
            let blocked: BTreeSet<NodeId> =
                self.hosts.iter().filter(is_blocked).map(|(to, _)| *to).collect();
            let before = std::mem::replace(&mut self.host(from).blocked, blocked.clone());
            for to in before.difference(&blocked) {
                self.cluster.network().join(from, *to);
            }
        }
        for (from, host) in &self.hosts {
            for to in &host.blocked {
                self.cluster.network().cut_one_way(*from, *to);
            }
        }
    }
}

/// Whether the records have been written by a change, as far as their values tell.
fn is_applied(records: &Records, change: &Change) -> bool {
    let Edit::Records(edits) = &change.edit else { return false };
    edits.iter().all(|edit| {
        let record = records.get(edit.section, &edit.key);
        record.map(|it| &it.value) == edit.value.as_ref()
            && record.is_none_or(|it| it.version > edit.expected)
    })
}
