//! The Redis server of one node. It accepts any command and retries writes on behalf of its
//! clients.
//!
//! Invariants:
//!
//! - A connection's commands are executed and answered in the order in which they arrived.
//! - Before a read is served from local state, a read barrier must complete. That barrier must have
//!   started after the read arrived.
//! - No client sees a change before its entry has committed, although the head executes it earlier.
//! - Retryable errors (`NOREPLICAS`, `MASTERDOWN`) are sent only for commands that were never
//!   proposed. If a command's outcome is unknown, the server closes the connection instead.
//!
//! | file | what it does |
//! | --- | --- |
//! | `interface` | inputs and outputs |
//! | `connection` | the state of one connection |
//! | `executor` | runs a connection's commands until one must wait |
//! | `dispatch` | validates a command and decides where it runs |
//! | `pipeline` | collects writes into batches, and retries them until they are applied |
//! | `staging` | sends a large request in pieces |
//! | `results` | turns applied batches into replies |
//! | `chain` | this node's session, and the head's duties |
//! | `head`, `uncommitted` | executes batches before they are logged; holds replies that depend on them |
//! | `pressure` | lowers `maxmemory` while real memory is short |
//! | `scripts` | long scripts, `BUSY` and `SCRIPT KILL`; read-only scripts |
//! | `relay` | the clients of gateways |
//! | `buffers`, `backpressure` | limit the input and output of all clients together; let large ones take turns |
//! | `transaction`, `blocking`, `pubsub` | `MULTI` and `WATCH`; blocking commands; subscriptions |
//! | `remote_waiters` | lets the blocked clients of other nodes go first |
//! | `accounts` | logins of the cluster's users |
//! | `usage` | the attempts to log in, and the load by user |
//! | `instance` | the logins, the policy and the slots of a named instance |
//! | `moving`, `crossings` | its part in a change of the shards; the commands that such a change would break |
//! | `tracking` | client-side caching |
//! | `modes`, `saving` | `CLIENT REPLY` and `PAUSE`; `SYNC` and `SAVE` |
//! | `local`, `clients`, `info`, `statistics`, `latency`, `denials`, `sentinel` | commands that are not replicated |
//! | `settings` | caches the `CONFIG` values that every command needs |

mod accounts;
mod backpressure;
mod blocking;
mod buffers;
mod chain;
mod clients;
mod connection;
mod crossings;
mod denials;
mod dispatch;
mod executor;
mod head;
mod info;
mod instance;
mod interface;
mod latency;
mod local;
mod modes;
mod moving;
mod pipeline;
mod pressure;
mod pubsub;
mod relay;
mod remote_waiters;
mod results;
mod saving;
mod scripts;
mod sentinel;
mod settings;
mod staging;
mod statistics;
mod tracking;
mod transaction;
mod uncommitted;
mod usage;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use quorate_contracts::{
    ChainService, Execution, ExecutionTurn, Object, Random, ReadOptions, Refusal, RequestId,
    Service, ServiceInput, ServiceOutput, Time,
};
use quorate_keyspace::Event;
use rustc_hash::FxHashMap;

use crate::entry::Entry;
use crate::{Applied, Store};
pub use accounts::{Accounts, Sessions, Verdict};
use connection::{Connection, Wait};
use executor::Turn;
pub(crate) use info::human_size;
pub use instance::{DEFAULT_INSTANCE, InstanceConfig, LOADER, Master, split_login};
pub use interface::{
    Config, ConnectionId, Limits, Peer, Port, Position, ProcessUsage, Request, Response,
    SentinelAccess, SentinelConfig,
};
pub use pressure::LOW_PERCENT;
pub use scripts::{Announcement, Message};
pub(crate) use sentinel::host_and_port;
pub use statistics::Counters;
pub use usage::LoginAttempt;

/// How long a write may wait for the chain. After this timeout, the server refuses the write or
/// closes its connection.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often connections are checked for write timeouts and idleness.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";

type Outputs = Vec<ServiceOutput<Server>>;

/// The service of one node.
pub struct Server {
    config: Config,
    random: Random,
    now: Time,
    /// The Unix time that corresponds to `Time::ZERO`.
    epoch_ms: i64,
    connections: FxHashMap<ConnectionId, Box<Connection>>,
    /// The connections that will be processed before this step ends.
    runnable: VecDeque<ConnectionId>,
    /// The connections that are waiting for the pipeline to accept a write.
    held_writers: BTreeSet<ConnectionId>,
    barriers: FxHashMap<RequestId, (Reader, ReadOptions)>,
    next_barrier: RequestId,
    pipeline: pipeline::Pipeline,
    chain: chain::Chain,
    head: head::Head,
    moving: moving::Moving,
    crossings: crossings::Crossings,
    pressure: pressure::Pressure,
    uncommitted: uncommitted::Uncommitted,
    scripts: scripts::Scripts,
    buffers: buffers::Buffers,
    backpressure: backpressure::Backpressure,
    gateways: relay::Gateways,
    waiters: blocking::Waiters,
    remote_waiters: remote_waiters::RemoteWaiters,
    subscribers: pubsub::Subscribers,
    monitors: BTreeSet<ConnectionId>,
    trackers: tracking::Trackers,
    staging: Option<staging::Staging>,
    pause: Option<modes::Pause>,
    denials: denials::Denials,
    last_save: saving::LastSave,
    statistics: statistics::Statistics,
    settings: settings::Settings,
    sweep_at: Time,
    /// When a replica was last known to be busy. Write timeouts count from this time at the earliest.
    waits_since: Time,
    is_draining: bool,
}

/// A reader that is waiting for a read barrier.
#[derive(Clone, Copy)]
enum Reader {
    /// A connection's requests, up to the given offset in its input stream.
    Connection(ConnectionId, u64),
    Driver(u64),
    /// All subscribers and blocked clients. Without a barrier, they would not notice that their
    /// node is cut off from the chain.
    Listeners,
    /// The heartbeats for gateways, which must stop if the node is cut off from the chain.
    Gateways,
}

impl Server {
    /// Creates a server. `seed` must be different each time the node starts.
    pub fn new(config: Config, seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut scripts = scripts::Scripts::new(config.stopwatch_us);
        scripts.engine.slots = config.instance.slots;
        Self {
            pipeline: pipeline::Pipeline::new(config.node, RequestId(random.next_u64() << 32)),
            chain: chain::Chain::new(random.next_u64()),
            scripts,
            config,
            random,
            head: Default::default(),
            moving: Default::default(),
            crossings: Default::default(),
            pressure: Default::default(),
            uncommitted: Default::default(),
            buffers: Default::default(),
            backpressure: Default::default(),
            waits_since: Time::ZERO,
            now: Time::ZERO,
            epoch_ms: 0,
            connections: FxHashMap::default(),
            runnable: VecDeque::new(),
            held_writers: BTreeSet::new(),
            barriers: FxHashMap::default(),
            next_barrier: RequestId(0),
            gateways: Default::default(),
            waiters: Default::default(),
            remote_waiters: Default::default(),
            subscribers: Default::default(),
            monitors: BTreeSet::new(),
            trackers: Default::default(),
            staging: None,
            pause: None,
            denials: Default::default(),
            last_save: Default::default(),
            statistics: Default::default(),
            settings: Default::default(),
            sweep_at: Time::ZERO,
            is_draining: false,
        }
    }

    /// Whether any client of this node has an unanswered write.
    pub fn has_writes_in_flight(&self) -> bool {
        !self.pipeline.is_empty()
    }

    fn unix_ms(&self, at: Time) -> i64 {
        self.epoch_ms + (at.as_nanos() / 1_000_000).cast_signed()
    }

    /// Updates the wall clock. Differences of up to 1 ms are ignored, because such rounding errors
    /// could make a TTL increase between two reads.
    fn set_clock(&mut self, unix_ms: i64) {
        let drift_ms = unix_ms - self.unix_ms(self.now);
        if drift_ms.abs() > 1 {
            self.epoch_ms += drift_ms;
        }
    }

    /// Applies `change` to a connection, if it still exists, and schedules the connection to run.
    fn update(&mut self, id: ConnectionId, change: impl FnOnce(&mut Connection)) {
        if let Some(connection) = self.connections.get_mut(&id) {
            change(connection);
            if !std::mem::replace(&mut connection.is_runnable, true) {
                self.runnable.push_back(id);
            }
        }
    }

    /// Returns the sorted ids of the connections that satisfy `matches`.
    fn select(&self, matches: impl Fn(&Connection) -> bool) -> BTreeSet<ConnectionId> {
        self.connections.values().filter(|it| matches(it)).map(|it| it.id).collect()
    }

    fn close_where(&mut self, matches: impl Fn(&Connection) -> bool) {
        self.select(matches).into_iter().for_each(|id| self.update(id, Connection::close));
    }

    fn handle(&mut self, request: Request, store: &Store, out: &mut Outputs) {
        match request {
            Request::Gateway(id) => self.accept_link(id, out),
            Request::Received(id, bytes) if self.gateways.is_link(id) => {
                self.receive_frames(id, &bytes, store, out);
            }
            Request::Ended(id) | Request::Closed(id) if self.gateways.is_link(id) => {
                self.close_link(id, out);
            }
            Request::Connected(id, peer) => {
                self.accept(id, *peer);
                self.end_direct_clients();
            }
            Request::Received(id, bytes) => {
                self.statistics.counters.input_bytes += bytes.len() as u64;
                self.update(id, |connection| connection.requests.push(&bytes));
            }
            Request::Ended(id) => self.update(id, |connection| connection.has_ended = true),
            Request::Closed(id) => self.update(id, Connection::close),
            Request::Writable(id) => {
                self.update(id, |connection| connection.resume(Wait::Writable))
            }
            Request::OutputWindow(bytes) => self.set_reply_room(bytes, out),
            Request::CatchUp(number) => {
                self.start_barrier(Reader::Driver(number), ReadOptions::default(), out);
            }
            Request::Drain => {
                self.is_draining = true;
                self.close_links(out);
            }
            Request::Accounts(accounts) => self.set_accounts(*accounts),
            Request::Instance(instance) => self.set_instance(*instance, store),
            Request::Tune { replicas_min, limits } => {
                self.config.replicas_min = replicas_min;
                let old = std::mem::replace(&mut self.config.limits, *limits);
                self.propagate_maxmemory(old.memory_bytes, out);
            }
            Request::MemoryUsed { percent } => {
                self.pressure.set(percent, store.keyspace().stats().used_memory as usize);
            }
            Request::UpgradeDialect(dialect) => self.chain.known_dialect = dialect,
            Request::Fatal(position) => self.head.remember_fatal(position),
        }
    }

    fn accept(&mut self, id: ConnectionId, peer: Peer) {
        self.statistics.counters.connections_received += 1;
        self.connections.insert(id, Box::new(Connection::new(id, peer, self.now)));
        if self.connections.len() > self.clients_max() {
            self.statistics.counters.connections_rejected += 1;
            self.update(id, |connection| connection.fail(TOO_MANY_CLIENTS));
        }
    }

    fn clients_max(&self) -> usize {
        self.settings.clients_max.min(self.config.limits.clients)
    }

    fn start_barrier(&mut self, reader: Reader, options: ReadOptions, out: &mut Outputs) {
        let id = self.next_barrier;
        self.next_barrier = id.next();
        self.barriers.insert(id, (reader, options));
        out.push(ServiceOutput::ReadBarrier { id });
    }

    fn finish_barrier(&mut self, id: RequestId, has_passed: bool, out: &mut Outputs) {
        let is_dirty = self.uncommitted.dirty_barrier.take() == Some(id);
        match self.barriers.remove(&id) {
            Some((Reader::Connection(id, until), _)) => {
                let clean_at = (!is_dirty).then_some(self.uncommitted.executed);
                self.update(id, |it| it.finish_barrier(until, has_passed, clean_at));
            }
            Some((Reader::Driver(number), _)) if is_dirty => self.uncommitted.hold_driver(number),
            Some((Reader::Driver(number), _)) => {
                out.push(ServiceOutput::Reply(Response::CaughtUp(number, has_passed)));
            }
            Some((Reader::Listeners, _)) if !has_passed => {
                self.close_links(out);
                self.close_where(Connection::is_listening);
            }
            Some((Reader::Gateways, _)) => self.finish_confirming(has_passed),
            Some((Reader::Listeners, _)) | None => {}
        }
    }

    fn wake(&mut self, store: &Store, out: &mut Outputs) {
        self.time_out_waiters();
        self.time_out_remote_waiters();
        self.end_pause_if_due();
        if self.sweep_at <= self.now {
            self.sweep(out);
            self.statistics.sample_memory(store.keyspace().stats().used_memory);
        }
        self.run_script_timers(store, out);
        self.run_chain_timers(store, out);
        self.run_link_timers(store, out);
        self.pipeline.propose(self.now, out);
    }

    /// Gives up on writes that have waited too long, and closes idle connections.
    fn sweep(&mut self, out: &mut Outputs) {
        let now = self.now;
        let idle_max = self.settings.idle_max;
        let delay = now.since(std::mem::replace(&mut self.sweep_at, now + SWEEP_EVERY));
        self.statistics.sample_rate(now);
        if self.connections.values().any(|it| it.is_listening()) {
            self.start_barrier(Reader::Listeners, ReadOptions::default(), out);
        }
        let waits_since = self.waits_since;
        let is_late = |it: &Connection| now.since(it.active_at.max(waits_since)) >= WRITE_TIMEOUT;
        self.close_where(|it| (it.awaits_commit() && is_late(it)) || it.is_idle_for(now, idle_max));
        self.close_where(|it| it.has_stalled_export(now));
        self.close_stalled_senders(delay);
        for id in self.select(|it| it.wait == Wait::Pipeline && is_late(it)) {
            self.update(id, Connection::refuse_writes);
        }
    }

    fn run_turns(&mut self, store: &Store, out: &mut Outputs) {
        if !self.held_writers.is_empty() && self.accepts_writes() {
            for id in std::mem::take(&mut self.held_writers) {
                self.update(id, |connection| connection.resume(Wait::Pipeline));
            }
        }
        self.adjust_allowance();
        while !self.is_round_full()
            && let Some(id) = self.runnable.pop_front()
        {
            Turn::run(self, id, store, out);
            self.limit_tracked_keys();
            while let Some(id) = self.largest_over_limit() {
                let error = self.input_refusal();
                Turn::with(self, id, store, out, |turn| turn.connection.fail_or_close(&error));
            }
            if self.runnable.is_empty() {
                self.admit_senders();
            }
        }
    }

    fn finish_entry(
        &mut self,
        id: Option<RequestId>,
        outcome: Applied,
        store: &Store,
        out: &mut Outputs,
    ) {
        self.chain.is_head_full = false;
        self.release_replies(out);
        match outcome {
            Applied::Batch(mut results) => {
                let deleted_users = std::mem::take(&mut results.deleted_users);
                if results.changes_users {
                    self.close_where(|it| it.is_provisional);
                }
                self.note_attempts(&results, store);
                self.deliver(id, results, store, out);
                for name in deleted_users {
                    self.close_where(|it| it.user.as_bytes() == name);
                }
            }
            Applied::Session => {
                self.check_session(store, out);
                self.prune_remote_waiters(store);
                // A node that has just joined learns of the blocked clients from their attempts.
                self.waiters.start_all_waves();
            }
            Applied::Expiry => self.chain.allow_expiry(self.now),
            Applied::Transition(transition) => self.finish_transition(transition),
            Applied::Skipped => {}
        }
    }
}

impl Service for Server {
    type Machine = Store;
    type Message = Message;
    /// All events from one iteration of the driver's loop.
    type Request = Vec<Request>;
    type Reply = Response;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let deadlines = [
            (self.pipeline.deadline(), "writes must be proposed"),
            (self.chain.deadline(), "a session or an expiry must be proposed"),
            (self.scripts.deadline(), "a long script needs attention"),
            (self.gateways.deadline(), "gateways need a heartbeat"),
            (self.pause.map(|pause| pause.until), "a pause of clients ends"),
            (self.next_round(), "connections are ready to run"),
            (self.waiters.deadline(), "a blocked client times out"),
            (self.remote_waiters.deadline(), "another node's blocked client times out"),
            ((!self.connections.is_empty()).then_some(self.sweep_at), "connections are checked"),
        ];
        deadlines.into_iter().filter_map(|(at, why)| Some((at?, why))).min_by_key(|(at, _)| *at)
    }

    fn step(&mut self, now: Time, input: ServiceInput<'_, Self>, store: &Store, out: &mut Outputs) {
        self.now = now;
        self.buffers.begin_step(now);
        self.settings.refresh(store.keyspace());
        match input {
            ServiceInput::Wake => self.wake(store, out),
            ServiceInput::WallClock { unix_ms } => {
                self.set_clock(unix_ms);
                self.schedule_expiry(store);
            }
            ServiceInput::Requested(all) => {
                all.into_iter().for_each(|it| self.handle(it, store, out))
            }
            ServiceInput::Applied { at, id, outcome, events } => {
                self.finish_entry(id, outcome, store, out);
                self.react_to(events, store);
                self.gateways.backlog.record(at.index, events, store.has_relayed_clients());
                self.refresh_checkpoints();
                self.schedule_expiry(store);
            }
            ServiceInput::ReadReady { id } => self.finish_barrier(id, true, out),
            ServiceInput::ReadRefused { id, .. } => self.finish_barrier(id, false, out),
            // Retry instead of failing the write, because another copy of the refused proposal may
            // already be in the log.
            ServiceInput::Refused { reason, .. } => {
                self.chain.is_head_full = reason == Refusal::NoRoom;
                self.pipeline.repeat_soon(now);
            }
            ServiceInput::Leader { leader, .. } => self.change_head(leader, store),
            ServiceInput::Members { voters, .. } => self.change_members(voters, store, out),
            ServiceInput::Received { from, message } => self.receive(from, message, out),
            ServiceInput::Restored => {
                self.drop_held_replies(out);
                self.uncommitted = Default::default();
                self.connections.values_mut().for_each(|it| it.clean_at = None);
                self.close_where(|it| it.is_provisional);
                self.abandon_reading();
                self.settings = Default::default();
                self.settings.refresh(store.keyspace());
                if self.config.accounts.is_none() {
                    self.close_where(|it| !store.keyspace().users().exists(&it.user));
                }
                self.close_where(|it| it.tracking.is_some());
                self.gateways.backlog.forget();
                self.end_session(out);
            }
        }
        self.schedule_upgrade(store);
        self.run_turns(store, out);
        self.gateways.flush(out);
    }
}

impl ChainService for Server {
    fn changes(entry: &[u8], mut changed: impl FnMut(Option<Object>)) {
        match Entry::decode(entry) {
            Ok((stamp, Entry::Batch(batch))) if !stamp.evicts && !batch.touches_any => {
                batch.objects().map(Some).for_each(changed);
            }
            _ => changed(None),
        }
    }

    fn executes_first(&self) -> bool {
        true
    }

    fn execute(
        &mut self,
        now: Time,
        turn: ExecutionTurn<'_>,
        store: &mut Store,
        events: &mut Vec<Event>,
    ) -> Execution<Applied> {
        self.now = now;
        self.settings.refresh(store.keyspace());
        let execution = self.execute_proposal(turn, store, events);
        let execution = execution.unwrap_or_else(|error| panic!("entry {}: {error}", turn.at));
        self.uncommitted.executed += u64::from(matches!(execution, Execution::Done { .. }));
        execution
    }

    fn is_reading(&self) -> bool {
        self.scripts.is_reading()
    }

    fn reads_uncommitted(&mut self, barrier: RequestId) {
        self.uncommitted.dirty_barrier = Some(barrier);
    }

    fn postpone_timeouts(&mut self, now: Time) {
        self.waits_since = now;
        self.scripts.postpone_timeouts(now);
        self.pipeline.wait_for_progress(now);
    }

    fn read_options(&self, barrier: RequestId) -> ReadOptions {
        self.barriers.get(&barrier).map(|(_, options)| *options).unwrap_or_default()
    }
}
