//! Compares Raft with chain replication by running the same register service on both. The
//! comparison measures messages, syncs, latency and failover time. Each protocol runs in virtual
//! time on three nodes, with default timers and the same fault-free network and disks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};
use quorate_sim::{StoreOptions, TraceEvent, TraceEventKind, World, WorldOptions};

use super::exactly_once::{CallResult, ClientId, ExactlyOnce};
use super::fixture::Fixture;
use super::node::Command;
use super::register::{Answer, Key, Op, RegisterRequest, RegisterService, Reply, Ticket};
use super::setting::{MAIN, Setting};

const TICK: Duration = Duration::from_micros(100);
/// The number of calls over which each measurement is averaged.
const CALLS: u32 = 200;
/// The number of runs over which the failover time is averaged.
const FAILOVER_RUNS: u32 = 20;
/// The number of write bursts. Each burst consists of 1,000 writes.
const BURSTS: u32 = 20;
/// A timeout that exceeds any outage.
const LIMIT: Duration = Duration::from_secs(20);
/// The key that the client writes to.
const BUSY: Key = 1;
/// A key that is never written.
const QUIET: Key = 2;

/// A table with one row per measurement: its name, the Raft result and the chain result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Comparison {
    /// The formatted rows.
    pub rows: Vec<[String; 3]>,
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| | Raft | chain |\n| --- | --: | --: |")?;
        self.rows
            .iter()
            .try_for_each(|[what, raft, chain]| writeln!(f, "| {what} | {raft} | {chain} |"))
    }
}

/// Measures both protocols.
pub fn compare(seed: u64) -> Comparison {
    let raft = Client::measure(seed, OnRaft::new);
    let chain = Client::measure(seed, OnChain::new);
    let rows = raft.into_iter().zip(chain);
    Comparison { rows: rows.map(|((what, raft), (_, chain))| [what, raft, chain]).collect() }
}

/// Traces a write and a read on Raft, before and after the leader's machine dies.
pub fn trace_raft(seed: u64) -> Vec<TraceEvent> {
    let mut client = Client::new(OnRaft::new(seed));
    let notes = client.demonstrate();
    merge(&notes, client.carrier.0.trace())
}

/// Traces the same calls on a chain, before and after the head's machine dies.
pub fn trace_chain(seed: u64) -> Vec<TraceEvent> {
    let mut client = Client::new(OnChain(Fixture::of(seed, Setting::quiet(3), true)));
    let notes = client.demonstrate();
    merge(&notes, client.carrier.0.cluster().trace())
}

fn merge(first: &[TraceEvent], second: &[TraceEvent]) -> Vec<TraceEvent> {
    let mut events = [first, second].concat();
    events.sort_by_key(|event| event.at);
    events
}

/// A protocol that replicates the registers.
trait Protocol {
    fn nodes(&self) -> Vec<NodeId>;
    /// The node that orders writes: Raft's leader or the chain's head.
    fn orders(&self) -> Option<NodeId>;
    fn now(&self) -> Time;
    fn request(&mut self, node: NodeId, question: (Ticket, RegisterRequest));
    fn pass(&mut self) -> Vec<Reply>;
    fn messages(&self) -> u64;
    fn syncs(&self) -> u64;
    /// Kills a node. If `noticed` is true, its connections close, as they do when a process
    /// crashes.
    fn kill(&mut self, node: NodeId, noticed: bool);
}

struct OnRaft(World<RegisterService>);

impl OnRaft {
    fn new(seed: u64) -> Self {
        let sync_min = Duration::from_nanos(1);
        let sync_max = Duration::from_millis(4);
        let store = StoreOptions { sync_min, sync_max, ..StoreOptions::default() };
        let options = WorldOptions { store, trace: true, ..WorldOptions::production() };
        Self(World::new(seed, options, |node, seed| {
            (ExactlyOnce::default(), RegisterService::new(node, seed >> 32))
        }))
    }

    fn count(&self, is_one: impl Fn(&TraceEventKind) -> bool) -> u64 {
        self.0.trace().iter().filter(|event| is_one(&event.what)).count() as u64
    }
}

impl Protocol for OnRaft {
    fn nodes(&self) -> Vec<NodeId> {
        self.0.ids().into_iter().filter(|id| self.0.is_up(*id)).collect()
    }

    fn orders(&self) -> Option<NodeId> {
        self.0.leader()
    }

    fn now(&self) -> Time {
        self.0.now()
    }

    fn request(&mut self, node: NodeId, question: (Ticket, RegisterRequest)) {
        self.0.request(node, question).expect("no property is violated");
    }

    fn pass(&mut self) -> Vec<Reply> {
        let next = self.0.now() + TICK;
        self.0.run_until(next).expect("no property is violated");
        self.0.take_replies().into_iter().map(|(_, reply)| reply).collect()
    }

    fn messages(&self) -> u64 {
        self.count(|what| matches!(what, TraceEventKind::Sent { .. }))
    }

    fn syncs(&self) -> u64 {
        self.count(|what| matches!(what, TraceEventKind::Durable { .. }))
    }

    fn kill(&mut self, node: NodeId, noticed: bool) {
        self.0.crash(node, noticed);
    }
}

struct OnChain(Fixture);

impl OnChain {
    fn new(seed: u64) -> Self {
        // The simulator closes a dead host's link at a random moment within `link_silence`. A real server
        // waits a whole second, by which time the host counts as silent anyway. The long value keeps the link
        // from closing earlier.
        let link_silence = Some(Duration::from_secs(3_600));
        let setting =
            Setting { short_leases_at: Some(Time::ZERO), link_silence, ..Setting::quiet(3) };
        Self(Fixture::of(seed, setting, false))
    }
}

impl Protocol for OnChain {
    fn nodes(&self) -> Vec<NodeId> {
        self.0.setting().members().filter(|id| self.0.status(*id).is_some()).collect()
    }

    fn orders(&self) -> Option<NodeId> {
        let head = |id: &NodeId| self.0.status(*id).is_some_and(|status| status.head);
        if self.0.is_whole(MAIN) { self.nodes().into_iter().find(head) } else { None }
    }

    fn now(&self) -> Time {
        self.0.now()
    }

    fn request(&mut self, node: NodeId, question: (Ticket, RegisterRequest)) {
        self.0.command(node, Command::Client(question));
    }

    fn pass(&mut self) -> Vec<Reply> {
        self.0.step(TICK)
    }

    fn messages(&self) -> u64 {
        self.0.hosts().sent
    }

    fn syncs(&self) -> u64 {
        self.0.setting().members().map(|id| self.0.volume(id).syncs).sum()
    }

    fn kill(&mut self, node: NodeId, noticed: bool) {
        if noticed { self.0.kill(node) } else { self.0.crash(node) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Victim {
    Leader,
    /// The leader's process crashes, so the other nodes see its connections close.
    LeadersProcess,
    Another,
}

struct Client<C> {
    carrier: C,
    id: ClientId,
    number: u64,
    ticket: Ticket,
    answered: BTreeMap<Ticket, Time>,
    /// Messages per second while idle.
    idle: f64,
}

impl<C: Protocol> Client<C> {
    fn measure(seed: u64, carrier: impl Fn(u64) -> C) -> Vec<(String, String)> {
        let mut client = Self::new(carrier(seed));
        let mut rows = client.latencies();
        rows.extend(client.pipeline());
        for dies in [Victim::Leader, Victim::LeadersProcess, Victim::Another] {
            let worlds = (seed..).take(FAILOVER_RUNS as usize).map(&carrier);
            let stops: Vec<_> = worlds.map(|world| Self::new(world).death(dies)).collect();
            let writes = stops.iter().map(|(writes, _)| *writes).sum::<Duration>() / FAILOVER_RUNS;
            let reads = stops.iter().map(|(_, reads)| *reads).sum::<Duration>() / FAILOVER_RUNS;
            let what = match dies {
                Victim::Leader => "the leader's or head's machine dies",
                Victim::LeadersProcess => "only its process dies",
                Victim::Another => "another node's machine dies",
            };
            rows.push((format!("{what}: writes stop for"), millis(writes)));
            rows.push((format!("{what}: reads at the others stop for"), millis(reads)));
        }
        rows
    }

    fn new(carrier: C) -> Self {
        let id = ClientId(Default::default());
        let answered = BTreeMap::new();
        let mut client = Self { carrier, id, number: 0, ticket: 0, answered, idle: 0.0 };
        while client.carrier.orders().is_none() {
            client.pass();
        }
        // Wait for the cluster to become ready by making a first call.
        let node = client.carrier.orders().expect("it was there");
        client.ticket += 1;
        client.carrier.request(node, (client.ticket, RegisterRequest::Open));
        client.id = loop {
            let opened = client.pass().into_iter().find_map(|(_, _, answer)| match answer {
                Answer::Completed(CallResult::Opened(id)) => Some(id),
                _ => None,
            });
            if let Some(id) = opened {
                break id;
            }
        };
        let began = client.carrier.now();
        let before = client.carrier.messages();
        while client.carrier.now().since(began) < Duration::from_secs(5) {
            client.pass();
        }
        client.idle = (client.carrier.messages() - before) as f64 / 5.0;
        client
    }

    fn another(&self, node: NodeId) -> NodeId {
        let others = self.carrier.nodes().into_iter().rev();
        others.into_iter().find(|other| *other != node).expect("there are three")
    }

    fn pass(&mut self) -> Vec<Reply> {
        let replies = self.carrier.pass();
        let now = self.carrier.now();
        let answers = replies.iter().filter(|(_, _, answer)| *answer != Answer::Refused);
        self.answered.extend(answers.map(|(ticket, ..)| (*ticket, now)));
        replies
    }

    fn ask(&mut self, node: NodeId, ask: RegisterRequest) -> Ticket {
        self.ticket += 1;
        self.carrier.request(node, (self.ticket, ask));
        self.ticket
    }

    fn write(&mut self, node: NodeId) -> Ticket {
        self.number += 1;
        let client = self.id;
        let number = self.number;
        self.ask(node, RegisterRequest::Do { client, number, key: BUSY, op: Op::Write(number) })
    }

    fn read(&mut self, node: NodeId, key: Key) -> Ticket {
        self.ask(node, RegisterRequest::Read { key, staleness_max: Duration::ZERO })
    }

    fn wait(&mut self, ticket: Ticket) -> Duration {
        let began = self.carrier.now();
        while !self.answered.contains_key(&ticket) && self.carrier.now().since(began) < LIMIT {
            self.pass();
        }
        self.carrier.now().since(began)
    }

    /// Returns the mean latency and message count of sequential calls.
    fn mean(&mut self, mut call: impl FnMut(&mut Self) -> Ticket) -> (Duration, f64) {
        let began = self.carrier.now();
        let before = self.carrier.messages();
        let mut took = Duration::ZERO;
        for _ in 0..CALLS {
            let ticket = call(self);
            took += self.wait(ticket);
        }
        let idle = self.idle * self.carrier.now().since(began).as_secs_f64();
        let sent = (self.carrier.messages() - before) as f64 - idle;
        (took / CALLS, (sent / f64::from(CALLS)).max(0.0))
    }

    fn latencies(&mut self) -> Vec<(String, String)> {
        let orders = self.carrier.orders().expect("it is whole");
        let other = self.another(orders);
        let before = self.carrier.syncs();
        let idle = self.idle;
        let (own, messages) = self.mean(|client| client.write(orders));
        let syncs = (self.carrier.syncs() - before) as f64 / f64::from(CALLS);
        let (away, _) = self.mean(|client| client.write(other));
        let (read, _) = self.mean(|client| client.read(orders, QUIET));
        let (read_away, asked) = self.mean(|client| client.read(other, QUIET));
        let (dirty, _) = self.mean(|client| {
            _ = client.write(orders);
            // Wait until the write is in flight.
            (0..8).for_each(|_| _ = client.pass());
            client.read(orders, BUSY)
        });
        let rows = [
            ("a write at the leader or head", millis(own)),
            ("a write at another node", millis(away)),
            ("messages for a write", format!("{messages:.1}")),
            ("syncs for a write", format!("{syncs:.1}")),
            ("a read at the leader or head", millis(read)),
            ("a read at another node", millis(read_away)),
            ("messages for a read at another node", format!("{asked:.1}")),
            ("a read while the object is written", millis(dirty)),
            ("messages per second while idle", format!("{idle:.0}")),
        ];
        rows.into_iter().map(|(what, value)| (what.to_owned(), value)).collect()
    }

    fn pipeline(&mut self) -> Vec<(String, String)> {
        let orders = self.carrier.orders().expect("it is whole");
        let messages = self.carrier.messages();
        let syncs = self.carrier.syncs();
        let took: Duration = (0..BURSTS)
            .map(|_| {
                let writes: Vec<Ticket> = (0..1_000).map(|_| self.write(orders)).collect();
                self.wait(*writes.last().expect("there are some"))
            })
            .sum();
        let each = |count: u64| (count as f64 / f64::from(BURSTS)).round();
        let messages = each(self.carrier.messages() - messages);
        let syncs = each(self.carrier.syncs() - syncs);
        vec![
            ("1,000 writes at once".to_owned(), millis(took / BURSTS)),
            ("their messages and syncs".to_owned(), format!("{messages} and {syncs}")),
        ]
    }

    /// Makes the calls that appear in both traces. Returns trace annotations that show how long the
    /// calls took.
    fn demonstrate(&mut self) -> Vec<TraceEvent> {
        let leader = self.carrier.orders().expect("it is whole");
        let write = self.write(leader);
        let mut notes = vec![(self.wait(write), self.carrier.now(), "a write took")];
        let read = self.read(self.another(leader), BUSY);
        notes.push((self.wait(read), self.carrier.now(), "a read at another node took"));
        let died = self.carrier.now();
        let (writes, reads) = self.death(Victim::Leader);
        notes.push((reads, died + reads, "reads resumed after"));
        notes.push((writes, died + writes, "writes resumed after"));
        // Keep running for a while, so that the trace shows the recovered cluster.
        while self.carrier.now().since(died) < Duration::from_secs(3) {
            self.pass();
        }
        let event = |(took, at, what)| {
            let text = format!("{what} {}", millis(took));
            TraceEvent { at, what: TraceEventKind::Note { node: None, text } }
        };
        notes.into_iter().map(event).collect()
    }

    /// Kills a node and measures the outage on the surviving nodes. Returns the stall time for
    /// writes and the stall time for reads of an unrelated object.
    fn death(&mut self, dies: Victim) -> (Duration, Duration) {
        let leader = self.carrier.orders().expect("it is whole");
        let victim = if dies == Victim::Another { self.another(leader) } else { leader };
        self.carrier.kill(victim, dies == Victim::LeadersProcess);
        let left: Vec<NodeId> = self.carrier.nodes();
        let reads: Vec<Ticket> = left.iter().map(|node| self.read(*node, QUIET)).collect();
        let began = self.carrier.now();
        let mut write = self.write(left[0]);
        // If the node abandons the call, retry with the same sequence number.
        while self.wait_for(write, Duration::from_secs(2)).is_none() {
            self.number -= 1;
            write = self.write(left[0]);
        }
        let writes = self.answered[&write].since(began);
        reads.iter().for_each(|read| _ = self.wait(*read));
        let answered = reads.iter().map(|read| self.answered.get(read).map(|at| at.since(began)));
        (writes, answered.map(|took| took.unwrap_or(LIMIT)).max().unwrap_or_default())
    }

    fn wait_for(&mut self, ticket: Ticket, timeout: Duration) -> Option<Time> {
        let began = self.carrier.now();
        while !self.answered.contains_key(&ticket) && self.carrier.now().since(began) < timeout {
            self.pass();
        }
        self.answered.get(&ticket).copied()
    }
}

fn millis(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_traces_show_messages_and_a_successor_after_the_crash() {
        for (trace, role) in [(trace_raft(1), "Leader"), (trace_chain(1), "Head")] {
            let after =
                trace.iter().skip_while(|it| !matches!(it.what, TraceEventKind::Crashed { .. }));
            let json: String = after.map(TraceEvent::to_json).collect();
            assert!(json.contains(&format!(r#""role":"{role}""#)) && json.contains("Append"));
        }
    }

    /// Checks a claim made in `docs/internals/chain.md`: unlike in Raft, every node of a chain can serve
    /// reads without sending messages.
    #[test]
    fn a_read_at_another_node_costs_messages_on_raft_but_not_on_the_chain() {
        let Comparison { rows } = compare(1);
        let row = |what: &str| rows.iter().find(|row| row[0] == what).expect("it was measured");
        assert_eq!(row("messages for a read at another node")[2], "0.0");
        assert_ne!(row("messages for a read at another node")[1], "0.0");
    }
}
