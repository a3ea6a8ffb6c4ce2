//! Tests of single exchanges between a leader and a node. The simulator covers whole jobs.

use quorate_contracts::{LogIndex, NodeId, RequestId, StateMachine, Term, Time};

use super::feeds::UPDATE_BYTES;
use super::*;
use crate::api::{JobSpec, Split};
use crate::command::{Ending, Start};
use crate::driver::{Action, Event};
use crate::machine::Jobs;
use crate::server::Config;

const NODE: NodeId = NodeId(9);

struct Leader {
    jobs: Jobs,
    feeds: Feeds,
}

impl Leader {
    fn elected(term: u64) -> Self {
        let mut feeds = Feeds::default();
        feeds.connect(NODE);
        feeds.change_leader(Some(Term(term)));
        Self { jobs: Jobs::default(), feeds }
    }

    fn confirmed(term: u64) -> Self {
        let mut leader = Self::elected(term);
        let barrier = leader.feeds.ask(Time::ZERO, RequestId(1));
        leader.feeds.confirm(barrier);
        leader
    }

    fn log(&mut self, command: Command) {
        let proposal = command.to_proposal(NodeId(1), RequestId(1));
        let mut events = Vec::new();
        self.jobs.apply(LogIndex(self.jobs.applied() + 1), proposal.command(), &mut events);
        self.feeds.record(&events);
    }

    /// Submits a job with two maps and one reduce.
    fn submit(&mut self, definition: String) {
        let token = self.jobs.submitted().to_string();
        let user = "ada".into();
        let output = token.clone();
        let splits = vec![Split::default(); 2];
        let spec =
            JobSpec { token, user, output, definition, splits, reduces: 1, ..JobSpec::default() };
        self.log(Command::Submit(Box::new(spec)));
    }

    fn start(&mut self, id: &str, node: u64) {
        let id = id.parse().unwrap();
        let worker = WorkerId { node: NodeId(node), session: 7 };
        self.log(Command::Start(vec![Start { id, worker, is_rack_local: false }]));
    }

    fn finish(&mut self, id: &str) {
        self.log(Command::End(id.parse().unwrap(), done()));
    }

    /// The next update, after a trip through its encoding.
    fn update(&mut self) -> Option<Update> {
        let (_, update) = self.feeds.take_updates(&self.jobs).pop()?;
        self.feeds.acknowledge(NODE);
        Some(Update::from_slice(&update.encoded()).unwrap())
    }
}

fn done() -> Ending {
    Ending::Done { counters: Default::default(), ran_ms: 5, is_published: false }
}

fn node() -> RemoteWorker {
    let worker_timeout = std::time::Duration::from_secs(3);
    RemoteWorker::new(Config { node: NODE, session: 7, slots: 2, worker_timeout })
}

/// Delivers an update, and describes the node's actions.
fn deliver(node: &mut RemoteWorker, voter: u64, update: Option<Update>) -> Vec<String> {
    node.link(NodeId(voter), LinkInput::Message(update.expect("an update is due")));
    let describe = |output| match output {
        RemoteOutput::Action(Action::Run(work)) => Some(format!("run {}", work.id)),
        RemoteOutput::Action(Action::Fetch { node, maps, .. }) => Some(format!("{maps:?} {node}")),
        RemoteOutput::Action(other) => Some(format!("{other:?}")),
        RemoteOutput::Send(..) => None,
    };
    node.poll(Time::ZERO).into_iter().filter_map(describe).collect()
}

#[test]
fn a_leader_sends_nothing_before_its_read_barrier() {
    let mut leader = Leader::elected(1);
    leader.feeds.ask(Time::ZERO, RequestId(1));
    leader.feeds.confirm(RequestId(2));
    assert!(leader.update().is_none());
    leader.feeds.confirm(RequestId(1));
    assert!(leader.update().is_some());
}

#[test]
fn without_jobs_nothing_follows_the_first_update() {
    let mut leader = Leader::confirmed(1);
    let mut node = node();
    node.link(NodeId(1), LinkInput::Connected);
    assert!(deliver(&mut node, 1, leader.update()).is_empty());
    assert!(leader.update().is_none());
    assert_eq!((leader.feeds.deadline(), node.deadline()), (None, None));
}

#[test]
fn a_node_learns_of_other_nodes_maps_only_while_it_has_a_reduce_task() {
    let mut leader = Leader::confirmed(1);
    let mut node = node();
    leader.submit("sort".into());
    assert!(deliver(&mut node, 1, leader.update()).is_empty());
    leader.start("1-map-0.0", 4);
    leader.start("1-map-1.0", 5);
    leader.finish("1-map-0.0");
    assert!(leader.update().is_none());

    leader.start("1-reduce-0.0", NODE.0);
    assert_eq!(deliver(&mut node, 1, leader.update()), ["[1-map-0.0] n4"]);
    leader.finish("1-map-1.0");
    let update = leader.update().unwrap();
    assert_eq!(update.outputs[&1], [(1, Some((0, NodeId(5))))]);
    assert!(update.assignments.is_empty() && update.definitions.is_empty());
    assert_eq!(deliver(&mut node, 1, Some(update)), ["[1-map-1.0] n5"]);
}

#[test]
fn a_deposed_leader_cannot_make_a_node_repeat_an_attempt() {
    let [mut old, mut new] = [1, 2].map(Leader::confirmed);
    let mut node = node();
    for leader in [&mut old, &mut new] {
        leader.submit("sort".into());
        leader.start("1-map-0.0", NODE.0);
    }
    assert_eq!(deliver(&mut node, 2, new.update()), ["run 1-map-0.0"]);
    node.handle(Time::ZERO, "1-map-0.0".parse().unwrap(), Event::Ended(done()));
    new.finish("1-map-0.0");
    assert!(deliver(&mut node, 2, new.update()).is_empty());
    assert!(deliver(&mut node, 1, old.update()).is_empty());
}

#[test]
fn large_definitions_arrive_one_at_a_time() {
    let mut leader = Leader::confirmed(1);
    let mut node = node();
    for job in 1..=2 {
        leader.submit("x".repeat(UPDATE_BYTES));
        leader.start(&format!("{job}-map-0.0"), NODE.0);
    }
    let first = leader.feeds.take_updates(&leader.jobs).pop().map(|(_, update)| update);
    assert!(leader.feeds.take_updates(&leader.jobs).is_empty(), "one update is in flight");
    assert_eq!(deliver(&mut node, 1, first), ["run 1-map-0.0"]);
    assert!(leader.feeds.acknowledge(NODE));
    assert_eq!(deliver(&mut node, 1, leader.update()), ["run 2-map-0.0"]);
}
