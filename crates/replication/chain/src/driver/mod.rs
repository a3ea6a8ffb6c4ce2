//! Runs a replica on its log. The Redis process and the simulator both run this code, and each provides a
//! [`ChainEnvironment`]: the disk, the connections and the clients.
//!
//! The caller must read the clock for a round after that round's client requests have arrived, and
//! the clock must keep running while the machine is suspended. Then, if a round finds the lease
//! valid, the lease was valid at some point during each read that the round serves.

mod durability;
mod early;
mod environment;
mod moving;
mod repeats;

use std::io;
use std::time::Duration;

use quorate_contracts::{
    ChainService, GroupId, Input, LogIndex, Memory, NodeId, Process, Record, Service,
    SnapshotInput, SnapshotOutput, Time, When, WriteMark,
};
use quorate_node::{GatedProcess, OutputSink};
use quorate_raft::digests::Alarm;
use quorate_storage::{StorageEvent, StorageOptions, finished_name};
use quorate_views::{LeaseTerms, ViewServerRequest, ViewUpdate};

use crate::leased_replica::{LeasedReplica, LeasedReply, LeasedRequest};
use crate::{ChainRequest, Config, Message, Reason, Recovery, Replica};
pub use durability::Durability;
use durability::LogStore;
use early::EarlyMessages;
pub use environment::{ChainEnvironment, LogDirectory, Notice};
use repeats::NoticeLimiter;

/// How often the driver passes the wall-clock time to the replica and publishes its status.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// If two rounds begin further apart than this, the replica was busy or did not run.
const ROUND_GAP_MAX: Duration = Duration::from_millis(350);
/// How long a graceful shutdown waits for pending requests and for the replica's removal.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The retry interval for the proposal to leave the chain.
const LEAVE_AGAIN: Duration = Duration::from_millis(50);
/// The maximum number of wake-ups in one round. The limit prevents timers from starving the
/// sockets.
const WAKES_MAX: usize = 4;

/// The settings of a [`ChainDriver`].
#[derive(Clone, Copy, Debug)]
pub struct DriverConfig {
    /// The name of the chain's view.
    pub name: &'static str,
    /// The chain's id in its log and snapshots.
    pub group: GroupId,
    /// The replica's settings. The driver takes the incarnation from the directory.
    pub replica: Config,
    /// When a write counts as durable.
    pub durability: Durability,
    /// The layout of the log.
    pub storage: StorageOptions,
    /// The terms of the node's lease.
    pub terms: LeaseTerms,
}

/// The reason why a replica has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// The graceful shutdown is complete.
    Stopped,
    /// The replica has writes that the chain has lost, or its state has diverged from the majority's. Call
    /// [`ChainDriver::start_over`].
    Ahead,
    /// The replica is placed on another node and has left the chain. Delete its files.
    Retired,
}

/// A replica, its log and its lease.
pub struct ChainDriver<E: ChainEnvironment> {
    config: DriverConfig,
    process: GatedProcess<LeasedReplica<E::Service>>,
    sink: Sink<E>,
    now: Time,
    report_at: Time,
    /// The alarm that was last announced.
    alarm: Alarm,
    /// Pending backups, each with the log index that its snapshot must cover.
    backups: Vec<(LogIndex, E::Backup)>,
    stopping: Option<Stopping>,
    moving: Option<Stopping>,
    early: EarlyMessages<<E::Service as Service>::Message>,
}

/// A graceful shutdown, or a graceful move to another node.
#[derive(Clone, Copy)]
struct Stopping {
    deadline: Time,
    /// The time of the next attempt to leave the chain.
    leave_at: Time,
}

/// The destinations of the replica's outputs.
struct Sink<E: ChainEnvironment> {
    log: LogStore<E::Disk>,
    env: E,
    repeats: NoticeLimiter,
}

impl<E: ChainEnvironment> ChainDriver<E> {
    /// Recovers a replica from its directory.
    pub fn start(config: DriverConfig, mut env: E) -> io::Result<Self> {
        let (log, incarnation, recovered) = LogStore::open(&config, &mut env)?;
        let mut settings = Config { incarnation, ..config.replica };
        if config.durability == Durability::Memory {
            settings.snapshot_log_bytes = usize::MAX;
            settings.stores_log = false;
        }
        let durable = recovered.mark;
        let (service, nonce) = env.start_service()?;
        let mut replica = Replica::new(settings, recovered, Default::default(), service);
        replica.has_torn_tail = log.has_torn_tail();
        let leased = LeasedReplica::new(config.name, replica, config.terms, nonce);
        Ok(Self {
            config,
            process: GatedProcess::new(leased, durable),
            sink: Sink { log, env, repeats: NoticeLimiter::default() },
            now: Time::ZERO,
            report_at: Time::ZERO,
            alarm: Alarm::Off,
            backups: Vec::new(),
            stopping: None,
            moving: None,
            early: EarlyMessages::default(),
        })
    }

    /// Moves the replica's files aside, and starts an empty replica in its place.
    pub fn start_over(self) -> io::Result<Self> {
        let reason = match self.replica().has_diverged() {
            true => "a majority of the replicas has another state",
            false => "it has writes that the chain lost when all its replicas stopped",
        };
        let assignment = self.replica().assignment.clone();
        let Self { config, process, moving, sink: Sink { log, mut env, .. }, .. } = self;
        // Close the files before they move, and free the old state before the new one is built.
        drop((process, log));
        env.quarantine(reason)?;
        let mut driver = Self { moving, ..Self::start(config, env)? };
        driver.assign(Time::ZERO, assignment);
        Ok(driver)
    }

    /// The replica.
    pub fn replica(&self) -> &Replica<E::Service> {
        self.process.process().replica()
    }

    /// Returns the state machine and the environment, for maintenance that changes no replicated state.
    pub fn upkeep(&mut self) -> (&mut <E::Service as Service>::Machine, &mut E) {
        (self.process.process_mut().replica_mut().machine_mut(), &mut self.sink.env)
    }

    /// Tells the replica how much memory its process uses, and may use.
    pub fn set_memory(&mut self, memory: Memory) {
        self.process.process_mut().replica_mut().set_memory(memory);
    }

    /// Makes the next round report to the environment.
    pub fn report_soon(&mut self) {
        self.report_at = Time::ZERO;
    }

    /// The environment.
    pub fn env(&self) -> &E {
        &self.sink.env
    }

    /// Mutable access to the environment.
    pub fn env_mut(&mut self) -> &mut E {
        &mut self.sink.env
    }

    /// When to run the next round, even if no input arrives.
    pub fn deadline(&self) -> Time {
        let own = self.process.process().deadline().map(|(at, _)| at);
        own.into_iter().chain(self.sink.log.deadline()).fold(self.report_at, Time::min)
    }

    /// Adopts an update from the configuration service. A round must follow.
    pub fn update(&mut self, now: Time, update: ViewUpdate) {
        self.set_time(now);
        let known = self.replica().view().epoch;
        self.step(Input::Requested(LeasedRequest::Update(update)));
        if self.replica().view().epoch != known {
            self.sink.env.notice(Notice::ViewChanged(self.replica().view()));
            self.report_at = Time::ZERO;
            for (from, message) in self.early.take(self.replica().view().epoch) {
                self.step(Input::Received { from, message });
            }
        }
    }

    /// Passes the wall-clock time to the replica at once. Call this after the clock has been corrected.
    pub fn read_wall_clock(&mut self, now: Time) {
        self.set_time(now);
        self.step(Input::WallClock { unix_ms: self.sink.env.unix_ms(self.now) });
    }

    /// Proposes to remove a member from the chain. A round must follow.
    pub fn remove(&mut self, now: Time, node: NodeId) {
        self.set_time(now);
        self.step(Input::Requested(LeasedRequest::Remove(node, Reason::Requested(node))));
    }

    /// Postpones the timeouts that a member's slow command would cause. A round must follow.
    pub fn member_is_busy(&mut self, now: Time, member: NodeId) {
        self.set_time(now);
        self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::Busy(member))));
    }

    /// See [`ChainRequest::Arriving`]. A round must follow.
    pub fn message_is_arriving(&mut self, now: Time, sender: NodeId, bytes_per_second: u64) {
        self.set_time(now);
        let request = ChainRequest::Arriving { sender, bytes_per_second };
        self.step(Input::Requested(LeasedRequest::Replica(request)));
    }

    /// See [`ChainRequest::ReportIntact`].
    pub fn report_intact(&mut self) {
        self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::ReportIntact)));
    }

    /// See [`ChainRequest::Recover`]. A round must follow.
    pub fn recover(&mut self, now: Time, recovery: Recovery) {
        self.set_time(now);
        self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::Recover(recovery))));
    }

    /// See [`Config::set_writes_min`]. The next round reports to the environment.
    pub fn set_writes_min(&mut self, count: usize) {
        self.config.replica.set_writes_min(count);
        self.report_soon();
        self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::WritesMin(count))));
    }

    /// Requests a snapshot file with all entries applied so far. `backup` is passed to
    /// [`ChainEnvironment::finish_backup`], or dropped if the snapshot is abandoned. A round must
    /// follow.
    pub fn back_up(&mut self, now: Time, backup: E::Backup) {
        self.set_time(now);
        let through = self.replica().status().applied.index;
        self.backups.push((through, backup));
        self.finish_backups();
        if !self.backups.is_empty() {
            self.step(Input::CompactionRequest { through, is_urgent: false });
        }
    }

    /// Begins a graceful shutdown. The replica answers pending requests, leaves the chain if enough
    /// replicas remain, and writes out its log. A round must follow.
    pub fn stop(&mut self, now: Time) {
        self.stopping = Some(Stopping { deadline: now + STOP_TIMEOUT, leave_at: now });
    }

    /// Handles finished disk operations, `messages`, client requests and timers, in that order, and
    /// sends the results. After an error, the driver must be dropped.
    pub fn round(
        &mut self,
        now: Time,
        messages: impl IntoIterator<Item = (NodeId, Message<<E::Service as Service>::Message>)>,
    ) -> io::Result<Option<End>> {
        self.set_time(now);
        if self.report_at <= now {
            self.report();
        }
        self.poll_log()?;
        for (from, message) in messages {
            self.early.keep(self.replica().view().epoch, from, &message);
            self.step(Input::Received { from, message });
        }
        for request in self.sink.env.take_requests() {
            self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::Client(request))));
        }
        self.leave();
        self.move_out();
        for _ in 0..WAKES_MAX {
            if self.process.process().deadline().is_none_or(|(at, _)| at > now) {
                break;
            }
            self.step(Input::Wake);
        }
        self.poll_log()?;
        self.sink.env.flush_messages();
        self.sink.env.flush_replies();
        self.announce_alarm();
        Ok(self.end())
    }

    fn announce_alarm(&mut self) {
        let findings = self.process.process().replica().findings();
        if std::mem::replace(&mut self.alarm, findings.alarm()) != findings.alarm() {
            self.sink.env.notice(Notice::AlarmChanged(findings));
        }
    }

    /// Advances the time. After a long gap between rounds, this replica was itself stalled, so it restarts
    /// its timeouts instead of blaming other members or its disk.
    fn set_time(&mut self, now: Time) {
        if now.since(std::mem::replace(&mut self.now, now)) > ROUND_GAP_MAX {
            self.member_is_busy(now, self.config.replica.node);
        }
    }

    fn step(&mut self, input: Input<LeasedReplica<E::Service>>) {
        self.flush_before_applying();
        self.process.step(self.now, input, &mut self.sink);
    }

    /// Sends the queued messages before entries are applied, so that the neighbours can work in parallel.
    fn flush_before_applying(&mut self) {
        if self.replica().has_entries_to_apply() {
            self.sink.env.flush_messages();
        }
    }

    fn report(&mut self) {
        self.report_at = self.now + REPORT_EVERY;
        self.step(Input::WallClock { unix_ms: self.sink.env.unix_ms(self.now) });
        self.sink.env.report(self.now, self.replica());
    }

    fn poll_log(&mut self) -> io::Result<()> {
        loop {
            let events = self.sink.log.poll(self.now, self.sink.env.take_completions());
            if events.is_empty() {
                return Ok(());
            }
            events.into_iter().try_for_each(|event| self.handle_storage_event(event))?;
        }
    }

    fn handle_storage_event(&mut self, event: StorageEvent) -> io::Result<()> {
        match event {
            StorageEvent::Persisted { mark, .. } => {
                self.flush_before_applying();
                self.process.persisted(self.now, mark, &mut self.sink);
            }
            StorageEvent::Snapshot { result, .. } => {
                if let SnapshotInput::Cancelled { reason } = &result {
                    if self.sink.repeats.admits_abandoned_snapshot(self.now) {
                        self.sink.env.notice(Notice::SnapshotAbandoned(reason));
                    }
                    self.backups.clear();
                }
                self.step(Input::Snapshot(result));
                self.finish_backups();
            }
            StorageEvent::DiskSpace { room, lack } => {
                if let Some(lack) = lack
                    && self.sink.repeats.admits_full_disk(self.now)
                {
                    self.sink.env.notice(Notice::DiskFull(&lack));
                }
                self.step(Input::DiskSpace(room));
            }
            StorageEvent::Failed { reason } => return Err(io::Error::other(reason)),
            StorageEvent::Read { from, entries, .. } => self.step(Input::Read { from, entries }),
            // The replica does not share its log, so it alone decides when to compact it.
            StorageEvent::CompactionRequest { .. } => {}
        }
        Ok(())
    }

    fn finish_backups(&mut self) {
        let Some(newest) = self.replica().status().snapshot else { return };
        for (_, backup) in self.backups.extract_if(.., |(through, _)| *through <= newest.index) {
            self.sink.env.finish_backup(backup, &finished_name(self.config.group, newest));
        }
    }

    /// Whether this replica can leave the chain. Leaving saves the other replicas from waiting for
    /// its lease to expire. At least two replicas must remain, so that restarting the chain does
    /// not depend on a single disk.
    fn can_leave(&self) -> bool {
        self.replica().status().serving && self.replica().view().serving().count() > 2
    }

    fn leave(&mut self) {
        let Some(stopping) = self.stopping else { return };
        self.sink.log.write_now();
        if stopping.leave_at <= self.now
            && self.can_leave()
            && !E::is_busy(self.replica().service())
        {
            self.stopping = Some(Stopping { leave_at: self.now + LEAVE_AGAIN, ..stopping });
            let node = self.config.replica.node;
            self.step(Input::Requested(LeasedRequest::Remove(node, Reason::Stops)));
        }
    }

    /// Returns why the replica has ended, if it has. A replica that is stopping does not start over, because
    /// the new replica would keep running.
    fn end(&self) -> Option<End> {
        let Some(Stopping { deadline, .. }) = self.stopping else {
            let is_useless = self.replica().status().ahead || self.replica().has_diverged();
            if self.replica().has_retired(self.now) {
                return Some(End::Retired);
            }
            return is_useless.then_some(End::Ahead);
        };
        let has_left = !self.can_leave() && self.replica().view().is_settled();
        let is_done = (has_left && !E::is_busy(self.replica().service())) || deadline <= self.now;
        (is_done && self.sink.log.is_written()).then_some(End::Stopped)
    }
}

impl<S: ChainService, E: ChainEnvironment<Service = S>> OutputSink<LeasedReplica<S>> for Sink<E> {
    fn persist(&mut self, _: &LeasedReplica<S>, mark: WriteMark, record: Record) {
        self.log.persist(mark, record, E::must_sync);
    }

    fn send(&mut self, _: When, to: NodeId, message: Message<S::Message>) {
        self.env.send(to, message);
    }

    fn reply(&mut self, _: When, reply: LeasedReply<S::Reply>) {
        match reply {
            LeasedReply::Client(reply) => self.env.reply(reply),
            LeasedReply::Views(request) => self.env.ask_views(request),
            LeasedReply::Change(change, reason) => {
                if self.repeats.admits_proposal(change.from, reason) {
                    self.env.notice(Notice::ViewProposed(reason));
                }
                self.env.ask_views(ViewServerRequest::Change(change));
            }
            LeasedReply::Transfer(transfer) => self.env.notice(Notice::Transfer(transfer)),
        }
    }

    fn read_log(&mut self, from: LogIndex, to: LogIndex, bytes_max: usize) {
        self.log.read(from, to, bytes_max);
    }

    fn snapshot(&mut self, work: SnapshotOutput) {
        self.log.snapshot(work);
    }
}
