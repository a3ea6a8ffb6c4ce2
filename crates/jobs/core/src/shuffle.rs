//! Plans the fetches of a reduce task. Each map task's output is fetched exactly once, from its
//! current winning attempt.
//!
//! A reduce task fetches from a few nodes at a time, over one connection to each. Every reduce task
//! visits the nodes in its own random order, so that they do not all begin at the same node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, Time};

use crate::agenda::Agenda;
use crate::api::TaskFailure;
use crate::driver::Action;
use crate::ids::AttemptId;
use crate::limits::{FETCH_MAPS_MAX, FETCHES_MAX};

const RETRY: Duration = Duration::from_millis(150);
/// After this many consecutive failed fetches, the output is reported lost.
const FAILURES_MAX: u32 = 3;
/// If fetching fails for this many attempts of the same map task, and nothing arrives from other
/// nodes meanwhile, the reduce attempt fails, because this node is probably at fault.
const REPORTS_MAX: usize = 3;

pub(crate) struct Shuffle {
    reduce: AttemptId,
    /// The node that runs the reduce task.
    node: NodeId,
    /// The map tasks that still need to be fetched, and whose source is not known.
    missing: BTreeSet<u32>,
    /// The number of map outputs that the driver has copied.
    copied: usize,
    sources: BTreeMap<NodeId, Source>,
    reported: BTreeSet<AttemptId>,
}

#[derive(Default)]
struct Source {
    /// The map tasks for the next fetch. Their output may have moved since they were added.
    queued: Vec<u32>,
    in_flight: Vec<AttemptId>,
    failures: u32,
    retry_at: Time,
}

impl Source {
    fn is_done(&self) -> bool {
        self.queued.is_empty() && self.in_flight.is_empty()
    }
}

impl Shuffle {
    pub(crate) fn new(reduce: AttemptId, node: NodeId, maps: u32) -> Self {
        let (sources, reported) = Default::default();
        Self { reduce, node, missing: (0..maps).collect(), copied: 0, sources, reported }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.sources.values().all(Source::is_done)
    }

    /// If a map's output were missing or repeated, the reduce task would write wrong output.
    pub(crate) fn check_input(&self, maps: u32) {
        let Self { reduce, copied, .. } = self;
        assert!(
            *copied == maps as usize,
            "Whole input: {reduce} needs {maps} map outputs, and has {copied}"
        );
    }

    pub(crate) fn fetch(&mut self, now: Time, jobs: &impl Agenda, out: &mut Vec<Action>) {
        let busy = self.sources.values().filter(|source| !source.in_flight.is_empty()).count();
        if busy >= FETCHES_MAX {
            return;
        }
        self.missing.retain(|map| {
            let Some((_, node)) = jobs.output(self.reduce.job, *map) else { return true };
            self.sources.entry(node).or_default().queued.push(*map);
            false
        });
        let ready = self.ready_sources(now).into_iter();
        out.extend(ready.filter_map(|node| self.begin(node, jobs)).take(FETCHES_MAX - busy));
    }

    /// The nodes that can be asked, in this task's order. Those that have just failed come last.
    fn ready_sources(&self, now: Time) -> Vec<NodeId> {
        let is_ready =
            |it: &Source| !it.queued.is_empty() && it.in_flight.is_empty() && it.retry_at <= now;
        let rank =
            |node: NodeId| Random::new((u64::from(self.reduce.task) << 32) ^ node.0).next_u64();
        let ready = self.sources.iter().filter(|(_, source)| is_ready(source));
        let mut ranked: Vec<_> =
            ready.map(|(node, it)| (it.failures, rank(*node), *node)).collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(.., node)| node).collect()
    }

    fn begin(&mut self, node: NodeId, jobs: &impl Agenda) -> Option<Action> {
        let reduce = self.reduce;
        let source = self.sources.get_mut(&node)?;
        for task in std::mem::take(&mut source.queued) {
            match jobs.output(reduce.job, task).filter(|(_, holder)| *holder == node) {
                Some((map, _)) if source.in_flight.len() < FETCH_MAPS_MAX => {
                    source.in_flight.push(map)
                }
                _ => _ = self.missing.insert(task),
            }
        }
        let maps = source.in_flight.clone();
        (!maps.is_empty()).then_some(Action::Fetch { reduce, node, maps })
    }

    /// Asks a busy node again later. That is not a failure.
    pub(crate) fn defer(&mut self, now: Time, node: NodeId) {
        let source = self.sources.entry(node).or_default();
        self.missing.extend(source.in_flight.drain(..).map(|map| map.task));
        source.retry_at = now + RETRY;
    }

    /// Marks the first `count` map outputs from `node` as fetched. Returns the maps to report as lost.
    pub(crate) fn fetched(
        &mut self,
        now: Time,
        node: NodeId,
        count: usize,
    ) -> Result<Vec<AttemptId>, TaskFailure> {
        let source = self.sources.entry(node).or_default();
        self.copied += count.min(source.in_flight.len());
        let rest: Vec<_> = source.in_flight.drain(..).skip(count).collect();
        self.missing.extend(rest.iter().map(|map| map.task));
        if count > 0 {
            source.failures = 0;
            self.reported.retain(|_| node == self.node);
            return Ok(Vec::new());
        }
        source.retry_at = now + RETRY;
        source.failures = (source.failures + 1) % FAILURES_MAX;
        if source.failures > 0 {
            return Ok(Vec::new());
        }
        self.reported.extend(&rest);
        match rest.iter().find(|map| self.reports_of(**map) >= REPORTS_MAX) {
            Some(map) => Err(TaskFailure::new(format!(
                "cannot fetch the output of {map} from node {}, nor that of earlier attempts; check the network",
                node.0
            ))),
            None => Ok(rest),
        }
    }

    fn reports_of(&self, map: AttemptId) -> usize {
        self.reported.range(AttemptId { number: 0, ..map }..=map).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "Whole input: 1-reduce-0.0 needs 2 map outputs, and has 1")]
    fn a_reduce_without_all_map_output_panics() {
        let mut shuffle = Shuffle::new("1-reduce-0.0".parse().unwrap(), NodeId(1), 2);
        let in_flight = ["1-map-0.0", "1-map-1.0"].map(|id| id.parse().unwrap()).into();
        shuffle.sources.insert(NodeId(1), Source { in_flight, ..Source::default() });
        shuffle.fetched(Time::ZERO, NodeId(1), 1).unwrap();
        shuffle.check_input(2);
    }

    /// Map 0 loses three workers in a row, while map 1 arrives or does not.
    #[test]
    fn a_reduce_blames_its_own_node_only_if_it_reaches_no_other() {
        for (other_source, is_blamed) in [(1, true), (9, false)] {
            let mut shuffle = Shuffle::new("1-reduce-0.0".parse().unwrap(), NodeId(1), 2);
            let mut fetch = |map: &str, node, count| {
                shuffle.sources.entry(NodeId(node)).or_default().in_flight =
                    vec![map.parse().unwrap()];
                shuffle.fetched(Time::ZERO, NodeId(node), count).is_err()
            };
            let mut has_failed = false;
            for number in 0..3 {
                if number == 1 {
                    fetch("1-map-1.0", other_source, 1);
                }
                for _ in 0..FAILURES_MAX {
                    has_failed = fetch(&format!("1-map-0.{number}"), 2 + number, 0);
                }
            }
            assert_eq!(has_failed, is_blamed, "map 1 came from node {other_source}");
        }
    }

    #[test]
    fn reduce_tasks_begin_at_different_nodes() {
        let mut firsts = BTreeMap::<NodeId, u32>::new();
        for task in 0..300 {
            let mut shuffle =
                Shuffle::new(format!("1-reduce-{task}.0").parse().unwrap(), NodeId(1), 0);
            for node in (1..=30).map(NodeId) {
                shuffle.sources.entry(node).or_default().queued.push(0);
            }
            *firsts.entry(shuffle.ready_sources(Time::ZERO)[0]).or_default() += 1;
        }
        assert!(firsts.len() == 30 && firsts.values().all(|count| *count <= 20), "{firsts:?}");
    }
}
