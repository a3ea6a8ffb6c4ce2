//! The master service, which runs on each member of the Raft group. Every voter's master accepts all
//! kinds of requests (GFS-2). A learner's master serves only the namespace.

mod admission;
mod blocks;
mod chunk_health;
mod chunk_manager;
mod cluster_state;
mod compaction;
mod conversion;
mod erasure;
mod findings;
mod forms;
mod io;
mod locations;
mod merging;
mod outage;
mod placement;
mod proposals;
mod queries;
mod remotes;
mod repair;
mod report;
mod room;
mod server;
mod servers;
mod stripe_health;
mod summary;
mod sweep;
mod work;

use quorate_contracts::{
    Memory, NodeId, Proposal, RaftService, RequestId, Service, ServiceInput, ServiceOutput, Time,
};
use quorate_namespace::Command;

use crate::config::Config;
use crate::health::Health;
use crate::link::{Call, FromMaster, Notice, ToMaster};
use crate::removal::Removal;
use crate::state::{Item, Proposer, State, frees_space, limited};
use chunk_manager::ChunkManager;
pub(crate) use conversion::GROWTH_FULLNESS_MAX;
pub use conversion::VoterProgress;
pub use io::{Reply, Request, Ticket};
pub use outage::{OutageDisposition, Unanswered};
use proposals::{Proposals, Waiter};
use queries::Queries;
use remotes::{Remote, Remotes};
pub use room::DISK_BYTES_PER_BYTE;
use room::GrowthLimits;

/// Serves metadata, and directs the chunkservers.
pub struct Master {
    node: NodeId,
    config: Config,
    proposals: Proposals,
    queries: Queries,
    chunk_manager: ChunkManager,
    remotes: Remotes,
    /// The earliest time for the next step of the namespace's garbage collection.
    collect_at: Time,
    has_garbage: bool,
    /// The limit on the namespace's size, if the disks have room.
    limit: Option<u64>,
    room: GrowthLimits,
}

impl Master {
    /// Creates a master. `first` must be random, because it distinguishes this run of the node from
    /// earlier ones.
    pub fn new(node: NodeId, config: Config, first: RequestId) -> Self {
        Self {
            proposals: Proposals::new(Proposer { node, boot: first.0 }, &config),
            queries: Queries::new(first),
            chunk_manager: ChunkManager::new(node, config.clone(), first.0),
            remotes: Remotes::default(),
            node,
            config,
            collect_at: Time::ZERO,
            has_garbage: false,
            limit: None,
            room: GrowthLimits::default(),
        }
    }

    /// Returns this master's view of the chunkservers and the repair progress.
    pub fn health(&self, now: Time, state: &State) -> Health {
        self.chunk_manager.health(now, state)
    }

    /// How many chunkservers can fail before writes with this replication factor are refused, or `None` if
    /// that is not known yet. The number is negative if writes are already refused.
    pub fn spare_servers(&self, replication: u8) -> Option<isize> {
        self.chunk_manager.spare_servers(replication.into())
    }

    /// Whether this master is on a learner. Such a master gets no reports, and so knows nothing about the
    /// chunkservers.
    pub fn is_passive(&self) -> bool {
        self.chunk_manager.is_passive()
    }

    /// The number of replicas that must leave a node before it can be removed, or `None` if that is not known
    /// yet.
    pub fn holdings(&self, now: Time, state: &State, node: NodeId) -> Option<u64> {
        self.chunk_manager.holdings(now, state, node)
    }

    /// Whether the leaving servers may hold the only readable replica of a chunk.
    pub fn would_lose_data(&self, state: &State, removal: &Removal) -> bool {
        self.chunk_manager.would_lose_data(state, removal)
    }

    /// The approximate memory of the chunks' locations. The time to compute it grows with the chunks.
    pub fn location_bytes(&self) -> u64 {
        self.chunk_manager.servers.locations().memory_bytes()
    }

    /// How many of this master's commands were refused because the namespace was full.
    pub fn refusals(&self) -> u64 {
        self.proposals.refusals
    }

    /// The size of the namespace above which this master refuses growth, if it leads.
    pub fn limit(&self, state: &State) -> Option<u64> {
        Some(self.limit?.min(self.room.limit(state.namespace())))
    }

    fn propose(&mut self, now: Time, command: &Command, waiter: Waiter) {
        self.proposals.submit(now, Item::Namespace { command: command.to_versioned() }, waiter);
    }

    /// Handles a request, and returns the reply if one is available immediately.
    fn request(&mut self, now: Time, request: Request, state: &State) -> Option<Reply> {
        match request {
            Request::Limit(bytes) => self.limit = Some(bytes),
            Request::Tune(tuning) => self.chunk_manager.tune(*tuning),
            Request::ExpiryTime(unix_ms) => {
                self.chunk_manager.expiry_ms = unix_ms.unwrap_or(0);
                self.look_for_garbage(state);
            }
            Request::VoterProgress(progress) => self.chunk_manager.record_voters(now, progress),
            Request::Change(ticket, command) if state.namespace().is_slow(&command) => {
                let item = Item::Namespace { command: command.to_versioned() };
                self.proposals.submit_slow(now, item, Waiter::Client(ticket));
            }
            Request::Change(ticket, command) => self.propose(now, &command, Waiter::Client(ticket)),
            Request::Drain(ticket, node, draining) => {
                // Register the server first, in case the leader has not done so yet.
                if self.chunk_manager.servers.by_id.get(&node).is_some_and(|it| it.is_chunkserver())
                {
                    self.proposals.submit(now, Item::Register { node }, Waiter::Nobody);
                }
                self.proposals.submit(now, Item::Drain { node, draining }, Waiter::Drain(ticket));
            }
            Request::Query(ticket, query) => {
                return self.queries.submit(ticket, query, now + self.config.timeout);
            }
            Request::Locate(ticket, chunks) => {
                let replicas =
                    chunks.iter().map(|chunk| self.chunk_manager.replicas(now, state, *chunk));
                return Some(Reply::Located(ticket, replicas.collect()));
            }
            Request::Health(ticket) => return Some(Reply::Health(ticket, self.health(now, state))),
            Request::WouldLoseData(ticket, removal) => {
                return Some(Reply::WouldLoseData(ticket, self.would_lose_data(state, &removal)));
            }
            Request::Data(ToMaster(call)) => return self.call(now, self.node, call, state),
            Request::Topology(topology) => self.chunk_manager.set_topology(topology),
            Request::Worker(node, message) => {
                return self.serve(now, Remote::Worker(node), message.0, state);
            }
            Request::WorkerLost(node) => self.remotes.forget(Remote::Worker(node)),
        }
        None
    }

    /// Handles a call from the data path of the node `from`.
    fn call(&mut self, now: Time, from: NodeId, call: Call, state: &State) -> Option<Reply> {
        if !matches!(call, Call::Commit(..)) {
            self.chunk_manager.refresh(now, state);
        }
        match call {
            Call::Commit(job, command) if state.namespace().is_slow(&command) => {
                let item = Item::Namespace { command: command.to_versioned() };
                self.proposals.submit_slow(now, item, Waiter::Upload(job));
            }
            Call::Commit(job, command) => self.propose(now, &command, Waiter::Upload(job)),
            Call::Seal(chunk) => {
                self.propose(now, &Command::Seal { chunks: vec![chunk] }, Waiter::Nobody)
            }
            Call::Allocate { stream, replication, avoid } => {
                let command = Command::Allocate { replication };
                match self.chunk_manager.place(now, state, from, replication, &avoid) {
                    Ok(chain) => self.propose(now, &command, Waiter::Stream(stream, chain)),
                    Err(error) => return Some(to_data_path(Notice::Allocated(stream, Err(error)))),
                }
            }
            Call::Heartbeat(server, beat) => {
                return self.chunk_manager.receive(now, state, server, *beat).map(to_data_path);
            }
            Call::Learner(node, message) => {
                return self.serve(now, Remote::Learner(node), message.0, state);
            }
            Call::Locate(id) => {
                return Some(to_data_path(Notice::Located(
                    id,
                    Ok(self.chunk_manager.places(state, from, id)),
                )));
            }
            Call::Compacted { moved } => {
                for command in self.chunk_manager.compacted(now, state, from, moved) {
                    self.propose(now, &command, Waiter::Nobody);
                }
                return self.compact(now, state);
            }
        }
        None
    }

    /// Starts a step of compaction, if one can begin.
    fn compact(&mut self, now: Time, state: &State) -> Option<Reply> {
        for command in self.chunk_manager.scan_extents(now, state) {
            self.propose(now, &command, Waiter::Nobody);
        }
        self.chunk_manager.compact(now, state)
    }

    fn wake(&mut self, now: Time, state: &State, out: &mut Vec<ServiceOutput<Self>>) {
        if self.chunk_manager.deadline.is_some_and(|deadline| deadline <= now) {
            for item in self.chunk_manager.wake(now, state) {
                self.proposals.submit(now, item, Waiter::Nobody);
            }
            out.extend(std::iter::from_fn(|| self.compact(now, state)).map(ServiceOutput::Reply));
        }
        if self.has_garbage && self.collect_at <= now {
            self.collect_at = now + self.config.heartbeat / 20;
            // With large rows or uncached pages, a collection takes longer than the interval. Run one at a
            // time, because a backlog would stall the group's thread.
            if !self.proposals.is_collecting() {
                self.propose(
                    now,
                    &Command::Collect { unix_ms: self.chunk_manager.expiry_ms },
                    Waiter::Collector,
                );
            }
        }
        out.extend(self.proposals.wake(now).into_iter().map(ServiceOutput::Propose));
        out.extend(self.queries.expire(now).map(ServiceOutput::Reply));
        let resumed = self.queries.resume(now, state.namespace());
        out.extend(resumed.into_iter().map(ServiceOutput::Reply));
        let barrier = self.queries.barrier(now, now + self.config.heartbeat);
        out.extend(barrier.map(|id| ServiceOutput::ReadBarrier { id }));
    }

    fn look_for_garbage(&mut self, state: &State) {
        let is_due = || {
            state
                .namespace()
                .collect_due_ms()
                .is_some_and(|due| due <= self.chunk_manager.expiry_ms)
        };
        self.has_garbage = self.chunk_manager.is_leading() && is_due();
    }
}

fn to_data_path(notice: Notice) -> Reply {
    Reply::Data(FromMaster(notice))
}

impl Service for Master {
    type Machine = State;
    /// The number of bytes by which the namespace can still grow on a follower's disk.
    type Message = u64;
    type Request = Request;
    type Reply = Reply;

    fn before_append(
        &self,
        _: Time,
        proposal: Proposal,
        _: Option<&[u8]>,
        state: &State,
    ) -> Proposal {
        match self.limit(state) {
            Some(limit) => limited(proposal, limit),
            None => proposal,
        }
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let timers = [
            (self.proposals.deadline(), "proposals"),
            (self.queries.deadline(), "queries"),
            (self.chunk_manager.deadline, "sweep"),
            (self.has_garbage.then_some(self.collect_at), "garbage"),
        ];
        timers.into_iter().filter_map(|(time, why)| Some((time?, why))).min()
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<Self>,
        state: &State,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        let may_change_garbage = !matches!(input, ServiceInput::Requested(_) | ServiceInput::Wake);
        let first_output = out.len();
        match input {
            ServiceInput::Wake => self.wake(now, state, out),
            ServiceInput::WallClock { .. } => {}
            ServiceInput::Requested(request) => {
                out.extend(self.request(now, request, state).map(ServiceOutput::Reply));
            }
            ServiceInput::Applied { outcome, events, .. } => {
                self.chunk_manager.note_changes(events.iter().copied());
                outcome.into_iter().for_each(|applied| self.proposals.applied(now, applied));
                let report = self.room.report(now, state.namespace());
                out.extend(report.map(|(to, message)| ServiceOutput::Send { to, message }));
            }
            ServiceInput::Received { from, message } => self.room.record(from, message),
            ServiceInput::Restored => {
                self.chunk_manager.servers.changed = true;
                self.proposals.restored(state);
            }
            ServiceInput::Refused { id, reason } => self.proposals.refused(now, id, reason),
            ServiceInput::ReadReady { id } => {
                out.extend(
                    self.queries
                        .ready(now, id, state.namespace())
                        .into_iter()
                        .map(ServiceOutput::Reply),
                );
            }
            ServiceInput::ReadRefused { .. } => {
                self.queries.ask_by(now + self.config.heartbeat / 10)
            }
            ServiceInput::Leader { leader, term } => {
                self.room.follow(leader.filter(|leader| *leader != self.node));
                self.proposals.leader_changed(leader.is_some());
                self.chunk_manager.leader_changed(leader, term.0);
                self.queries.ask_by(now);
            }
            ServiceInput::Members { voters, learners, .. } => {
                self.room.set_other_voters(voters.iter().copied().filter(|it| *it != self.node));
                self.chunk_manager.servers.set_members([voters, learners].concat());
            }
        }
        if may_change_garbage {
            self.look_for_garbage(state);
        }
        out.extend(self.proposals.replies.drain(..).map(ServiceOutput::Reply));
        if self.remotes.were_used() {
            let outputs =
                out.split_off(first_output).into_iter().filter_map(|output| match output {
                    ServiceOutput::Reply(reply) => {
                        self.remotes.route(reply).map(ServiceOutput::Reply)
                    }
                    other => Some(other),
                });
            out.extend(outputs);
        }
    }
}

impl RaftService for Master {
    /// The new master has new sessions, so the chunkservers report all their replicas again.
    fn restarted(&self, seed: u64) -> Option<Self> {
        let first = RequestId::first(seed);
        Some(Self {
            chunk_manager: self.chunk_manager.restarted(first.0),
            limit: self.limit,
            ..Self::new(self.node, self.config.clone(), first)
        })
    }

    fn memory(&self, state: &State) -> Memory {
        let names = state.namespace();
        match names.pages().pool() {
            Some(pool) => Memory::with_headroom(0, pool.cache_bytes() as u64),
            None => Memory::with_headroom(names.memory_bytes(), self.limit.unwrap_or(u64::MAX)),
        }
    }

    fn is_vital(command: &[u8]) -> bool {
        frees_space(command)
    }

    fn should_hand_over_to(&self, voter: NodeId, state: &State) -> bool {
        room::own_room(state.namespace()) == Some(0) && self.room.could_grow_under(voter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Applied;

    #[test]
    fn a_garbage_collection_waits_for_the_previous_one() {
        let config = Config::default();
        let interval = config.heartbeat / 20;
        let mut master = Master::new(NodeId(1), config, RequestId(0));
        master.proposals.leader_changed(true);
        master.has_garbage = true;
        let mut now = Time::ZERO;
        for number in 0..2 {
            let mut out = Vec::new();
            for _ in 0..8 {
                now += interval;
                master.wake(now, &State::default(), &mut out);
            }
            assert!(matches!(out[..], [ServiceOutput::Propose(_)]), "{} outputs", out.len());
            let proposer = Proposer { node: NodeId(1), boot: 0 };
            let outcomes = vec![Ok(quorate_namespace::Done::Bool(true))];
            master.proposals.applied(now, Applied { proposer, number, outcomes });
        }
    }
}
