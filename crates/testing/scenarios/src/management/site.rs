//! Runs a `quorate_manager::Manager` on each host, beside the scenario's services.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{ClusterId, Incarnation, LOWEST_LEVEL, NodeId, Process as _, Random, Time};
use quorate_controller::{RunId, View};
use quorate_manager::enrolment::Claim;
use quorate_manager::inputs::{Config, Observation};
use quorate_manager::{ConnectionId, Done, Event, Manager, Node, Task, duties};
use quorate_roster::{Placement, Records, Registration};
use quorate_sim::{Cluster, ConnectionEvent, HostEvent, Mailbox};

use super::authority::{Authority, Certificate, SharedLookups};
use super::calm::Calm;
use super::checks::Checks;
use super::host::{Host, Process, applicant};
use super::operator::Operator;
use crate::simulation::{Checked, Workload};

const FIRST_DAY_S: u64 = 1_800_000_000;
pub(super) const CLUSTER: ClusterId = ClusterId(1);

/// A deferred callback.
pub(super) type Job = Box<dyn FnOnce(&mut Site, &mut Cluster) -> Checked>;

/// How a scenario sets its cluster up.
pub(crate) struct Setup {
    /// The number of hosts that belong to the cluster from the start. The others are off until they join.
    pub(crate) hosts: u64,
    /// Whether `init` has created the cluster.
    pub(crate) is_enrolled: bool,
    /// The time after which a dead voter is replaced.
    pub(crate) replacement_delay: Option<Duration>,
}

pub(crate) struct Site {
    pub(super) hosts: BTreeMap<NodeId, Host>,
    pub(crate) services: Vec<Box<dyn Workload>>,
    pub(super) operator: Operator,
    pub(super) checks: Checks,
    /// The recovery, once the faults have stopped.
    pub(super) calm: Option<Calm>,
    pub(super) random: Random,
    pub(super) lookups: SharedLookups,
    pub(super) is_enrolled: bool,
    /// The time that has passed without being simulated.
    pub(super) skipped_s: u64,
    /// A proposal or a write of a file begins up to this long after the manager has asked for it.
    pub(super) lag_max: Duration,
    /// The time of the timer or request that led to the current step. The step may be based on information as
    /// old as this.
    pub(super) since: Time,
    pub(super) round_at: Time,
    jobs: Mailbox<Job>,
    /// The callbacks of the tasks that have just finished.
    finished: Rc<RefCell<Vec<Job>>>,
    host_events: Mailbox<HostEvent>,
    connection_events: Mailbox<ConnectionEvent>,
    requests: u64,
}

/// The newest state that any host knows.
pub(super) struct Newest {
    level: u32,
    unix_s: u64,
    pub(super) placement: Placement,
    pub(super) records: Arc<Records>,
}

impl Newest {
    pub(super) fn view(&self) -> View<'_> {
        let Self { level, unix_s, ref placement, ref records } = *self;
        View { node: NodeId(0), cluster: CLUSTER, level, unix_s, placement, records }
    }
}

impl Site {
    /// Call it before the cluster runs.
    pub(crate) fn new(
        cluster: &mut Cluster,
        services: Vec<Box<dyn Workload>>,
        setup: &Setup,
        mut random: Random,
    ) -> Self {
        let mut hosts = BTreeMap::new();
        for node in cluster.ids() {
            if node.0 > setup.hosts {
                cluster.switch_off(node);
                continue;
            }
            let applicant = applicant(node.0, format!("h{}", node.0));
            let certificate =
                Certificate::of(&Authority::FIRST.issue(&applicant.hosts, FIRST_DAY_S));
            hosts.insert(
                node,
                Host::new(applicant, certificate, cluster.roster(node), LOWEST_LEVEL),
            );
        }
        Self {
            hosts,
            services,
            operator: Operator::default(),
            checks: Checks::default(),
            calm: None,
            lag_max: Duration::from_millis(if random.chance_ppm(500_000) { 400 } else { 5 }),
            random,
            lookups: SharedLookups(Rc::new(Cell::new(setup.replacement_delay))),
            is_enrolled: setup.is_enrolled,
            skipped_s: 0,
            since: Time::ZERO,
            round_at: Time::ZERO,
            jobs: Mailbox::default(),
            finished: Rc::default(),
            host_events: cluster.watch_hosts(),
            connection_events: cluster.manage_links(),
            requests: 0,
        }
    }

    /// The true time.
    pub(super) fn unix_s(&self, cluster: &Cluster) -> u64 {
        FIRST_DAY_S + self.skipped_s + cluster.now().as_nanos() / 1_000_000_000
    }

    pub(super) fn host(&mut self, node: NodeId) -> &mut Host {
        self.hosts.get_mut(&node).expect("the host exists")
    }

    pub(super) fn process(&mut self, node: NodeId) -> Option<&mut Process> {
        self.hosts.get_mut(&node)?.process.as_mut()
    }

    /// The hosts that are not lost.
    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.hosts.iter().filter(|(_, host)| !host.is_lost).map(|(id, _)| *id).collect()
    }

    pub(super) fn newest(&self, cluster: &Cluster) -> Newest {
        let tables = self.hosts.keys().map(|id| &cluster.placement(*id).table);
        let table = tables.chain([&self.checks.table]).max_by_key(|table| table.version);
        Newest {
            level: self.hosts.values().map(|host| host.level).max().unwrap_or(0),
            unix_s: self.unix_s(cluster),
            placement: Placement {
                roster: cluster.newest_roster().clone(),
                table: table.cloned().unwrap_or_default(),
            },
            records: self.checks.records.clone(),
        }
    }

    /// Handles all pending events for the managers.
    pub(super) fn take_mail(&mut self, cluster: &mut Cluster) -> Checked {
        loop {
            self.since = cluster.now();
            if let Some((node, event)) = self.host_events.pop() {
                match event {
                    HostEvent::Started => self.start_manager(cluster, node)?,
                    HostEvent::Stopped => {
                        _ = self.hosts.entry(node).and_modify(|it| it.process = None)
                    }
                    HostEvent::Learned => self.input(cluster, node, None)?,
                }
            } else if let Some((node, event)) = self.connection_events.pop() {
                self.take_connection_event(cluster, node, event)?;
            } else if let Some((_, job)) = self.jobs.pop() {
                job(self, cluster)?;
            } else {
                return Ok(());
            }
        }
    }

    fn start_manager(&mut self, cluster: &mut Cluster, node: NodeId) -> Checked {
        if !cluster.is_up(node) || !self.hosts.contains_key(&node) {
            return Ok(());
        }
        // Poll the services first, because the data that they publish depends on whether they have started.
        self.services.poll(cluster)?;
        let is_worker = cluster.is_worker(node);
        let host = self.host(node);
        host.is_restarting = false;
        if is_worker {
            host.records = Arc::new(host.records.shared());
        }
        cluster.set_records(node, host.records.clone());
        let host = &self.hosts[&node];
        let claim = Claim { address: host.applicant.address.clone(), names: None };
        let config = Config {
            node,
            cluster: CLUSTER,
            run: RunId(node.0 << 32 | cluster.generation(node)),
            is_worker,
            is_enrolled: self.is_enrolled,
            has_joined: node.0 > crate::roster::FOUNDERS,
            configured: host.configured.clone(),
            groups: BTreeMap::new(),
            build_level: host.installed,
            worker_level_min: LOWEST_LEVEL,
            level: host.level,
            holds_level: host.has_hold_file,
            skips: host.skips.clone(),
            unannounced: (!host.is_announced).then_some(claim),
        };
        let duties = duties(&config);
        let registration = Arc::new(self.registration(node, host.installed));
        let state = self.observe(cluster, node, registration.clone());
        let process = Process {
            run: config.run,
            started_at: cluster.now(),
            build: config.build_level,
            manager: Manager::new(
                cluster.clock(node),
                config,
                Box::new(self.lookups.clone()),
                state,
            ),
            registration,
            demand: (0, false),
            demand_changes: 0,
            wake_at: None,
            surveyed_at: None,
            connections: BTreeMap::new(),
            requests: BTreeMap::new(),
            lease_until: Time::ZERO,
            awaited_records: (!is_worker).then_some(self.checks.acknowledged_records),
        };
        self.host(node).process = Some(process);
        duties.into_iter().try_for_each(|duty| {
            let task = Task::new(async move |node| (duty.run)(node).await);
            self.input(cluster, node, Some(Event::Run(task)))
        })
    }

    pub(super) fn registration(&self, node: NodeId, build: u32) -> Registration {
        let mut registration = Registration {
            incarnation: Incarnation(node.0),
            address: self.hosts[&node].applicant.address.clone(),
            rack: format!("r{}", node.0 % 3),
            is_eligible: true,
            build: format!("level {build}"),
            ..Registration::default()
        };
        self.services.register(node, &mut registration);
        registration
    }

    /// The members whose messages reach a member. Each connects only to those in its own roster.
    pub(super) fn heard(cluster: &Cluster, node: NodeId) -> BTreeSet<NodeId> {
        let is_heard = |other: &NodeId| {
            let connects = !cluster.is_worker(*other)
                && cluster.placement(*other).roster.members.contains_key(&node);
            *other != node && connects && cluster.is_awake(*other) && !cluster.is_cut(*other, node)
        };
        let members = cluster.placement(node).roster.members.keys().copied();
        if cluster.is_worker(node) { BTreeSet::new() } else { members.filter(is_heard).collect() }
    }

    pub(super) fn observe(
        &self,
        cluster: &Cluster,
        node: NodeId,
        registration: Arc<Registration>,
    ) -> Observation {
        let placement = cluster.placement(node).clone();
        let heard = Self::heard(cluster, node);
        let linked = BTreeSet::from_iter(cluster.link_peers(node));
        let voters = placement.roster.voters();
        let agrees = |it: &&NodeId| **it == node || heard.contains(it) || linked.contains(it);
        let is_time_agreed = voters.iter().filter(agrees).count() > voters.len() / 2;
        let error_s = if is_time_agreed { 0 } else { self.hosts[&node].clock_error_s };
        Observation {
            placement,
            records: cluster.records(node).clone(),
            registration,
            stuck_at: None,
            demand_changes: self.hosts[&node].process.as_ref().map_or(0, |it| it.demand_changes),
            heard,
            linked,
            applicants: BTreeSet::new(),
            unix_s: self.unix_s(cluster) + error_s,
            is_time_agreed,
            is_stopping: false,
        }
    }

    /// Gives a node's manager an input, and carries out its effects.
    pub(super) fn input(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        event: Option<Event>,
    ) -> Checked {
        let run = RunId(node.0 << 32 | cluster.generation(node));
        let Some(process) = self.process(node).filter(|it| it.run == run) else { return Ok(()) };
        let registration = process.registration.clone();
        let state = self.observe(cluster, node, registration);
        self.check_observation(cluster, node, &state)?;
        let process = self.process(node).expect("it runs");
        let effects = process.manager.handle(cluster.clock(node), state, event);
        let wake_at = process.manager.deadline().map(|(at, _)| cluster.true_time(node, at));
        if let Some(at) = wake_at
            && process.wake_at.is_none_or(|planned| at < planned)
        {
            process.wake_at = Some(at);
            let wake = move |site: &mut Self, cluster: &mut Cluster| match site
                .process(node)
                .and_then(|it| it.wake_at.take_if(|planned| *planned == at))
            {
                Some(_) => site.input(cluster, node, None),
                None => Ok(()),
            };
            cluster.post(at, node, &self.jobs, Box::new(wake));
        }
        cluster.record_step(node.0 ^ (effects.len() as u64) << 8);
        effects.into_iter().try_for_each(|effect| self.perform(cluster, node, effect))?;
        self.finished.take().into_iter().try_for_each(|job| job(self, cluster))
    }

    /// Runs a job on a host after a delay. It waits for the end of a pause, and a crash cancels it.
    pub(super) fn later(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        delay: Duration,
        job: impl FnOnce(&mut Self, &mut Cluster) -> Checked + 'static,
    ) {
        let job = self.continuation(job);
        cluster.post(cluster.now() + delay, node, &self.jobs, job);
    }

    /// Like [`Self::later`], outside the hosts.
    pub(super) fn after(
        &mut self,
        cluster: &mut Cluster,
        delay: Duration,
        job: impl FnOnce(&mut Self, &mut Cluster) -> Checked + 'static,
    ) {
        cluster.post_to_client(cluster.now() + delay, &self.jobs, Box::new(job));
    }

    /// Returns the function with which the cluster starts a job, once the system group has answered.
    pub(super) fn on_answer<
        T: 'static,
        F: FnOnce(&mut Self, &mut Cluster, T) -> Checked + 'static,
    >(
        &self,
        node: NodeId,
        job: F,
    ) -> impl FnOnce(&mut Cluster, T) + use<T, F> {
        let jobs = self.jobs.clone();
        let since = self.since;
        move |cluster, answer| {
            let job = move |site: &mut Self, cluster: &mut Cluster| {
                site.since = since;
                job(site, cluster, answer)
            };
            cluster.post(cluster.now(), node, &jobs, Box::new(job));
        }
    }

    fn continuation(&self, job: impl FnOnce(&mut Self, &mut Cluster) -> Checked + 'static) -> Job {
        let since = self.since;
        Box::new(move |site, cluster| {
            site.since = since;
            job(site, cluster)
        })
    }

    /// Gives a manager the result of an effect after a delay.
    pub(super) fn finish<T: 'static>(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        delay: Duration,
        done: Done<T>,
        result: T,
    ) {
        self.later(cluster, node, delay, move |site, cluster| match done.is_wanted() {
            true => site.input(cluster, node, Some(Event::Finished(done.with(result)))),
            false => Ok(()),
        });
    }

    /// Runs a request on a node, and passes the result to a callback. The callback does not run if the node
    /// is down, or crashes first.
    pub(super) fn request<T: 'static>(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        work: impl AsyncFnOnce(&Node) -> T + 'static,
        then: impl FnOnce(&mut Self, &mut Cluster, T) -> Checked + 'static,
    ) {
        self.requests += 1;
        let id = self.requests;
        let finished = self.finished.clone();
        let task = Task::new(async move |manager| {
            let result = work(manager).await;
            finished.borrow_mut().push(Box::new(move |site: &mut Self, cluster: &mut Cluster| {
                if let Some(process) = site.process(node) {
                    process.requests.remove(&id);
                }
                then(site, cluster, result)
            }));
        });
        self.later(cluster, node, Duration::ZERO, move |site, cluster| {
            if let Some(process) = site.process(node) {
                process.requests.insert(id, cluster.now());
            }
            site.input(cluster, node, Some(Event::Run(task)))
        });
    }

    fn take_connection_event(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        event: ConnectionEvent,
    ) -> Checked {
        let Some(Process { connections, .. }) = self.process(node) else { return Ok(()) };
        let event = match event {
            ConnectionEvent::Accepted(link, peer) => {
                let id = ConnectionId::Accepted(link.0);
                connections.insert(link, id);
                Some(Event::Run(Task::new(async move |node| node.serve_link(id, peer).await)))
            }
            ConnectionEvent::Message(link, body) => {
                connections.get(&link).map(|id| Event::Received(*id, body))
            }
            ConnectionEvent::Closed(link) => connections.remove(&link).map(Event::Closed),
        };
        self.input(cluster, node, event)
    }

    /// Cuts the links over which a node has a wrong address, or a certificate is refused.
    pub(super) fn block_links(&mut self, cluster: &mut Cluster) {
        let unix_s = self.unix_s(cluster);
        for from in self.ids() {
            let host = &self.hosts[&from];
            let roster = &cluster.placement(from).roster;
            let is_blocked = |(to, other): &(&NodeId, &Host)| {
                let is_open = host.finds(roster, **to, other)
                    && host.certificate.accepts(&other.certificate, unix_s)
                    && other.certificate.accepts(&host.certificate, unix_s);
                **to != from && !is_open
            };
            let blocked =
                BTreeSet::from_iter(self.hosts.iter().filter(is_blocked).map(|(to, _)| *to));
            let before = std::mem::replace(&mut self.host(from).blocked, blocked.clone());
            before.difference(&blocked).for_each(|to| cluster.network().join(from, *to));
        }
        for (from, host) in &self.hosts {
            host.blocked.iter().for_each(|to| cluster.network().cut_one_way(*from, *to));
        }
    }
}
