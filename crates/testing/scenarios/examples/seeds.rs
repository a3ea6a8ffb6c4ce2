//! A standalone scenario runner. `.ci/mutants` builds it for each planted bug, because it compiles much faster than
//! `quorate`.
//!
//! `seeds SCENARIO FIRST COUNT [SERVERS]` runs until a seed fails, prints its report without shrinking, and exits with
//! status 1. An undecided seed is reported and counted, and the search continues. If no seed fails but some are
//! undecided, the status is 2. `SERVERS` applies only to `raft`.
#![allow(clippy::print_stdout, reason = "it is a program")]

use std::process::ExitCode;

use quorate_scenarios::{
    Coverage, Report, RunOptions, Summary, Test, TraceHash, all_services, chain, clocks,
    divergence, files, isolation, jobs, kv, labs, lessons, management, namespace, pages, raft,
    roster, views, zk,
};

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [scenario, first, count, rest @ ..] = &args[..] else {
        println!("usage: seeds SCENARIO FIRST COUNT [SERVERS]");
        return ExitCode::from(64);
    };
    let nodes = rest.first().and_then(|nodes| nodes.parse().ok());
    let (Ok(first), Ok(count)) = (first.parse::<u64>(), count.parse::<u64>()) else {
        println!("seeds: FIRST and COUNT are numbers");
        return ExitCode::from(64);
    };
    // Silence the panic hook, because a failed assertion is reported like any other failure.
    std::panic::set_hook(Box::new(|_| {}));
    let mut events = 0;
    let mut hash = TraceHash::default();
    let mut situations = Coverage::default();
    let mut undecided = 0;
    for seed in first..first + count {
        match run(scenario, seed, nodes) {
            Ok(summary) => {
                events += summary.events;
                hash.combine(summary.trace_hash);
                situations.add(&summary.situations);
            }
            Err(report) if report.failure.is_undecided() => {
                println!("{report}");
                undecided += 1;
            }
            Err(report) => {
                println!(
                    "caught by {} after {} seeds\n{report}",
                    report.failure.property,
                    seed - first + 1
                );
                return ExitCode::FAILURE;
            }
        }
    }
    if undecided > 0 {
        println!("{undecided} of {count} seeds are undecided, and none failed");
        return ExitCode::from(2);
    }
    println!("{count} seeds passed: {events} events; trace {hash}");
    for situation in situations.never() {
        println!("never reached: {}", situation.name());
    }
    ExitCode::SUCCESS
}

fn run(scenario: &str, seed: u64, nodes: Option<u64>) -> Result<Summary, Box<Report>> {
    let options = RunOptions::default();
    if let Some(lab) = jobs::labs::CATALOGUE.iter().find(|lab| lab.name() == scenario) {
        return lab.run(seed, &options);
    }
    if let Some(lab) = kv::labs::CATALOGUE.iter().find(|lab| lab.name() == scenario) {
        return lab.run(seed, &options);
    }
    match scenario {
        chain::NAME => chain::run(seed, &options),
        chain::redis::NAME => chain::redis::run(seed, &options),
        chain::redis::GATEWAY_NAME => chain::redis::run_with_gateways(seed, &options),
        chain::on_views::NAME => chain::on_views::run(seed, &options),
        chain::durability::NAME => chain::durability::run(seed, &options),
        chain::placed::NAME => chain::placed::run(seed, &options),
        chain::supervised::NAME => chain::supervised::run(seed, &options),
        chain::instances::NAME => chain::instances::run(seed, &options),
        chain::shared_lease::NAME => chain::shared_lease::run(seed, &options),
        chain::divergence::NAME => chain::divergence::run(seed, &options),
        clocks::NAME => clocks::run(seed, &options),
        divergence::NAME => divergence::run(seed, &options),
        isolation::NAME => isolation::run(seed, &options),
        files::NAME => files::run(seed, &options),
        files::WORKERS => files::run_with_workers(seed, &options),
        files::OBJECTS => files::run_with_objects(seed, &options),
        pages::NAME => pages::run(seed, &options),
        namespace::NAME => namespace::run(seed, &options),
        kv::NAME => kv::run(seed, &options),
        kv::locks::NAME => kv::locks::run(seed, &options),
        jobs::NAME => jobs::run(seed, &options),
        jobs::ON_WORKERS => jobs::run_on_workers(seed, &options),
        raft::NAME => raft::run_over(nodes, seed, &options),
        roster::NAME => roster::run(seed, &options),
        roster::replacement::NAME => roster::replacement::run(seed, &options),
        management::NAME => management::run(seed, &options),
        roster::UPGRADE => roster::run_upgrade(seed, &options),
        all_services::NAME => all_services::run(seed, &options),
        views::NAME => views::run(seed, &options),
        zk::NAME => zk::run(seed, &options),
        zk::READY_FILE => zk::run_ready_file(seed, &options),
        name => match labs::CATALOGUE.iter().chain(lessons::CATALOGUE).find(|row| row.name == name)
        {
            Some(row) => row.run(seed, &options),
            None => panic!("no scenario {name}"),
        },
    }
}
