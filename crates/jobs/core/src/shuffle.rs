//! Plans the fetches of a reduce task. Each map task's output is fetched exactly once, from its
//! current winning attempt. At most one fetch per source node runs at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::Time;

use crate::api::TaskFailure;
use crate::driver::Action;
use crate::ids::{AttemptId, Kind};
use crate::limits::FETCH_MAPS_MAX;
use crate::machine::Job;

const RETRY: Duration = Duration::from_millis(150);
/// After this many consecutive failed fetches, the output is reported lost.
const FAILURES_MAX: u32 = 3;
/// If fetching fails for this many attempts of the same map task, the reduce attempt fails, because
/// this node is probably at fault.
const REPORTS_MAX: usize = 3;

pub(crate) struct Shuffle {
    /// The map tasks that still need to be fetched, excluding fetches in progress.
    missing: BTreeSet<u32>,
    /// The number of map outputs that the driver has copied.
    copied: usize,
    sources: BTreeMap<u64, Source>,
    reported: BTreeSet<AttemptId>,
}

#[derive(Default)]
struct Source {
    in_flight: Vec<AttemptId>,
    failures: u32,
    retry_at: Time,
}

impl Shuffle {
    pub(crate) fn new(maps: u32) -> Self {
        let (sources, reported) = Default::default();
        Self { missing: (0..maps).collect(), copied: 0, sources, reported }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing.is_empty() && self.sources.values().all(|source| source.in_flight.is_empty())
    }

    /// If a map's output were missing or repeated, the reduce task would write wrong output.
    pub(crate) fn check_input(&self, reduce: AttemptId, maps: u32) {
        let copied = self.copied;
        assert!(
            copied == maps as usize,
            "Whole input: {reduce} needs {maps} map outputs, and has {copied}"
        );
    }

    pub(crate) fn fetch(&mut self, now: Time, reduce: AttemptId, job: &Job, out: &mut Vec<Action>) {
        let mut batches: BTreeMap<u64, Vec<AttemptId>> = BTreeMap::new();
        for (map, worker) in self.missing.iter().filter_map(|map| job.winner(Kind::Map, *map)) {
            let source = self.sources.entry(worker.node).or_default();
            if source.in_flight.is_empty() && source.retry_at <= now {
                batches.entry(worker.node).or_default().push(map);
            }
        }
        for (node, mut maps) in batches {
            maps.truncate(FETCH_MAPS_MAX);
            maps.iter().for_each(|map| _ = self.missing.remove(&map.task));
            self.sources.entry(node).or_default().in_flight.clone_from(&maps);
            out.push(Action::Fetch { reduce, node, maps });
        }
    }

    /// Marks the first `count` map outputs from `node` as fetched. Returns the maps to report as lost.
    pub(crate) fn fetched(
        &mut self,
        now: Time,
        node: u64,
        count: usize,
    ) -> Result<Vec<AttemptId>, TaskFailure> {
        let source = self.sources.entry(node).or_default();
        self.copied += count.min(source.in_flight.len());
        let rest: Vec<_> = source.in_flight.drain(..).skip(count).collect();
        self.missing.extend(rest.iter().map(|map| map.task));
        if count > 0 {
            source.failures = 0;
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
                "cannot fetch the output of {map} from node {node}, nor that of earlier attempts; check the network"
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
        let mut shuffle = Shuffle::new(2);
        let in_flight = ["1-map-0.0", "1-map-1.0"].map(|id| id.parse().unwrap()).into();
        shuffle.sources.insert(1, Source { in_flight, ..Source::default() });
        shuffle.fetched(Time::ZERO, 1, 1).unwrap();
        shuffle.check_input("1-reduce-0.0".parse().unwrap(), 2);
    }
}
