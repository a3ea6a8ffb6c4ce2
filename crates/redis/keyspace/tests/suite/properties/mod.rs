//! Seeded tests of the keyspace through its public interface. `SEEDS=1000` runs more seeds.

mod bounds;
mod clients;
mod effects;
mod eviction;
mod field_deadlines;
mod generator;
mod heap;
mod models;
mod parsers;
mod snapshots;
mod undo;
mod whole_table;

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_contracts::Random;

use crate::support::{Session, split};

fn for_seeds(default: u64, mut test: impl FnMut(&mut Random)) {
    for seed in 0..std::env::var("SEEDS").map_or(default, |seeds| seeds.parse().unwrap()) {
        let result = catch_unwind(AssertUnwindSafe(|| test(&mut Random::new(seed))));
        assert!(result.is_ok(), "seed {seed} failed");
    }
}

fn below(random: &mut Random, bound: usize) -> usize {
    random.below(bound as u64) as usize
}

fn pick<'a, T>(random: &mut Random, items: &'a [T]) -> &'a T {
    &items[below(random, items.len())]
}

impl Session {
    fn run(&mut self, line: &str) -> String {
        self.call(&split(line))
    }

    /// Runs semicolon-separated commands, all of which must succeed.
    fn run_all(&mut self, lines: &str) {
        for line in lines.split_terminator(';') {
            let reply = self.run(line);
            assert!(!reply.starts_with("(error)"), "{line}: {reply}");
        }
    }

    /// Runs a command and returns all strings in its reply. The strings must not contain quotes.
    fn strings(&mut self, line: &str) -> Vec<String> {
        self.run(line).split('"').skip(1).step_by(2).map(str::to_owned).collect()
    }
}
