//! A standalone scenario runner. `.ci/mutants` builds it for each planted bug, because it compiles much faster than
//! `quorate`.
//!
//! `seeds SCENARIO FIRST COUNT [SERVERS]` runs until a seed fails, prints its report without shrinking, and exits with
//! status 1. An undecided seed is reported and counted, and the search continues. If no seed fails but some are
//! undecided, the status is 2. `SERVERS` applies only to `raft`.
#![allow(clippy::print_stdout, reason = "it is a program")]

use std::process::ExitCode;

use quorate_scenarios::{
    Coverage, Report, RunOptions, Summary, Test, TraceHash, by_name, jobs, kv, labs, raft,
    regressions,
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
    let missing = situations.missing(count);
    if !missing.is_empty() {
        println!("no seed failed, but these never occurred: {}", missing.join(", "));
        return ExitCode::FAILURE;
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
    if let Some(row) =
        labs::CATALOGUE.iter().chain(regressions::CATALOGUE).find(|it| it.name == scenario)
    {
        return row.run(seed, &options);
    }
    if scenario == raft::NAME {
        return raft::run_over(nodes, seed, &options);
    }
    by_name(scenario).unwrap_or_else(|| panic!("no scenario {scenario}"))(seed, &options)
}
