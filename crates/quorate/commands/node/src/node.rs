//! `quorate node`: manages individual nodes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_cli::admin::text_of;
use quorate_cli::cluster::{
    ClusterFile, NodeEntry, Role, ask_status, node_config, node_data, node_directory,
};
use quorate_cli::failure::{Done, Failure, Kind, tell};
use quorate_cli::operate::Subject;
use quorate_cli::process::is_alive;
use quorate_cli::target::{select, up_directory};
use quorate_server::ServicesStatus;

use crate::drain::{Drain, Remove};
use crate::up::{NotStarted, did_not_start, start};

/// Drain or remove a node, transfer leadership to it, or restart one of `quorate up`
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
pub enum Node {
    /// Restart a stopped node of `quorate up` in the background and wait until it is ready
    #[command(after_help = "Example:\n  quorate node start --dir quorate-data --id 2")]
    Start(Target),
    /// Transfer leadership of all Raft groups to a node, for example before stopping the current
    /// leader
    #[command(after_help = "Example:\n  quorate node lead 2")]
    Lead(Subject),
    /// Move data, work and leadership off a node, and wait until it can go
    #[command(after_help = "Examples:
  quorate node drain 4
  quorate node drain --admin 10.0.0.1:8080 --id 4 --no-wait
  quorate node drain 4 --cancel")]
    Drain(Drain),
    /// Remove a drained or dead worker from the cluster
    #[command(after_help = "Example:\n  quorate node remove 4")]
    Remove(Remove),
}

#[derive(Args)]
pub(crate) struct Target {
    /// Directory of `quorate up` [default: quorate-data, or that of a running `quorate up --secure`]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    /// Node ID
    #[arg(long, value_name = "ID")]
    id: u64,
}

const TIMEOUT: Duration = Duration::from_secs(60);

impl Node {
    /// Whether the command starts a process on this machine.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Start(_))
    }

    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        match self {
            Self::Start(target) => target.start(),
            Self::Lead(node) => lead(&node),
            Self::Drain(drain) => drain.run(),
            Self::Remove(remove) => remove.run(),
        }
    }
}

/// Any voter forwards the request to the leaders.
fn lead(node: &Subject) -> Result<Done, Failure> {
    let (id, help) = (node.id(), "`quorate status` shows who leads");
    let body = node.send_to_member(
        &format!("POST /lead/{id}"),
        &format!("make node {id} the leader"),
        help,
    )?;
    tell(&text_of(&body, "done"));
    Ok(Done::Yes)
}

impl Target {
    fn start(self) -> Result<Done, Failure> {
        let what = format!("start node {}", self.id);
        let directory =
            self.dir.map_or_else(up_directory, Ok)?.canonicalize().map_err(|error| {
                Failure::new(Kind::Data, &what, error, "give the cluster's directory with --dir")
            })?;
        // Two commands for the same node take turns, so that the second one sees the first's process.
        let turn =
            File::open(node_directory(&directory, self.id)).ok().filter(|it| it.lock().is_ok());
        let cluster = ClusterFile::read(&directory)?;
        if cluster.admin_folder.is_some() {
            select(Some(directory.display().to_string()));
        }
        let up = cluster.up_pid.filter(|pid| is_alive(*pid));
        let Some(entry) = cluster.nodes.iter().find(|node| node.id == self.id) else {
            let cause = format!("the cluster in {} has no such node", directory.display());
            return Err(Failure::new(Kind::Usage, &what, cause, "`quorate status` lists them"));
        };
        if let Some(pid) = running_process(&directory, entry) {
            ClusterFile::set_pid(&directory, self.id, pid)?;
            let cause = format!("it is already running, as process {pid}");
            return Err(Failure::new(Kind::Data, &what, cause, "nothing needs to be done"));
        }
        let mut child = start(&directory, self.id, Some(up.unwrap_or(0)))?;
        let pid = child.id();
        // Record the process at once. It keeps running even if it cannot serve for lack of a majority.
        ClusterFile::set_pid(&directory, self.id, pid)?;
        drop(turn);
        let end = Instant::now() + TIMEOUT;
        while !ask_status::<ServicesStatus>(entry.admin)
            .is_ok_and(|status| status.is_ready() && status.pid == pid)
        {
            if let Ok(Some(status)) = child.try_wait() {
                return Err(did_not_start(&directory, self.id, NotStarted::Ended(status)));
            }
            if Instant::now() > end {
                return Err(did_not_start(&directory, self.id, NotStarted::Late));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let address = entry.webhdfs.filter(|_| entry.role == Role::Worker);
        let address = address.unwrap_or(entry.zookeeper);
        tell(&format!("node {} serves {address}, as process {pid}", self.id));
        Ok(Done::Yes)
    }
}

/// The process that runs a node: the recorded one, or else the one that holds its data directory.
/// The command line tells the node from another process that has reused its id.
fn running_process(directory: &Path, entry: &NodeEntry) -> Option<u32> {
    let lock = std::fs::read_to_string(node_data(directory, entry.id).join("lock"));
    let holder = lock.ok().and_then(|text| text.trim().parse().ok());
    let config = node_config(directory, entry.id);
    let runs_node = |pid: &u32| match std::fs::read(format!("/proc/{pid}/cmdline")) {
        Ok(line) => {
            line.split(|byte| *byte == 0).any(|it| it == config.as_os_str().as_encoded_bytes())
        }
        Err(_) => ask_status::<ServicesStatus>(entry.admin).is_ok_and(|status| status.pid == *pid),
    };
    [entry.pid].into_iter().chain(holder).filter(|pid| is_alive(*pid)).find(runs_node)
}
