//! The subset of the `hadoop` and `hdfs` commands that scripts and mrjob use. These commands do
//! their own argument parsing, because they must match Hadoop's syntax, output and exit codes.

mod call;
mod changing;
mod install;
mod jar;
mod listing;
mod shell;
mod transfer;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use quorate_cli::failure::{print_message, print_result};

/// The Hadoop version that these commands emulate.
const VERSION: &str = "3.4.2";

const USAGE: &str = "Usage: hadoop COMMAND, or hdfs COMMAND
  fs, dfs       work with files; `hadoop fs -help` lists the commands
  jar JAR       run a streaming job; `hadoop streaming -help` lists the options
  version       print the version
  install DIR   create a directory for HADOOP_HOME, with bin/hadoop and bin/hdfs

You can also run these commands through a link to quorate named `hadoop` or `hdfs`.
See `quorate fs --help` for the environment variables.

Example:
  quorate hadoop fs -ls /";

/// `quorate hadoop` and `quorate hdfs`
#[derive(Args)]
#[command(override_help = USAGE)]
pub struct Hadoop {
    /// Hadoop command to run, followed by its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// Returns the arguments of this process. If the binary was invoked as `hadoop` or `hdfs`, that
/// name is inserted as the subcommand.
pub fn command_line() -> Vec<OsString> {
    let mut words: Vec<OsString> = std::env::args_os().collect();
    let name = words.first().and_then(|program| Path::new(program).file_name());
    if name.is_some_and(|name| name == "hadoop" || name == "hdfs") {
        words.splice(..1, ["quorate".into(), "hadoop".into()]);
    }
    words
}

impl Hadoop {
    /// Runs the command.
    pub fn run(self) -> ExitCode {
        ExitCode::from(run(&self.words))
    }
}

fn run(words: &[String]) -> u8 {
    match words.split_first().map(|(command, rest)| (command.as_str(), rest)) {
        Some(("--loglevel", [_, rest @ ..])) => run(rest),
        Some(("fs" | "dfs", rest)) => shell::run(rest),
        Some(("jar", rest)) => jar::run(rest),
        Some(("streaming", rest)) => jar::streaming(rest),
        Some(("install", [directory])) if !directory.starts_with('-') => install::run(directory),
        Some(("version", _)) => {
            print_result(&format!(
                "Hadoop {VERSION}\nProvided by Quorate {}",
                env!("CARGO_PKG_VERSION")
            ));
            0
        }
        _ => {
            print_message(USAGE);
            1
        }
    }
}
