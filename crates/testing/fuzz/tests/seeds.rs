//! Runs every target on a few seeds. `SEEDS=1000` runs more, and `SEED=7` prints the steps of one.
#![allow(clippy::print_stderr, reason = "the output of a failed test shows the steps")]

use std::env::var;
use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_fuzz::{Report, input_of_seed, target};

/// Runs a target, and checks that its generator reaches every kind of change.
fn run(name: &str, seeds: u64) -> Report<'static> {
    let target = target(name).unwrap();
    if let Ok(seed) = var("SEED") {
        let mut print = |line| eprintln!("{line}");
        let mut report = Report { trace: Some(&mut print), ..Report::default() };
        target(&input_of_seed(seed.parse().unwrap()), &mut report);
    }
    let mut report = Report::default();
    for seed in 1..=var("SEEDS").map_or(seeds, |seeds| seeds.parse().unwrap()) {
        let result = catch_unwind(AssertUnwindSafe(|| target(&input_of_seed(seed), &mut report)));
        assert!(result.is_ok(), "to see the steps: SEED={seed} cargo test -p quorate-fuzz {name}");
    }
    let idle = Vec::from_iter(report.effects.iter().filter(|(_, count)| **count == 0));
    assert!(idle.is_empty(), "these kinds of commands never took effect: {idle:?}");
    assert!(report.replayed > 0, "no snapshot overlapped with a command");
    report
}

#[test]
fn zookeeper_replicas_agree_on_odd_commands() {
    assert!(run("zookeeper", 30).pauses > 0, "no session ended in slices");
}

#[test]
fn etcd_replicas_agree_on_odd_commands() {
    assert!(run("etcd", 60).pauses > 0, "no deletion ran in slices");
}

#[test]
fn namespace_replicas_agree_on_odd_commands() {
    run("namespace", 100);
}

#[test]
fn files_replicas_agree_on_odd_batches() {
    run("files", 10);
}

#[test]
fn jobs_replicas_agree_on_odd_commands() {
    run("jobs", 10);
}

#[test]
fn guests_replicas_agree_on_odd_commands() {
    run("guests", 10);
}

#[test]
fn system_replicas_agree_on_odd_commands() {
    run("system", 20);
}

#[test]
fn views_replicas_agree_on_odd_commands() {
    run("views", 5);
}
