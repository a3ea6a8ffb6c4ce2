//! Seeded tests of the keyspace through its public interface. `SEEDS=1000` runs more seeds.

mod bounds;
mod clients;
mod effects;
mod eviction;
mod feed;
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
