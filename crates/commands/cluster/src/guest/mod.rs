//! `quorate guest`: fault-tolerant WebAssembly programs.

mod copy;
mod files;
mod run;
mod target;
mod upgrade;

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::os::unix::process::CommandExt;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message, print_result};
use quorate_cli::nodes::{ask_nodes, denial};
use quorate_cli::request;
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;
use quorate_cli::terminal::colours;
use quorate_cli::terminal::harmless;
use quorate_contracts::NodeId;
use quorate_server::health::GuestSurvey;
use quorate_server::{GuestsConfig, ServicesStatus, guests_api};
use serde_json::{Value, json};

use crate::status::cluster_of;
use crate::status::guests::{survey, table, warnings};
use target::{CALL_TIMEOUT, STATUS_TIMEOUT, Target, placement};

const MOVE_TIMEOUT: Duration = Duration::from_secs(60);
const FOLLOW_INTERVAL: Duration = Duration::from_millis(250);

/// Run WebAssembly servers that survive machine failures
#[derive(Subcommand)]
#[allow(private_interfaces, missing_docs, reason = "the binary only parses and runs it")]
#[command(after_help = "Examples:
  quorate guest run chat chat.wasm --port 7000
  quorate guest logs chat --follow")]
pub enum Guest {
    /// Start a WebAssembly server with a primary and a backup
    Run(run::Run),
    /// Replace a guest's program, and keep its files and its port
    Upgrade(upgrade::Upgrade),
    /// Copy a file or a directory out of a guest
    Cp(copy::Copy),
    /// Show all guests and where they run
    #[command(after_help = "Example:\n  quorate guest list")]
    List {
        /// Print JSON, including per-node statistics
        #[arg(long)]
        json: bool,
    },
    /// Print a guest's recent stdout and stderr
    #[command(after_help = "Example:\n  quorate guest logs chat --follow")]
    Logs {
        #[command(flatten)]
        target: Target,
        /// Keep printing new output until the guest exits
        #[arg(long, short)]
        follow: bool,
    },
    /// Stop a guest and discard its memory, logs and recordings
    #[command(after_help = "Example:\n  quorate guest stop chat")]
    Stop {
        #[command(flatten)]
        target: Target,
        /// Delete the guest's files. Without this, a guest that has files is not stopped
        #[arg(long)]
        discard_files: bool,
    },
    /// Move a guest's primary to another node; its clients stay connected
    #[command(after_help = "Example:\n  quorate guest move chat --to 3")]
    Move {
        #[command(flatten)]
        target: Target,
        /// ID of the destination node
        #[arg(long, value_name = "ID")]
        to: u64,
    },
    /// Run a local proxy for a guest, so that client connections survive the loss of any node
    #[command(
        after_help = "Example:\n  quorate guest edge chat --listen 127.0.0.1:6000 --cluster 10.0.0.1"
    )]
    Edge {
        /// Name of the guest
        #[arg(value_parser = target::name)]
        name: String,
        /// Address to listen on for client connections
        #[arg(long, value_name = "IP:PORT")]
        listen: std::net::SocketAddr,
        /// Comma-separated addresses of all nodes, as set in the `[guests]` section of their
        /// configuration [default: those of --cluster, or of `quorate up`]
        #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = quorate_cli::servers::listed_address)]
        nodes: Vec<String>,
    },
    /// Replay a recording, and show the guest's output and memory at any event
    Replay(Replay),
}

#[derive(Args)]
#[command(
    disable_help_flag = true,
    after_help = "Example:\n  quorate guest replay recording --until 120"
)]
pub(crate) struct Replay {
    /// Recording to replay, followed by options (see `quorate guest replay --help`)
    #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
    arguments: Vec<OsString>,
}

impl Guest {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        match self {
            Self::Run(run) => return run.run(),
            Self::Upgrade(upgrade) => upgrade.run()?,
            Self::Cp(copy) => copy.run()?,
            Self::List { json } => list(json)?,
            Self::Logs { target, follow } => logs(&target, follow)?,
            Self::Stop { target, discard_files } => {
                let call = guests_api::STOP.at(&target.name).query(consent(discard_files));
                target.call("stop", call)?;
                print_result(&format!("{} is stopped", target.name));
            }
            Self::Move { target, to } => relocate(&target, NodeId(to))?,
            Self::Edge { name, listen, nodes } => {
                let nodes = Endpoints::find(Api::Guests, &nodes, false)?.addresses;
                let arguments = [name, listen.to_string()].into_iter().chain(nodes);
                return Err(delegate("edge", arguments.map(OsString::from).collect()));
            }
            Self::Replay(replay) => return Err(delegate("replay", replay.arguments)),
        }
        Ok(Done::Yes)
    }
}

/// The query for `--discard-files`.
fn consent(discard_files: bool) -> &'static str {
    if discard_files { guests_api::DISCARD_FILES } else { "" }
}

fn list(as_json: bool) -> Result<(), Failure> {
    let rows = ask_nodes::<ServicesStatus>(STATUS_TIMEOUT)?;
    if rows.iter().all(|row| row.status.is_none()) {
        let what = "list the guests";
        return Err(denial(&rows, what).unwrap_or_else(|| target::no_node(what)));
    }
    let describe = |guest: GuestSurvey<'_>| {
        let it = guest.record;
        json!({
            "name": it.name, "state": guest.state(&cluster_of(&rows)), "epoch": it.epoch, "primary": it.primary, "backup": it.backup,
            "failovers": it.failovers, "restarts": it.restarts, "ended": it.ended, "addresses": guest.addresses(),
            "durability": it.durability, "recoveries": it.recoveries, "crashes": it.crashes, "warnings": warnings(&guest).collect::<Vec<_>>(),
            "nodes": guest.reports,
        })
    };
    let none = "there are no guests; `quorate guest run` starts one";
    let text = table(&rows, colours()).unwrap_or(none.into());
    print(as_json, &survey(&rows).into_values().map(describe).collect::<Value>(), &text);
    Ok(())
}

/// Prints a guest's output. Recent output is repeated after switching to another node, because each
/// node has its own output offsets.
fn logs(target: &Target, follow: bool) -> Result<(), Failure> {
    let from = |offset: usize| guests_api::LOGS.at(&target.name).at(offset);
    let from_start = || target.call("read the logs of", from(0));
    let (mut node, mut answer) = from_start()?;
    loop {
        let mut out = std::io::stdout();
        let text = answer.text.as_str();
        let text = if out.is_terminal() { harmless(text, false) } else { text.into() };
        let is_read = out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok();
        let ended = answer
            .ended
            .as_ref()
            .inspect(|it| print_message(&format!("{} has ended: {it}", target.name)));
        if !follow || !is_read || ended.is_some() {
            return Ok(());
        }
        std::thread::sleep(FOLLOW_INTERVAL);
        match request::send(&node, &from(answer.next), CALL_TIMEOUT) {
            Ok(next) => answer = next,
            Err(_) => (node, answer) = from_start()?,
        }
    }
}

fn relocate(target: &Target, to: NodeId) -> Result<(), Failure> {
    target.call("move", guests_api::MOVE.at(&target.name).at(to.0))?;
    let moved = target.wait(MOVE_TIMEOUT, |guest, is_alone| {
        let is_protected = is_alone || guest.record.backup.is_some();
        (guest.record.primary == Some(to) && is_protected).then(|| placement(guest))
    })?;
    let Some(placement) = moved else {
        target.call("move", guests_api::CANCEL_MOVE.at(&target.name))?;
        let cause = format!("the move to {to} did not finish within a minute, and was withdrawn");
        return Err(target.failure(Kind::Unknown, "move", &cause));
    };
    print_result(&placement);
    Ok(())
}

/// Replaces this process with `quorate-guest`.
fn delegate(verb: &str, arguments: Vec<OsString>) -> Failure {
    let cause = match GuestsConfig::default().find_program() {
        Ok(program) => {
            std::process::Command::new(program).arg(verb).args(arguments).exec().to_string()
        }
        Err(missing) => missing,
    };
    Failure::new(Kind::Config, "start quorate-guest", cause, "QUORATE_GUEST can name its path")
}
