//! `quorate-guest` runs WebAssembly guests. Nodes start it, and `quorate guest` passes some commands on to it.

mod local;
mod replay;
mod solo;

use std::process::ExitCode;

use clap::Parser;

/// Runs WebAssembly guests for Quorate
#[derive(Parser)]
#[command(name = "quorate-guest", version)]
enum Command {
    /// Run a module on this machine alone, without a cluster or a backup
    Solo(solo::Arguments),
    /// Repeat a recorded run, and show its input, output and memory
    Replay(replay::Arguments),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Solo(arguments) => solo::run(arguments),
        Command::Replay(arguments) => replay::run(&arguments),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}
