//! `quorate-guest` runs WebAssembly guests. Nodes start it, and `quorate guest` passes some commands on to it.

mod clustered;
mod local;
mod programs;
mod replay;
mod solo;

use std::process::ExitCode;

use clap::Parser;

/// Runs WebAssembly guests for Quorate
#[derive(Parser)]
#[command(name = "quorate-guest", version)]
enum Command {
    /// Run a module locally, without a cluster or a backup replica
    Solo(solo::Arguments),
    /// Replay a recording and show the guest's input, output and memory
    Replay(replay::Arguments),
    /// Proxy local client connections to a guest in a cluster
    Edge(clustered::Edge),
    #[command(hide = true)]
    Replica(clustered::Replica),
    #[command(hide = true)]
    NodeEdge(clustered::NodeEdge),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Solo(arguments) => solo::run(arguments),
        Command::Replay(arguments) => replay::run(&arguments),
        Command::Edge(edge) => edge.run(),
        Command::Replica(replica) => replica.run(),
        Command::NodeEdge(edge) => edge.run(),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}
