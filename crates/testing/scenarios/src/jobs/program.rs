//! Defines what a simulated job computes and how its tasks can fail. An input split consists of a
//! few words, and each word is a record.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::Random;
use quorate_jobs::api::{JobSpec, Policy, Split};

pub(super) const RECORDS: u64 = 6;
const WORDS: u64 = 100;

/// Words with their values.
pub(super) type Pairs = Vec<(u32, u32)>;

#[derive(Clone, Debug, Default)]
pub(super) struct Program {
    pub(super) maps: u32,
    pub(super) reduces: u32,
    /// If true, the job lists the splits that contain each word instead of counting words.
    pub(super) is_indexer: bool,
    pub(super) policy: Policy,
    /// The minimum and maximum duration of a task.
    pub(super) task_ms: (u64, u64),
    /// If true, tasks do not report their progress.
    pub(super) is_silent: bool,
    /// The probability that an attempt crashes.
    pub(super) crash_ppm: u32,
    /// The probability that an attempt hangs for up to ten seconds.
    pub(super) hang_ppm: u32,
    /// The probability that an attempt writes damaged map output.
    pub(super) damage_ppm: u32,
    /// The probability that a commit fails, before or after its rename.
    pub(super) commit_failure_ppm: u32,
    /// The records that always crash the mapper, as pairs of map task and record number.
    pub(super) bad_records: BTreeSet<(u32, u64)>,
}

impl Program {
    pub(super) fn new(maps: u32, reduces: u32, task_ms: (u64, u64)) -> Self {
        Self { maps, reduces, task_ms, ..Self::default() }
    }

    /// Makes tasks crash and hang, and allows enough attempts for the job to succeed anyway.
    pub(super) fn unreliable(mut self, ppm: u32) -> Self {
        self.policy.map.failures_max = 100;
        self.policy.reduce.failures_max = 100;
        Self { crash_ppm: ppm, hang_ppm: ppm, ..self }
    }

    pub(super) fn may_fail(&self) -> bool {
        self.commit_failure_ppm > 0 || self.bad_records.len() > self.policy.map.skips_max as usize
    }

    /// Builds the job specification for the program with this number. Each split has up to three
    /// replicas.
    pub(super) fn spec(&self, number: usize, nodes: u64, random: &mut Random) -> JobSpec {
        let split = |map| Split {
            input: format!("/in/{map}"),
            nodes: (0..3).map(|_| 1 + random.below(nodes)).collect(),
        };
        JobSpec {
            token: number.to_string(),
            user: "sim".into(),
            output: format!("/out/{number}"),
            definition: number.to_string(),
            splits: (0..self.maps).map(split).collect(),
            reduces: self.reduces,
            policy: self.policy,
            ..JobSpec::default()
        }
    }

    pub(super) fn bad_records_of(&self, map: u32) -> impl Iterator<Item = u64> {
        self.bad_records.range((map, 0)..(map, RECORDS)).map(|(_, record)| *record)
    }

    pub(super) fn map(&self, map: u32, skip: &[u64]) -> Pairs {
        let word = |record| Random::new(u64::from(map) * RECORDS + record).below(WORDS) as u32;
        let records = (0..RECORDS).filter(|record| !skip.contains(record));
        records.map(|record| (word(record), if self.is_indexer { map } else { 1 })).collect()
    }

    pub(super) fn reduce(&self, input: Pairs) -> Pairs {
        if self.is_indexer {
            return BTreeSet::from_iter(input).into_iter().collect();
        }
        let mut sums = BTreeMap::new();
        input.into_iter().for_each(|(word, count)| *sums.entry(word).or_default() += count);
        sums.into_iter().collect()
    }

    /// Returns the sorted output that a sequential run would produce if it skipped the bad records.
    pub(super) fn sequential(&self) -> Pairs {
        let map = |map| self.map(map, &self.bad_records_of(map).collect::<Vec<_>>());
        let mut pairs: Pairs = (0..self.maps).flat_map(map).collect();
        pairs.sort_unstable();
        if self.reduces == 0 { pairs } else { self.reduce(pairs) }
    }
}
