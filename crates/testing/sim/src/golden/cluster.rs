//! The cluster that a script drives: servers with their own disks and clocks, and the messages between them.
//!
//! The script controls every event. A server's clock advances only when the script advances it, and
//! a message arrives only when the script delivers it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{
    Entry, Gate, HardState, Incarnation, Input, LogIndex, NodeId, Output, Process, Random,
    RequestId, SnapshotInput, SnapshotMeta, Time, WireFormat,
};
use quorate_raft::{ChangeOutcome, Config, Lease, Limits, Message, Raft, Reply, Request, Timing};

use super::event::{self, View};
use super::{Observer, Start};
use crate::{MemoryStore, StoreOptions};

/// The initial contents of a server's disk.
#[derive(Clone, Default)]
pub struct InitialDisk {
    /// Its term and vote.
    pub hard_state: HardState,
    /// The term of each entry.
    pub terms: Vec<u64>,
}

/// The configuration of a script's servers.
#[derive(Clone)]
pub struct Setting {
    /// The founding voters.
    pub voters: Vec<NodeId>,
    /// The disks that are not empty.
    pub given: BTreeMap<NodeId, InitialDisk>,
    /// Raft's timers.
    pub timing: Timing,
    /// Raft's limits.
    pub limits: Limits,
    /// Enables lease reads.
    pub lease: Option<Lease>,
    /// The maximum number of entries that a server has in memory after a restart.
    pub tail_entries: usize,
    /// Whether the output lists each message.
    pub show_messages: bool,
    /// Watches the run.
    pub observer: Option<Rc<RefCell<dyn Observer>>>,
}

impl Default for Setting {
    fn default() -> Self {
        let limits = Limits { trailing_entries: 0, snapshot_piece_bytes: 100, ..Limits::default() };
        Self {
            voters: Vec::new(),
            given: BTreeMap::new(),
            timing: Timing::default(),
            limits,
            lease: None,
            tail_entries: usize::MAX,
            show_messages: false,
            observer: None,
        }
    }
}

/// One server.
pub struct Node {
    /// Its process, unless it is down.
    pub raft: Option<Raft>,
    /// Its disk.
    pub disk: MemoryStore,
    /// If set, writes do not become durable.
    pub is_sync_held: bool,
    gate: Gate<(NodeId, Message)>,
    /// Its own time.
    pub clock: Time,
    starts: u64,
    /// The server's incarnation.
    pub incarnation: Incarnation,
    /// Pending disk completions.
    disk_events: VecDeque<Input<Raft>>,
    /// If set, completions stay pending.
    pub is_disk_stalled: bool,
}

impl Node {
    /// Also returns the entry that crosses `bytes_max`, as `Output::ReadLog` allows.
    fn read_log(&self, from: LogIndex, to: LogIndex, bytes_max: usize) -> Vec<Entry> {
        assert!(from <= to, "a read from {from} ends at {to}");
        let mut bytes = 0;
        let is_wanted = |entry: &Entry| {
            let has_room = bytes == 0 || bytes < bytes_max;
            bytes += entry.data.len().max(1);
            has_room
        };
        self.disk.read_log(from, to, usize::MAX).into_iter().take_while(is_wanted).collect()
    }
}

/// A message that has been sent but not yet delivered.
#[derive(Clone)]
pub struct InFlight {
    /// The message's sequence number within the run.
    pub number: u64,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The content.
    pub message: Message,
}

/// The cluster.
#[derive(Default)]
pub struct Cluster {
    /// The configuration.
    pub setting: Setting,
    /// All servers.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The messages on their way, oldest first.
    pub in_flight: VecDeque<InFlight>,
    /// Messages that the script has delayed.
    pub delayed: Vec<InFlight>,
    /// Links on which messages are lost.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// Messages delivered since the last `count` command, by name.
    pub delivered: BTreeMap<&'static str, u64>,
    /// The number of completed membership changes.
    pub changes_done: u64,
    /// The reads that are ready to be served, each with its read index.
    pub reads_ready: Vec<(RequestId, LogIndex)>,
    /// The lines that a golden script compares.
    pub output: Vec<String>,
    /// The part of the output that answers a read, a transfer or a change of members.
    pub(super) replies: Vec<String>,
    messages: u64,
}

/// If the cluster is still not idle after this many rounds, there is a bug.
const ROUNDS_MAX: usize = 10_000;

impl Cluster {
    /// Starts the servers with their initial disk contents.
    pub fn start(setting: Setting, servers: &[NodeId]) -> Self {
        let mut cluster = Self { setting, ..Self::default() };
        for id in servers {
            cluster.add(*id);
        }
        cluster
    }

    /// Adds and starts a server.
    pub fn add(&mut self, id: NodeId) {
        let given = self.setting.given.get(&id).cloned().unwrap_or_default();
        let tail_entries = self.setting.tail_entries;
        let options = StoreOptions { tail_entries, ..StoreOptions::default() };
        let mut disk = MemoryStore::new(options, Random::new(id.0));
        disk.preload(given.hard_state, &given.terms);
        let node = Node {
            raft: None,
            disk,
            is_sync_held: false,
            gate: Gate::default(),
            clock: Time::from_millis(1_000_000),
            starts: 0,
            incarnation: Incarnation::FOUNDER,
            disk_events: VecDeque::new(),
            is_disk_stalled: false,
        };
        self.nodes.insert(id, node);
        self.restart(id);
    }

    pub(super) fn log_line(&mut self, node: NodeId, what: impl std::fmt::Display) {
        self.output.push(format!("{node}  {what}"));
    }

    fn log_reply(&mut self, node: NodeId, what: impl std::fmt::Display) {
        self.replies.push(format!("{node} {what}"));
        self.log_line(node, what);
    }

    fn notify(&self, call: impl FnOnce(&mut dyn Observer)) {
        if let Some(observer) = &self.setting.observer {
            call(&mut *observer.borrow_mut());
        }
    }

    fn send(&mut self, from: NodeId, (to, message): (NodeId, Message)) {
        self.messages += 1;
        let mut sent = InFlight { number: self.messages, from, to, message };
        self.notify(|observer| observer.sent(&mut sent));
        self.in_flight.push_back(sent);
    }

    /// Finds a server.
    pub fn node(&self, id: NodeId) -> Result<&Node, String> {
        self.nodes.get(&id).ok_or_else(|| format!("there is no {id}"))
    }

    /// Finds a server, to change it.
    pub fn node_mut(&mut self, id: NodeId) -> Result<&mut Node, String> {
        self.nodes.get_mut(&id).ok_or_else(|| format!("there is no {id}"))
    }

    /// Finds a running server.
    pub fn raft(&self, id: NodeId) -> Result<&Raft, String> {
        self.node(id)?.raft.as_ref().ok_or_else(|| format!("{id} is down"))
    }

    /// The running servers.
    pub fn up(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.raft.is_some()).map(|(id, _)| *id).collect()
    }

    /// Starts a server from the state on its disk.
    pub fn restart(&mut self, id: NodeId) {
        let incarnation = self.nodes.get(&id).map_or(Incarnation::FOUNDER, |node| node.incarnation);
        // A replacement server starts without a membership.
        let founders = if incarnation == Incarnation::FOUNDER {
            self.setting.voters.clone()
        } else {
            Vec::new()
        };
        let mut config = Config::new(id, founders);
        config.incarnation = incarnation;
        config.timing = self.setting.timing;
        config.limits = self.setting.limits;
        config.lease = self.setting.lease;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.disk.clear_covered_loss();
        let recovered = node.disk.recover();
        node.starts += 1;
        node.gate = Gate::default();
        node.gate.open(recovered.mark, |_, _| {});
        let mut start = Start { config, recovered, seed: id.0 * 1_000 + node.starts };
        self.notify(|observer| observer.before_start(&mut start));
        let raft = Raft::new(start.config, start.recovered, start.seed);
        self.nodes.entry(id).and_modify(|node| node.raft = Some(raft));
        // The first wake-up only starts the server's timers.
        self.step(id, Input::Wake);
    }

    /// Crashes a server, discarding its unsynced writes.
    pub fn crash(&mut self, id: NodeId) -> Result<(), String> {
        let node = self.node_mut(id)?;
        node.raft = None;
        node.disk.crash();
        node.disk_events.clear();
        self.in_flight.retain(|m| m.to != id);
        Ok(())
    }

    /// Passes one input to a server and prints the resulting state changes.
    pub fn step(&mut self, id: NodeId, input: Input<Raft>) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(raft) = node.raft.as_mut() else { return };
        let before = View::of(raft);
        let mut out = Vec::new();
        raft.step(node.clock, input, &mut out);
        let after = View::of(raft);
        if let Some(observer) = &self.setting.observer {
            observer.borrow_mut().after_step(raft);
        }
        if !before.same_role_and_leader(&after) {
            self.log_line(id, format_args!("{before} → {after}"));
        }
        out.into_iter().for_each(|output| self.execute(id, output));
        if after.commit > before.commit {
            let term = self.raft(id).ok().and_then(|raft| raft.term_at(after.commit));
            let term = term.expect("what is committed is in the log");
            self.log_line(id, format_args!("commits {}@{term}", after.commit));
        }
    }

    fn execute(&mut self, id: NodeId, output: Output<Raft>) {
        match output {
            Output::Persist { mark, record } => {
                if let Some(what) = event::of_record(&record) {
                    self.log_line(id, what);
                }
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.disk.persist(mark, record);
                }
            }
            Output::Send { mut when, to, message } => {
                self.notify(|observer| observer.before_gate(&mut when));
                if let Some(what) = event::of_vote(to, &message) {
                    self.log_line(id, what);
                }
                let Some(node) = self.nodes.get_mut(&id) else { return };
                if let Some(leaving) = node.gate.pass(when, (to, message)) {
                    self.send(id, leaving);
                }
            }
            Output::Reply { reply, .. } => self.replied(id, &reply),
            Output::ReadLog { from, to, bytes_max } => {
                let Some(node) = self.nodes.get_mut(&id) else { return };
                let entries = node.read_log(from, to, bytes_max);
                node.disk_events.push_back(Input::Read { from, entries });
            }
            Output::Snapshot(work) => self.snapshot_work(id, work),
        }
    }

    fn snapshot_work(&mut self, id: NodeId, work: quorate_contracts::SnapshotOutput) {
        use quorate_contracts::SnapshotOutput::{Begin, Load, SetAside};
        match &work {
            Begin { meta } => self.log_line(id, format_args!("receives snapshot {}", meta.last)),
            // The servers have no state machine to load it into.
            Load => return self.log_line(id, "loads the snapshot"),
            _ => {}
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let expects_event = !matches!(work, Begin { .. } | SetAside);
        let event = node.disk.snapshot(work);
        assert_eq!(event.is_some(), expects_event, "{id} uses a snapshot that does not exist");
        node.disk_events.extend(event.map(Input::Snapshot));
    }

    fn replied(&mut self, id: NodeId, reply: &Reply) {
        match reply {
            Reply::ReadReady { ids, index } => {
                self.reads_ready.extend(ids.iter().map(|id| (*id, *index)));
                let ids = event::reads(ids);
                self.log_reply(id, format_args!("reads {ids} once {index} is applied"));
            }
            Reply::ReadRefused { ids, reason } => {
                let ids = event::reads(ids);
                self.log_reply(id, format_args!("refuses reads {ids}: {reason:?}"));
            }
            Reply::Members(outcome) => {
                self.changes_done += u64::from(matches!(outcome, ChangeOutcome::Done { .. }));
                self.log_reply(id, format_args!("change of members: {outcome:?}"));
            }
            Reply::Transfer(outcome) => self.log_reply(id, format_args!("transfer: {outcome:?}")),
        }
    }

    /// Proposes a batch the way `Replica` does: checks for a refusal, then submits each command.
    pub fn propose(&mut self, id: NodeId, commands: Vec<bytes::Bytes>) -> Result<(), String> {
        let raft = self.raft(id)?;
        if let Some(reason) = raft.proposal_refusal() {
            let leader =
                raft.leader().map_or("nobody known leads".into(), |n| format!("{n} leads"));
            self.log_line(id, format_args!("refuses: {reason:?}, {leader}"));
        } else {
            for command in commands {
                self.step(id, Input::Requested(Request::Propose(command)));
            }
        }
        self.work_locally();
        Ok(())
    }

    /// Submits a client request to a server.
    pub fn request(&mut self, id: NodeId, request: Request) -> Result<(), String> {
        self.raft(id)?;
        self.step(id, Input::Requested(request));
        self.work_locally();
        Ok(())
    }

    /// Fires expired timers and completes disk operations, but does not deliver messages.
    pub fn work_locally(&mut self) -> bool {
        let mut worked = false;
        for id in self.up() {
            while self.wake_if_due(id) || self.sync(id) || self.disk_answers(id) {
                worked = true;
            }
        }
        worked
    }

    fn wake_if_due(&mut self, id: NodeId) -> bool {
        let Some(node) = self.nodes.get(&id) else { return false };
        let deadline = node.raft.as_ref().and_then(Process::deadline);
        let due = deadline.is_some_and(|(at, _)| at <= node.clock);
        if due {
            self.step(id, Input::Wake);
        }
        due
    }

    fn sync(&mut self, id: NodeId) -> bool {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.is_sync_held) else {
            return false;
        };
        if node.disk.flush().is_none() {
            return false;
        }
        let mark = node.disk.complete();
        let mut released = Vec::new();
        node.gate.open(mark, |_, output| released.push(output));
        released.into_iter().for_each(|leaving| self.send(id, leaving));
        self.step(id, Input::Persisted { mark });
        true
    }

    fn disk_answers(&mut self, id: NodeId) -> bool {
        let node = self.nodes.get_mut(&id).filter(|node| !node.is_disk_stalled);
        let Some(event) = node.and_then(|node| node.disk_events.pop_front()) else { return false };
        self.step(id, event);
        true
    }

    /// Delivers or drops all in-flight messages. Returns whether there were any.
    pub fn deliver(&mut self) -> bool {
        self.work_locally();
        let batch = std::mem::take(&mut self.in_flight);
        let any = !batch.is_empty();
        for in_flight in batch {
            self.arrive(in_flight);
        }
        self.work_locally();
        any
    }

    /// Delivers one message, unless its link is cut or its receiver is down.
    pub fn arrive(&mut self, mut sent: InFlight) {
        let is_cut = self.cut.contains(&(sent.from, sent.to));
        let receiver = if is_cut { None } else { self.raft(sent.to).ok() };
        let lost = receiver.is_none();
        if let Some(receiver) = receiver {
            self.notify(|observer| observer.before_arrival(&mut sent, receiver));
        }
        let InFlight { from, to, message, .. } = sent;
        if self.setting.show_messages {
            let end = if lost { "  (lost)" } else { "" };
            self.output
                .push(format!("  {from} → {to}  {}{end}", event::describe_message(&message)));
        }
        if !lost {
            *self.delivered.entry(message.body.name()).or_default() += 1;
            self.step(to, Input::Received { from, message });
        }
    }

    /// Delivers messages until none remain, without advancing time.
    pub fn run_until_idle(&mut self) -> Result<(), String> {
        for _ in 0..ROUNDS_MAX {
            let worked = self.work_locally();
            if !self.deliver() && !worked {
                return Ok(());
            }
        }
        Err("the cluster never comes to rest".to_string())
    }

    /// Advances the clocks of these servers together, firing timers in order.
    pub fn wait(&mut self, duration: Duration, servers: &[NodeId]) -> Result<(), String> {
        let mut left = duration;
        loop {
            self.run_until_idle()?;
            let until_next = servers.iter().filter_map(|id| {
                let node = self.nodes.get(id)?;
                let (at, _) = node.raft.as_ref()?.deadline()?;
                Some(at.since(node.clock))
            });
            let pass = until_next.min().unwrap_or(left).min(left);
            if left.is_zero() {
                return Ok(());
            }
            for (_, node) in self.nodes.iter_mut().filter(|(id, _)| servers.contains(id)) {
                node.clock += pass;
            }
            left -= pass;
        }
    }

    /// Makes a server take a snapshot with the given content, up to a committed entry.
    pub fn take_snapshot(
        &mut self,
        id: NodeId,
        index: LogIndex,
        content: &str,
    ) -> Result<(), String> {
        let raft = self.raft(id)?;
        let committed = if index <= raft.commit() { raft.term_at(index) } else { None };
        let term = committed.ok_or("that is not committed")?;
        let last = quorate_contracts::EntryId::new(index, term);
        let meta = SnapshotMeta { last, membership: raft.membership_at(index).to_bytes() };
        let disk = &mut self.node_mut(id)?.disk;
        disk.snapshot(quorate_contracts::SnapshotOutput::Begin { meta });
        let bytes = bytes::Bytes::from(content.to_string());
        disk.snapshot(quorate_contracts::SnapshotOutput::Write { offset: 0, bytes });
        let finished = disk.snapshot(quorate_contracts::SnapshotOutput::Finish);
        if let Some(SnapshotInput::Finished { meta, bytes }) = finished {
            self.log_line(id, format_args!("takes snapshot {last}"));
            self.step(id, Input::Snapshot(SnapshotInput::Finished { meta, bytes }));
            self.work_locally();
        }
        Ok(())
    }
}
