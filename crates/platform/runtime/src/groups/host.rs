//! The control thread's driver. It drives the groups (`quorate_node`) according to the rules of
//! `contracts::Process`. The groups share one log, a control connection per member and one timer queue
//! (RAFT-23).
//!
//! In each round, the loop drains the inbox, reads the clock, passes the inputs to the groups and
//! fires expired timers. It then writes to the log once, sends one packet to each member and
//! flushes each client's replies. The cost of a round depends on the amount of work, not on the
//! number of groups.
//!
//! For a group that has its own thread, a round only passes inputs on and executes outputs. It never
//! waits for that thread. The groups decode their own messages.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_contracts::{BUILD_LEVEL, DiskSpace, GroupId, NodeId, SnapshotInput, Time};
use quorate_node::{Event, Node};
use quorate_roster::Roster;
use quorate_storage::{Completion, Storage, StorageEvent};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::budget::Budgets;
use crate::catalog::Catalog;
use crate::disk::RealDisk;
use crate::groups::{Administered, Batch, Inbox, Incoming, Peers, Shared};
use crate::members::{MemberEvent, MemberEvents};
use crate::os::{cpu_ms, resident_bytes, unix_ms, wall_ms};
use crate::status::{
    BulkWaits, ClientPort, ClientsStatus, DiskState, GroupStatus, NodeStatus, SettingsStatus,
    sample_waits,
};
use crate::threads::bulk::waited_for_cores;
use crate::threads::event_loop::{EventLoop, LoadEstimate, LoopDriver, Mailbox, Next, WAKES_MAX};
use crate::threads::tasks::spawn_local;

const SECOND: Duration = Duration::from_secs(1);
/// How long the status waits for a group's thread. It then shows the group's last report.
const REPORT_TIMEOUT: Duration = Duration::from_millis(200);
/// The highest group id that the oldest supported build knows.
const LAST_COMMON_GROUP: GroupId = GroupId(7);

/// The queues that wake the control thread.
pub struct Inputs {
    /// Requests from the node's own tasks and threads.
    pub inbox: Inbox,
    /// Messages from members, and lost connections.
    pub events: MemberEvents,
    /// Finished disk operations.
    pub completions: Mailbox<Completion>,
    /// The outputs of the groups that have their own threads.
    pub batches: Mailbox<Box<Batch>>,
}

/// Runs a node's groups.
pub struct Host {
    id: NodeId,
    node: Node<dyn Administered>,
    shared: Shared,
    peers: Peers,
    inputs: Inputs,
    catalog: Catalog,
    budgets: Budgets,
    /// The ports on which the node serves clients.
    pub ports: BTreeMap<String, ClientPort>,
    /// Reads the load of each service's clients.
    pub usage: Box<dyn Fn() -> BTreeMap<String, ClientsStatus> + Send>,
    /// The settings that are in effect on this node.
    pub settings: watch::Sender<SettingsStatus>,
    now: Time,
    second_at: Time,
    load_estimate: LoadEstimate,
    /// The status requests that wait for the next round of reports from the groups' threads.
    status_requests: Vec<oneshot::Sender<NodeStatus>>,
    /// The deadline of the round of reports in progress, and the status requests that wait for it.
    reporting: Option<(Time, Vec<oneshot::Sender<NodeStatus>>)>,
    bulk_waits: Vec<BulkWaits>,
    cluster_level: u32,
    failure: Option<String>,
}

impl LoopDriver for Host {
    /// The error message of the disk that has failed.
    type End = String;

    fn deadline(&mut self) -> Instant {
        let storage = self.shared.storage.as_ref().and_then(Storage::deadline);
        let report = self.reporting.as_ref().map(|(until, _)| *until);
        let others = [self.node.deadline(), storage, report];
        self.shared.uptime.instant(others.into_iter().flatten().fold(self.second_at, Time::min))
    }

    fn is_busy(&mut self) -> bool {
        self.load_estimate.is_large()
    }

    fn round(&mut self) -> Next<String> {
        let Inputs { inbox, events, completions, batches } = &self.inputs;
        let arrived = inbox.take();
        let received = events.take();
        let completed = completions.take();
        let batches = batches.take();
        self.now = self.shared.uptime.read();
        let replies = batches.into_iter().map(|batch| self.execute(*batch)).sum();
        self.load_estimate.count(replies);
        if self.second_at <= self.now {
            self.second();
        }
        if let Shared { storage: Some(storage), storage_events, .. } = &mut self.shared {
            completed
                .into_iter()
                .for_each(|completion| storage.complete(completion, storage_events));
        }
        self.deliver_storage_events();
        for event in received {
            self.receive(event);
        }
        self.pass_on_time_step();
        for incoming in arrived {
            self.take(incoming);
        }
        self.follow();
        if self.node.is_announcing(self.now)
            && let Some(change) = self.node.announce(self.now, LAST_COMMON_GROUP, &mut self.shared)
        {
            self.peers.ask_for(change);
        }
        self.wake_due();
        self.pass_on_time_step();
        if let Some(storage) = &mut self.shared.storage {
            storage.flush(self.now, &mut self.shared.storage_events);
        }
        self.deliver_storage_events();
        self.answer_status();
        self.node.flush();
        self.shared.members.flush();
        self.failure.take().map_or(Next::Wait, Next::End)
    }
}

impl Host {
    /// Takes over the node's groups. An event loop must then run the host.
    pub fn new(
        id: NodeId,
        catalog: Catalog,
        budgets: Budgets,
        node: Node<dyn Administered>,
        shared: Shared,
        peers: Peers,
        inputs: Inputs,
    ) -> Self {
        Self {
            id,
            node,
            shared,
            peers,
            inputs,
            catalog,
            budgets,
            now: Time::ZERO,
            second_at: Time::ZERO,
            load_estimate: LoadEstimate::default(),
            status_requests: Vec::new(),
            reporting: None,
            ports: BTreeMap::new(),
            usage: Box::new(BTreeMap::new),
            settings: watch::Sender::default(),
            bulk_waits: Vec::new(),
            cluster_level: 0,
            failure: None,
        }
    }

    /// Runs the event loop until `halted` completes or the disk fails, and returns the failure.
    ///
    /// The loop is a task of its own, because waking the runtime's main future would cost two system
    /// calls per packet.
    pub fn spawn(
        mut self,
        mut event_loop: EventLoop,
        halted: oneshot::Receiver<()>,
    ) -> JoinHandle<(Self, Option<<Self as LoopDriver>::End>)> {
        spawn_local(async move {
            let failure = tokio::select! {
                reason = event_loop.run(&mut self) => Some(reason),
                _ = halted => None,
            };
            (self, failure)
        })
    }

    /// Transfers leadership and answers pending requests before a shutdown. Returns early if the
    /// disk fails. The caller must set a time limit.
    pub async fn shut_down(&mut self, event_loop: &mut EventLoop) {
        // First process the requests that have already arrived.
        event_loop.wake();
        let mut failure = event_loop.run_once(self).await;
        for event in [|| Event::HandOver, || Event::Drain] {
            self.step_all(event);
            event_loop.wake();
            while self.node.groups().any(|group| group.is_busy()) && failure.is_none() {
                failure = event_loop.run_once(self).await;
            }
        }
    }

    fn receive(&mut self, event: MemberEvent) {
        match event {
            // Drop messages on a group's connection once the control connection is lost. A late entry would
            // make a dead leader seem alive, and delay the election.
            MemberEvent::Message { inbound, .. }
                if inbound.is_of_group && !self.shared.known.hears(inbound.member()) => {}
            MemberEvent::Message { inbound, group, body } => {
                let read =
                    self.node.receive(self.now, inbound.member(), group, &body, &mut self.shared);
                if let Err(reason) = read {
                    inbound.refuse(reason);
                }
            }
            MemberEvent::Arriving { .. } => {}
            MemberEvent::Lost(member) => {
                tracing::info!(%member, "lost the connection to a member");
                self.step_all(|| Event::MemberLost(member));
            }
            MemberEvent::Suspected(member) => self.step_all(|| Event::MemberLost(member)),
        }
    }

    fn take(&mut self, incoming: Incoming) {
        match incoming {
            Incoming::Requests(group) => self.step(group, Event::Requests),
            Incoming::Command(group, command) => {
                if let Some(group) = self.node.group_mut(group) {
                    group.run_command(self.now, command, &mut self.shared);
                }
            }
            Incoming::Roster(roster) => self.take_roster(roster),
            Incoming::Table(table) => self.peers.take_table(table),
            Incoming::AddedGroups(added) => self.node.begin(self.now, &added, &mut self.shared),
            Incoming::Confirmed(roster) => {
                self.take_roster(roster.clone());
                self.node.take_step(self.now, &roster, &mut self.shared);
            }
            Incoming::Progress(answer) => self.peers.wait(answer),
            Incoming::GroupProgress(answer) => _ = answer.send(self.node.progress()),
            Incoming::Level(level) => self.cluster_level = level,
            Incoming::CompareDigests(every) => self.step_named(|| Event::CompareDigests(every)),
            Incoming::Skip(group, skips) => self.step(group, Event::Skip(skips)),
            Incoming::Status(answer) => self.status_requests.push(answer),
        }
    }

    /// Executes the outputs of a group that runs on another thread. Returns the number of replies that it
    /// sent to clients.
    fn execute(&mut self, batch: Batch) -> usize {
        let Batch { group, replies, .. } = batch;
        let feedback = batch.execute(&mut self.shared);
        if let Some(group) = self.node.group_mut(group) {
            group.handle_feedback(feedback, &self.shared);
        }
        replies
    }

    /// The groups other than the idle ones of a benchmark.
    fn named_groups(&self) -> Vec<GroupId> {
        let ids = self.node.groups().map(|group| group.id());
        ids.filter(|id| id.0 < super::idle::FIRST_GROUP).collect()
    }

    fn step_named(&mut self, event: impl Fn() -> Event) {
        self.named_groups().into_iter().for_each(|id| self.step(id, event()));
    }

    /// Answers the pending status requests once all threads have reported, or at the timeout. A request that
    /// arrives during a round of reports waits for the next round, so that it sees everything that preceded
    /// it.
    fn answer_status(&mut self) {
        while self.reporting.is_some() || !self.status_requests.is_empty() {
            let Some((until, _)) = self.reporting else {
                for id in self.named_groups() {
                    self.node.group_mut(id).into_iter().for_each(|group| group.begin_report());
                }
                self.reporting =
                    Some((self.now + REPORT_TIMEOUT, std::mem::take(&mut self.status_requests)));
                continue;
            };
            if self.now < until && self.node.groups().any(|group| group.is_reporting()) {
                return;
            }
            for answer in self.reporting.take().into_iter().flat_map(|(_, answers)| answers) {
                _ = answer.send(self.status());
            }
        }
    }

    fn take_roster(&mut self, roster: Roster) {
        let taken = self.node.take_roster(self.now, roster);
        self.peers.take(taken, self.node.tracker(), &self.shared.members);
    }

    /// Advances any membership change that is under way, and reports the groups' progress.
    fn follow(&mut self) {
        if !self.node.tracker().is_due(self.now) && !self.peers.is_busy() {
            return;
        }
        if self.node.follow(self.now, &mut self.shared) {
            self.peers.confirm();
        }
        self.peers.answer(self.node.tracker(), &self.shared.members);
    }

    fn step(&mut self, group: GroupId, event: Event) {
        self.node.step(self.now, group, event, &mut self.shared);
    }

    fn step_all(&mut self, event: impl Fn() -> Event) {
        self.node.step_all(self.now, event, &mut self.shared);
    }

    /// Wakes groups until no expired deadlines remain. This also runs any work that was deferred to
    /// the end of the batch.
    fn wake_due(&mut self) {
        for _ in 0..WAKES_MAX {
            if !self.node.wake_due(self.now, &mut self.shared) {
                break;
            }
        }
    }

    /// Delivers storage events to the groups. This runs in a loop, because handling an event may
    /// produce further events.
    fn deliver_storage_events(&mut self) {
        while !self.shared.storage_events.is_empty() {
            for event in std::mem::take(&mut self.shared.storage_events) {
                match &event {
                    StorageEvent::Snapshot {
                        group,
                        result: SnapshotInput::Cancelled { reason },
                    } => {
                        tracing::warn!(%group, %reason, "snapshot abandoned")
                    }
                    StorageEvent::DiskSpace { room, lack } => {
                        log_disk_space(*room, lack.as_deref())
                    }
                    StorageEvent::Failed { reason } => self.failure = Some(reason.clone()),
                    _ => {}
                }
                self.node.route_storage_event(self.now, event, &mut self.shared);
            }
        }
    }

    fn second(&mut self) {
        self.second_at = self.now + SECOND;
        self.announce_time();
        let sums = [
            ("disk", quorate_bulk::waited_at_gates()),
            ("cores", waited_for_cores()),
            ("network", self.shared.members.held_back()),
        ];
        sample_waits(&mut self.bulk_waits, sums);
        self.peers.second(self.node.tracker(), &self.shared.members);
        let is_led = self.node.group(GroupId::SYSTEM).is_some_and(|it| it.is_led());
        self.peers.admit_newcomers(is_led, &self.shared.members);
    }

    fn pass_on_time_step(&mut self) {
        if std::mem::take(&mut self.shared.has_time_stepped) {
            self.announce_time();
        }
    }

    fn announce_time(&mut self) {
        // The groups extrapolate Unix time from `now`, so both clocks must be read at the same moment.
        self.now = self.shared.uptime.read();
        let unix_ms = unix_ms().cast_signed();
        let uptime = self.now.since(Time::ZERO);
        self.step_all(|| Event::Second { unix_ms, uptime });
    }

    fn status(&self) -> NodeStatus {
        let mut status = NodeStatus {
            id: self.id,
            pid: std::process::id(),
            cluster: format!("{:x}", self.shared.members.cluster().0),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            build_level: BUILD_LEVEL,
            cluster_level: self.cluster_level,
            ports: self.ports.clone(),
            settings: self.settings.borrow().clone(),
            rejections: self.shared.members.rejections(),
            unix_ms: wall_ms(),
            uptime_ms: self.now.since(Time::ZERO).as_millis() as u64,
            roster_version: self.node.tracker().roster().version.0,
            cpu_ms: cpu_ms(),
            resident_bytes: resident_bytes(),
            member_packets_sent: self.shared.members.packets_sent(),
            member_traffic: self.shared.members.traffic(),
            bulk_waits: self.bulk_waits.clone(),
            usage: (self.usage)(),
            services: self.catalog.empty_status(),
            ..NodeStatus::default()
        };
        self.shared.storage.iter().for_each(|storage| report_log(storage, &mut status));
        self.peers.report(&mut status);
        self.node.groups().for_each(|group| group.report(&mut status));
        status.budgets = self.budgets.status();
        status.capacities = self.budgets.capacities();
        status.writes = self.catalog.writes(&status.services, status.is_worker());
        for writes in &mut status.writes {
            let group = status.groups.iter().find(|group| group.service == writes.service);
            writes.refused = group.and_then(GroupStatus::trouble).or(writes.refused.take());
        }
        status
    }
}

fn report_log(storage: &Storage<RealDisk>, status: &mut NodeStatus) {
    let counters = storage.counters();
    let gauge = storage.disk().gauge();
    let space = storage.space();
    let segments = gauge.files(".log");
    let snapshots = gauge.files(".snap");
    let syncs = gauge.syncs();
    status.syncs_us = syncs.counts().collect();
    status.syncs_sum_us = syncs.sum_us();
    status.segments = segments.count;
    status.segment_bytes = segments.bytes;
    status.snapshots = snapshots.count;
    status.snapshot_bytes = snapshots.bytes;
    status.fdatasyncs = counters.syncs;
    status.log_busy_ms = gauge.busy_for().as_millis() as u64;
    status.log_entries = counters.entries;
    status.log_bytes = counters.bytes;
    status.room = DiskState::from(space.room);
    status.disk_free_bytes = space.free_bytes;
    status.log_room_bytes = space.log_bytes;
}

/// Logs a change in the available disk space. Low space is logged as a warning at first, and as an
/// error once writes are refused.
fn log_disk_space(room: DiskSpace, lack: Option<&str>) {
    let Some(lack) = lack else {
        return tracing::info!("there is room for the log again: writes continue");
    };
    match room {
        DiskSpace::Enough => {
            tracing::warn!(%lack, "the disk is full: free some space, or writes will soon be refused");
        }
        DiskSpace::Little => {
            tracing::error!(%lack, "the disk is full: writes are refused, reads continue; free some space");
        }
        DiskSpace::Reserve => {
            tracing::error!(%lack, "the disk is full: this node takes no new entries, but votes and answers reads; free some space");
        }
    }
}
