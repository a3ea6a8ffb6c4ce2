//! Compares the same service on Raft and on a chain. `compare` prints the table in `docs/internals/chain.md`. `compare raft` and
//! `compare chain` print a trace for the simulation player.
#![allow(clippy::print_stdout, reason = "it is a program")]

use std::process::ExitCode;

use quorate_scenarios::{TraceEvent, chain};

fn main() -> ExitCode {
    let print = |trace: Vec<TraceEvent>| trace.iter().for_each(|it| println!("{}", it.to_json()));
    match std::env::args().nth(1).as_deref() {
        None => println!("{}", chain::compare(1)),
        Some("raft") => print(chain::trace_raft(1)),
        Some("chain") => print(chain::trace_chain(1)),
        Some(_) => {
            println!("usage: compare [raft|chain]");
            return ExitCode::from(64);
        }
    }
    ExitCode::SUCCESS
}
