//! The lessons that run the example in `counter`.

use std::convert::Infallible;
use std::io::Read;
use std::time::Duration;

use quorate_contracts::{
    BadSnapshot, LogIndex, NodeId, Progress, RaftService, RequestId, Service, ServiceInput,
    ServiceOutput, Snapshottable, StateMachine, Time, WireFormat,
};
use quorate_sim::WorldOptions;

use crate::counter::{Change, Counter, Request, Server, Write};
use crate::register::History;
use crate::stage::{A, B, N1, N2, Stage};
use crate::story::{Story, Verdict};
use crate::{Lesson, Plan, Rule, Variant};

const SETTLE: Duration = Duration::from_millis(150);

pub(crate) const TWO_COPIES: Lesson = Lesson {
    name: "two-copies",
    question: "Why not send each write to every replica?",
    rule: Some(Rule {
        name: "common-order",
        statement: "one server orders the writes, and all replicas apply them in that order.",
        code: ("append_entries", "crates/replication/raft/src/follower.rs"),
        defeat: "the lesson gives each write straight to both state machines, as it arrives.",
    }),
    plan: Plan::Function(two_copies),
};

fn two_copies(story: &mut Story, variant: Variant) -> Verdict {
    let mut stage = counters(story, 2);
    stage.story.step("A is near n1, and B is near n2. Both write at the same time.");
    let writes = [(A, N1, Change::Set(10)), (B, N2, Change::Add(1))];
    let values = if variant == Variant::With {
        for (client, near, change) in writes {
            stage.story.message(client, near, describe(change));
            stage.request(near, Request::Write(RequestId(client.0), write(client, 1, change)));
        }
        stage.run(SETTLE);
        if let Some(leader) = stage.world.leader() {
            stage
                .story
                .rule(format!("{leader} leads, and its log puts the two writes in one order."));
        }
        for (node, (id, value)) in stage.world.take_replies() {
            stage.story.message(node, NodeId(id.0), describe_reply(value));
        }
        stage.world.up().map(|replica| replica.machine().value).collect()
    } else {
        let mut copies = [Counter::default(), Counter::default()];
        let far = writes.map(|(client, near, change)| (client, NodeId(3 - near.0), change));
        for (client, node, change) in writes.into_iter().chain(far) {
            stage.story.message(client, node, describe(change));
            stage.story.defeat("The replicas apply each write at once, without the log.");
            let copy = &mut copies[node.0 as usize - 1];
            copy.apply(LogIndex::ZERO, &write(client, 1, change).encoded(), &mut Vec::new());
            stage.story.show(node, show(copy));
        }
        Vec::from(copies.map(|copy| copy.value))
    };
    story.step("Both replicas have applied both writes.");
    story.table();
    match values[..] {
        [first, second] if first == second => Ok(format!("both replicas hold {first}.")),
        _ => Err(format!("the replicas hold different values: {values:?}.")),
    }
}

pub(crate) const STALE_READ: Lesson = Lesson {
    name: "stale-read",
    question: "What is linearizable, and why can a leader not just read?",
    rule: Some(Rule {
        name: "read-barrier",
        statement: "before a read, a majority confirms that the leader still leads.",
        code: ("confirm_reads", "crates/replication/raft/src/read_index.rs"),
        defeat: "the lesson reads the server's state machine directly.",
    }),
    plan: Plan::Function(stale_read),
};

fn stale_read(story: &mut Story, variant: Variant) -> Verdict {
    let mut stage = counters(story, 3);
    let mut history = History::default();
    let mut set = |stage: &mut Stage<Server>, node, value| {
        let (began, change) = (history.begin_write(A, value), Change::Set(value));
        let request = Request::Write(RequestId(value), write(A, value, change));
        if call(stage, A, node, request).is_some() {
            history.end_write(began);
        }
    };
    stage.story.step("A writes at the leader, n1.");
    set(&mut stage, N1, 1);
    stage.story.step("The network cuts n1 off. The others elect a leader, and A writes there.");
    stage.isolate(N1);
    stage.run_until(|world| world.leader().is_some_and(|leader| leader != N1));
    let leader = stage.world.leader().unwrap_or(N2);
    set(&mut stage, leader, 2);
    stage.run(SETTLE);
    stage.story.table();
    stage.story.step("Then B reads at n1. If n1 refuses, B tries the new leader.");
    let read = Request::Read(RequestId(9));
    let found = if variant == Variant::With {
        call(&mut stage, B, N1, read).or_else(|| call(&mut stage, B, leader, read))
    } else {
        stage.story.message(B, N1, "read");
        stage.story.defeat("The lesson answers from n1's state machine, without a barrier.");
        let found = stage.world.replica(N1).map(|replica| replica.machine().value);
        stage.story.message(N1, B, describe_reply(found));
        found
    };
    history.read(B, found.ok_or("no server answers the read.")?);
    history.check(story)
}

pub(crate) const SNAPSHOT: Lesson = Lesson {
    name: "snapshot",
    question: "What belongs in a snapshot?",
    rule: Some(Rule {
        name: "saved-replies",
        statement: "a snapshot also holds each client's last call and its reply.",
        code: ("begin_snapshot", "crates/testing/lessons/src/counter.rs"),
        defeat: "the example's state machine saves only its value.",
    }),
    plan: Plan::Function(snapshot),
};

fn snapshot(story: &mut Story, variant: Variant) -> Verdict {
    let omit: fn(&mut Counter) = match variant {
        Variant::With => |_| {},
        Variant::Without => |saved| saved.replies.clear(),
    };
    let mut options = WorldOptions { nodes: 1, ..WorldOptions::default() };
    (options.limits.snapshot_entries, options.limits.trailing_entries) = (1, 0);
    let show = |Lossy(counter, _): &Lossy| {
        let mut calls =
            counter.replies.values().map(|(call, reply)| format!("call {call} got {reply}"));
        format!("{}; remembers: {}", show(counter), calls.next().unwrap_or("nothing".into()))
    };
    let mut stage = Stage::new(story, options, move |node, _| lossy(node, omit), show);
    stage.story.lane(A, "A");
    let increment = |id| Request::Write(RequestId(id), write(A, 1, Change::Add(1)));
    stage.story.step("A increments the counter, but the reply is lost.");
    stage.story.message(A, N1, "call 1: add 1");
    stage.request(N1, increment(1));
    let (_, (_, reply)) = stage.replies()[0];
    stage.story.lost_message(N1, A, describe_reply(reply));
    stage.story.table();
    stage.story.step("n1 replaces its log with a snapshot, crashes, and restarts.");
    stage.run(SETTLE);
    let covered = stage.world.replica(N1).and_then(|replica| replica.raft().snapshot_index());
    stage.story.act(N1, "save", &format!("a snapshot up to index {}", covered.unwrap_or_default()));
    if variant == Variant::Without {
        stage.story.defeat("The snapshot has the value, but not the replies.");
    }
    stage.world.crash(N1, true);
    stage.story.crash(N1);
    stage.world.restart(N1);
    stage.run_until(|world| world.leader().is_some());
    stage.run(SETTLE);
    stage.story.act(N1, "restart", "from the snapshot");
    stage.story.table();
    stage.story.step("A does not know whether its call ran, so it repeats the call.");
    stage.story.message(A, N1, "call 1: add 1");
    let saved = stage.world.replica(N1).and_then(|it| it.machine().0.replies.get(&A.0).copied());
    if let Some((call, _)) = saved {
        stage
            .story
            .rule(format!("n1 has restored its reply to call {call}, and does not add again."));
    }
    stage.request(N1, increment(2));
    let (_, (_, reply)) = stage.replies()[0];
    stage.story.message(N1, A, describe_reply(reply));
    crate::rpc::check_one_increment(reply.unwrap_or(0))
}

fn counters(story: &mut Story, nodes: u64) -> Stage<'_, Server> {
    let options = WorldOptions { nodes, ..WorldOptions::default() };
    let stage = Stage::new(story, options, |node, _| (Counter::default(), Server(node)), show);
    stage.story.lane(A, "A");
    stage.story.lane(B, "B");
    stage
}

fn call(stage: &mut Stage<Server>, client: NodeId, node: NodeId, request: Request) -> Option<u64> {
    let text = match request {
        Request::Write(_, write) => describe(write.change),
        Request::Read(_) => "read".into(),
    };
    let is_read = matches!(request, Request::Read(_));
    stage.story.message(client, node, text);
    stage.request(node, request);
    let reply = stage.replies().pop().and_then(|(_, (_, reply))| reply);
    if is_read && reply.is_none() {
        stage.story.rule(format!("No majority confirms that {node} leads, so it must not answer."));
    }
    stage.story.message(node, client, describe_reply(reply));
    reply
}

fn write(client: NodeId, call: u64, change: Change) -> Write {
    Write { client: client.0, call, change }
}

fn show(counter: &Counter) -> String {
    format!("value {}", counter.value)
}

fn describe(change: Change) -> String {
    match change {
        Change::Add(amount) => format!("add {amount}"),
        Change::Set(value) => format!("set {value}"),
    }
}

fn describe_reply(reply: Option<u64>) -> String {
    reply.map_or("refused".into(), |value| format!("value {value}"))
}

/// The example, with a function that removes something from each snapshot.
#[derive(Default)]
struct Lossy(Counter, Option<fn(&mut Counter)>);

struct LossyServer(Server);

fn lossy(node: NodeId, omit: fn(&mut Counter)) -> (Lossy, LossyServer) {
    (Lossy(Counter::default(), Some(omit)), LossyServer(Server(node)))
}

impl StateMachine for Lossy {
    type Outcome = u64;
    type Event = Infallible;

    fn apply(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<Infallible>) -> u64 {
        self.0.apply(at, command, events)
    }

    /// Leaves out the replies. Otherwise the simulator would stop the lesson before the retry.
    fn digest(&self) -> u64 {
        self.0.value
    }
}

impl Snapshottable for Lossy {
    fn begin_snapshot(&mut self) {
        self.0.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let mut whole = Vec::new();
        self.0.snapshot_slice(bytes, &mut whole);
        let mut saved = Counter::from_slice(&whole).expect("a snapshot decodes");
        self.1.into_iter().for_each(|omit| omit(&mut saved));
        saved.append_to(out);
        Progress::Done
    }

    fn restore_slice(
        &mut self,
        file: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        self.0.restore_slice(file, bytes)
    }

    fn blank(&self) -> Self {
        Self(Counter::default(), self.1)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.0.snapshot_bytes_estimate()
    }
}

/// Passes only writes to the example's server.
impl Service for LossyServer {
    type Machine = Lossy;
    type Message = Infallible;
    type Request = Request;
    type Reply = (RequestId, Option<u64>);

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<Self>,
        machine: &Lossy,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        use ServiceInput::{Applied, Requested};
        let input = match input {
            Requested(request) => Requested(request),
            Applied { at, id, outcome, events } => Applied { at, id, outcome, events },
            _ => return,
        };
        let mut outputs = Vec::new();
        self.0.step(now, input, &machine.0, &mut outputs);
        out.extend(outputs.into_iter().filter_map(|output| match output {
            ServiceOutput::Propose(proposal) => Some(ServiceOutput::Propose(proposal)),
            ServiceOutput::Reply(reply) => Some(ServiceOutput::Reply(reply)),
            _ => None,
        }));
    }
}

impl RaftService for LossyServer {}

#[cfg(test)]
mod tests {
    use quorate_sim::{CoveragePoint, Violation, World};

    use super::*;

    /// A first test, as a user would write it: default options, a write every 20 ms, and ten crashes.
    fn run<S>(seed: u64, make: fn(NodeId, u64) -> (S::Machine, S)) -> Result<World<S>, Violation>
    where
        S: RaftService<Request = Request> + 'static,
    {
        let mut world = World::new(seed, WorldOptions::default(), make);
        for step in 1..=1_000 {
            if let Some(leader) = world.leader() {
                let increment = write(A, step, Change::Add(1));
                world.request(leader, Request::Write(RequestId(step), increment))?;
            }
            match step % 100 {
                10 => world.crash(NodeId(1 + step / 100 % 3), true),
                90 => world.restart_all(),
                _ => {}
            }
            world.run_for(Duration::from_millis(20))?;
        }
        Ok(world)
    }

    #[test]
    fn the_simulators_defaults_send_and_restore_the_examples_snapshots() {
        for seed in 1..=3 {
            let world = run(seed, |node, _| (Counter::default(), Server(node))).unwrap();
            assert!(world.up().all(|replica| replica.machine().value > 500), "seed {seed}");
            for point in [CoveragePoint::StartedFromSnapshot, CoveragePoint::SnapshotInstalled] {
                assert!(world.situations().count(point) > 0, "seed {seed}: {}", point.name());
            }
        }
    }

    #[test]
    fn the_simulators_defaults_catch_a_snapshot_that_loses_the_count() {
        for seed in 1..=10 {
            let broken = run(seed, |node, _| lossy(node, |saved| saved.value = 0));
            assert!(broken.is_err(), "seed {seed}");
        }
        assert!(run(1, |node, _| lossy(node, |_| {})).is_ok());
    }
}
