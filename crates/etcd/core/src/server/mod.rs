//! The client-facing etcd service on one server.
//!
//! | file | what it does |
//! | --- | --- |
//! | `call` | request and reply types |
//! | `callers` | caller identity and admission checks |
//! | `rights`, `ungranted` | the prefixes that a user of the cluster may use, and those that it lacks |
//! | `requests` | turns calls into proposals or reads |
//! | `resubmission` | numbers writes, and proposes lost ones again |
//! | `barrier` | read barriers for linearizable reads |
//! | `reads` | answers from the local state |
//! | `pacing` | reads that wait for time or memory |
//! | `round` | the work of one round, and pauses after long rounds |
//! | `applied` | turns outcomes into replies |
//! | `leaderless` | clients that require a leader while there is none, or this follower has stalled |
//! | `watch` | ordered, atomic, resumable watches |
//! | `time`, `leases` | expiry and keep-alives |
//! | `history` | automatic compaction |
//! | `loads` | imports, restores, and the list of prefixes |
//! | `passwords` | tokens and pending password checks |
//! | `messages` | the lease messages that servers exchange outside the log |
//!
//! The driver handles gRPC, sockets, cluster membership and password hashing.

mod applied;
mod barrier;
mod call;
mod callers;
mod history;
mod leaderless;
mod leases;
mod loads;
mod messages;
mod pacing;
mod passwords;
mod reads;
mod requests;
mod resubmission;
mod rights;
mod round;
mod time;
mod ungranted;
mod watch;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::{
    Memory, NodeId, Proposal, RaftService, Random, RequestId, Service, ServiceInput, ServiceOutput,
    Term, Time,
};

pub use call::{
    CallId, ClientReply, ClientRequest, Context, NewToken, Request, Response, ServerConfig,
    StreamId, Token, Tuning,
};
pub use messages::ServerMessage;
pub use rights::Rights;
pub use ungranted::Ungranted;

use crate::command::Command;
use crate::store::{Store, outermost};
use crate::{Buffers, Held, LeaseId, Limits, ReceiverId, Refusal};
use barrier::Barriers;
use leaderless::Leaderless;
use leases::PendingQueries;
use pacing::{Reads, SMALL_REPLY_BYTES};
use passwords::Passwords;
use requests::Pending;
use resubmission::Numbering;
use round::Round;
use time::Clock;
use watch::WatchRegistry;

/// The interval between timeout checks.
const TICK: Duration = Duration::from_millis(250);

type Outputs = Vec<ServiceOutput<Server>>;

/// The context of one call to [`Service::step`].
struct Step<'a> {
    now: Time,
    store: &'a Store,
    out: &'a mut Outputs,
    replies: &'a Buffers,
}

impl Step<'_> {
    fn reply(&mut self, reply: ClientReply) {
        self.out.push(ServiceOutput::Reply(reply));
    }

    /// Sends the result of a call to its client.
    fn answer(&mut self, call: CallId, result: Result<Response, Refusal>) {
        let bytes = result.as_ref().map_or(0, Response::memory_bytes);
        let is_small = bytes <= SMALL_REPLY_BYTES;
        let held = if is_small { Held::default() } else { self.replies.hold(bytes as usize) };
        if let Err(Refusal::ReplyTooLarge | Refusal::RepliesFull | Refusal::ReplyDropped) = result {
            self.replies.count_refusal();
        }
        self.reply(ClientReply::Answer { call, result: result.map(Box::new), held });
    }
}

/// One server's instance of the etcd service.
#[derive(Debug)]
pub struct Server {
    config: ServerConfig,
    /// Calls whose proposals are in flight.
    pending: BTreeMap<RequestId, Pending>,
    /// The import and restore steps that were proposed but not yet applied, oldest first.
    loads: VecDeque<(RequestId, CallId)>,
    /// The prefixes whose sizes the store should track, or `None` until the driver has reported them.
    prefixes: Option<Vec<String>>,
    numbering: Numbering,
    /// The number of proposals that have failed since startup.
    proposals_failed: u64,
    writes_refused: (u64, u64),
    barriers: Barriers,
    reads: Reads,
    /// The memory of unsent replies.
    replies: Buffers,
    /// The work spent in this round on applying entries and delivering their events.
    applying: Round,
    /// Compaction calls that have been applied but will not be answered until the space has been
    /// freed.
    compacting: Vec<(CallId, Response)>,
    /// Whether the store holds versions that only `Body::FinishCompaction` frees.
    is_compaction_unfinished: bool,
    asked: PendingQueries,
    clock: Clock,
    watch_registry: WatchRegistry,
    passwords: Passwords,
    leader: Option<NodeId>,
    leaderless: Leaderless,
    term: Term,
    next_request: RequestId,
    random: Random,
    /// The most recently generated lease id.
    chosen_lease: i64,
    /// The time of the next timeout check.
    tick_at: Time,
}

impl Server {
    /// Creates the service. `seed` generates lease ids and the id of this process, so it must
    /// differ after a restart.
    pub fn new(config: ServerConfig, seed: u64) -> Self {
        Self {
            next_request: config.first_request,
            asked: PendingQueries::new(config.first_request),
            replies: Buffers::new(config.limits.reply_memory_bytes),
            watch_registry: WatchRegistry::new(Buffers::new(config.event_memory_bytes)),
            config,
            pending: BTreeMap::new(),
            loads: VecDeque::new(),
            prefixes: None,
            numbering: Numbering::new(ReceiverId(Random::new(seed).derive("receiver").next_u64())),
            proposals_failed: 0,
            writes_refused: (0, 0),
            barriers: Barriers::default(),
            reads: Reads::default(),
            applying: Round::default(),
            compacting: Vec::new(),
            is_compaction_unfinished: false,
            clock: Clock::default(),
            passwords: Passwords::default(),
            leader: None,
            leaderless: Leaderless::default(),
            term: Term(0),
            random: Random::new(seed),
            chosen_lease: 0,
            tick_at: Time::ZERO,
        }
    }

    /// The number of proposals that were rejected or timed out since startup.
    pub fn proposals_failed(&self) -> u64 {
        self.proposals_failed
    }

    /// The number of writes that this server has answered with [`Refusal::NoSpace`], by cause: first the
    /// quota, then the data memory limit.
    pub fn writes_refused(&self) -> (u64, u64) {
        self.writes_refused
    }

    /// Whether the store is closer to its data memory limit than to its quota.
    pub fn is_limited_by_memory(&self, store: &Store) -> bool {
        let Limits { quota_bytes, data_memory_bytes, .. } = self.config.limits;
        data_memory_bytes.saturating_sub(store.memory_bytes())
            < quota_bytes.saturating_sub(store.bytes())
    }

    fn count_refused_write(&mut self, store: &Store) {
        if self.is_limited_by_memory(store) {
            self.writes_refused.1 += 1;
        } else {
            self.writes_refused.0 += 1;
        }
    }

    /// This server's limits.
    pub fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// The memory budget for unsent replies. The driver also charges its queued socket output to it.
    pub fn replies(&self) -> &Buffers {
        &self.replies
    }

    /// The memory of unsent watch responses.
    pub fn events(&self) -> &Buffers {
        &self.watch_registry.events
    }

    /// Estimates the memory of this server's watches.
    pub fn watch_memory_bytes(&self) -> u64 {
        self.watch_registry.memory_bytes
    }

    /// The number of watches that were refused for lack of memory.
    pub fn watches_refused(&self) -> u64 {
        self.watch_registry.refused
    }

    /// The number of watches on this server.
    pub fn watches(&self) -> usize {
        self.watch_registry.len()
    }

    /// The keys and ranges watched on this server, as (key, range end, number of watches).
    pub fn watched(&self) -> impl Iterator<Item = (&[u8], &[u8], usize)> {
        self.watch_registry.watched()
    }

    fn leads(&self) -> bool {
        self.leader == Some(self.config.node)
    }

    /// The deadline for a call that arrives at `now`.
    fn request_deadline(&self, now: Time) -> Time {
        now + Duration::from_millis(self.config.call_timeout_ms)
    }

    fn new_request(&mut self) -> RequestId {
        let id = self.next_request;
        self.next_request = id.next();
        id
    }

    fn proposal(&mut self, limits: Option<Limits>, command: &Command) -> (RequestId, Proposal) {
        let id = self.new_request();
        // The extra 96 bytes leave room for the limits, the tag and a short user name.
        let bytes = command.body.protobuf_bytes() + 96;
        let proposal = Proposal::encode_sized(self.config.node, id, bytes, |out| {
            limits.iter().for_each(|limits| limits.encode(out));
            command.encode(out);
        });
        (id, proposal)
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        self.tick_at = step.now + TICK;
        self.propose_expiries(step);
        self.give_up_overdue(step);
        self.propose_overdue(step);
        self.barriers.try_again();
        self.ask_again(step);
        for call in self.passwords.forget_overdue(step.now) {
            step.answer(call, Err(Refusal::Timeout));
        }
        self.notify_progress(step);
        self.answer_compacted(step);
        self.end_leaderless(step);
        self.check_progress(step);
    }

    fn leader_changed(&mut self, leader: Option<NodeId>, term: Term, step: &mut Step<'_>) {
        self.leader = leader;
        self.term = term;
        self.clock.stop();
        self.propose_again(step);
        self.barriers.try_again();
        self.ask_new_leader(step);
        self.propose_expiries(step);
        self.resume_calls(step);
    }

    /// Requests a barrier if any work is waiting for one.
    fn send_barrier(&mut self, out: &mut Outputs) {
        if self.leader.is_some() && self.barriers.wants_one() {
            let id = self.new_request();
            self.barriers.sent(id);
            out.push(ServiceOutput::ReadBarrier { id });
        }
    }
}

impl Service for Server {
    type Machine = Store;
    type Message = ServerMessage;
    type Request = ClientRequest;
    type Reply = ClientReply;

    /// Replaces the proposer's limits with the leader's.
    fn before_append(&self, _: Time, proposal: Proposal, _: Option<&[u8]>, _: &Store) -> Proposal {
        match Limits::split(proposal.command()) {
            (Some(limits), command) if limits != self.config.limits => {
                Proposal::encode(proposal.origin(), proposal.id(), |out| {
                    self.config.limits.encode(out);
                    out.raw(command);
                })
            }
            _ => proposal,
        }
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let watches = self.watch_registry.deadline().map(|at| (at, "watchers that lag"));
        let reads = self.reads.deadline().map(|at| (at, "reads that wait"));
        let tick = Some((self.tick_at, "what is overdue?"));
        [watches, reads, tick].into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    fn step(&mut self, now: Time, input: ServiceInput<'_, Self>, store: &Store, out: &mut Outputs) {
        self.clock.advance(now);
        let replies = self.replies.clone();
        let step = &mut Step { now, store, out, replies: &replies };
        match input {
            ServiceInput::Wake => {
                if self.tick_at <= now {
                    self.tick(step);
                }
                self.resume_reads(step);
                self.catch_up_watches(step);
            }
            // Ignore these inputs. Commands do not use wall-clock time, and membership requests are
            // answered by the driver.
            ServiceInput::WallClock { .. } | ServiceInput::Members { .. } => {}
            ServiceInput::Requested(request) => self.requested(request, step),
            ServiceInput::Applied { id, outcome, events, .. } => {
                self.leaderless.note_progress();
                self.applied(id, outcome, events, step)
            }
            ServiceInput::Restored => {
                self.clock.stop();
                self.propose_again(step);
                self.end_fenced_watches(step);
                self.catch_up_after_restore(store);
                self.is_compaction_unfinished = store.mvcc().is_compaction_unfinished();
                // Revoke all tokens, because the log entries that the snapshot replaced may have
                // revoked some of them.
                self.passwords.void(None);
            }
            ServiceInput::ReadReady { id } => {
                self.leaderless.note_progress();
                self.barrier_passed(id, step)
            }
            ServiceInput::ReadRefused { id, .. } => self.barriers.refused(id),
            ServiceInput::Refused { id, reason } => {
                self.answer_load(Some(id), None, step);
                self.refused(id, reason, step);
            }
            ServiceInput::Leader { leader, term } => self.leader_changed(leader, term, step),
            ServiceInput::Received { from, message } => self.handle_message(from, message, step),
        }
        self.send_barrier(step.out);
    }
}

impl RaftService for Server {
    /// The new server shares the old one's memory budgets, because replies that are still being sent hold
    /// reservations in them.
    fn restarted(&self, seed: u64) -> Option<Self> {
        let config = ServerConfig { first_request: RequestId::first(seed), ..self.config.clone() };
        let replies = self.replies.clone();
        let watch_registry = WatchRegistry::new(self.events().clone());
        let prefixes = self.prefixes.clone();
        Some(Self { replies, watch_registry, prefixes, ..Self::new(config, seed) })
    }

    fn memory(&self, store: &Store) -> Memory {
        let used_bytes = store.memory_bytes() + store.snapshot_memory_bytes();
        Memory::with_headroom(used_bytes, self.config.limits.data_memory_bytes)
    }

    fn postpones_applying(&self, now: Time) -> Option<Time> {
        self.applying.waits_until(now)
    }
}

impl Server {
    fn requested(&mut self, request: ClientRequest, step: &mut Step<'_>) {
        match request {
            ClientRequest::Call { call, context, request } => {
                self.call(call, &context, *request, step)
            }
            ClientRequest::WatchOpened { stream, context } => {
                self.watch_opened(stream, context, step)
            }
            ClientRequest::Watch { stream, request } => self.watch_asked(stream, request, step),
            ClientRequest::WatchSent { stream, bytes } => self.watch_registry.sent(stream, bytes),
            ClientRequest::KeepAlive { stream, context, request } => {
                self.keep_alive(stream, &context, LeaseId(request.id), step);
            }
            ClientRequest::StreamClosed { stream } => {
                self.watch_registry.close(stream);
                self.forget_keep_alives(stream);
            }
            ClientRequest::Load { call, step: load } => self.propose_load(call, *load, step),
            ClientRequest::Prefixes(granted) => self.prefixes = Some(outermost(granted)),
            ClientRequest::Tune(tuning) => {
                self.replies.set_limit(tuning.limits.reply_memory_bytes);
                self.config.tune(*tuning);
            }
            ClientRequest::PasswordChecked { call, token } => {
                self.password_checked(call, token, step);
            }
            ClientRequest::PasswordHashed { call, hash } => self.password_hashed(call, hash, step),
        }
    }
}
