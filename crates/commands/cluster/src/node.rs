//! `quorate node`: manages individual nodes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_cli::cluster::{
    ClusterFile, NodeEntry, Role, ask_status, node_config, node_data, node_directory,
};
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_cli::operate::Subject;
use quorate_cli::process::is_alive;
use quorate_cli::target::{select, up_directory};
use quorate_management::api;
use quorate_server::ServicesStatus;

use crate::drain::{Drain, Remove};
use crate::member::{self, Action, Connection};
use crate::up::{NotStarted, did_not_start, start};

/// List, add, drain and remove nodes, and change their roles
#[derive(Subcommand)]
#[command(after_help = "Examples:
  quorate node list
  quorate node drain 4
  quorate node remove 4
In a cluster from `quorate init`, hosts come in with `quorate invite` and `quorate join`.")]
#[allow(private_interfaces, missing_docs, reason = "the binary only parses and runs it")]
pub enum Node {
    /// List the voters and learners. `quorate status --workers` also lists the workers
    #[command(after_help = "Example:\n  quorate node list --json")]
    List(Connection),
    /// Move data, work and leadership off a node, and wait until it can go
    #[command(after_help = "Examples:
  quorate node drain 4
  quorate node drain 4 --no-wait
  quorate node drain 4 --cancel")]
    Drain(Drain),
    /// Remove a node for good
    #[command(after_help = "Example:
  quorate node remove 4
A running worker must be drained. A voter stays if the majority needs it. Any node, running or
not, stays if it may have the last replica of a file, a Redis shard or a guest, unless you pass --force.")]
    Remove(Remove),
    /// Make a learner or a worker a voter. A learner must have caught up; a worker restarts as a
    /// learner first
    #[command(after_help = "Example:\n  quorate node promote 4")]
    Promote {
        #[command(flatten)]
        node: member::Id,
        #[command(flatten)]
        connection: Connection,
    },
    /// Make a voter or a learner a worker, which keeps its chunks
    #[command(after_help = "Example:\n  quorate node demote 3")]
    Demote {
        #[command(flatten)]
        node: Subject,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Transfer leadership of all Raft groups to a node, for example before stopping the current
    /// leader
    #[command(after_help = "Example:\n  quorate node lead 2")]
    Lead(Subject),
    /// Add a node to a cluster that was set up by hand, and print the next steps
    #[command(after_help = "Examples:
  quorate node add 10.0.0.4:7400              votes once it has caught up
  quorate node add 10.0.0.4:7400 --learner")]
    Add {
        #[command(flatten)]
        node: member::NewNode,
        #[command(flatten)]
        connection: Connection,
    },
    /// Change the address of a voter or a learner (see also `quorate address`)
    #[command(after_help = "Example:\n  quorate node move 4 10.0.0.9:7400")]
    Move {
        #[command(flatten)]
        node: member::NewAddress,
        #[command(flatten)]
        connection: Connection,
    },
    /// Restart a stopped node of `quorate up` in the background and wait until it is ready
    #[command(after_help = "Example:\n  quorate node start 2")]
    Start(Target),
}

#[derive(Args)]
pub(crate) struct Target {
    /// Directory of `quorate up` [default: quorate-data, or that of a running `quorate up --secure`]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,

    #[command(flatten)]
    node: Subject,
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
            Self::List(connection) => connection.run(Action::List),
            Self::Add { node, connection } => connection.run(Action::Add(node)),
            Self::Promote { node, connection } => connection.run(Action::Promote(node)),
            Self::Move { node, connection } => connection.run(Action::Move(node)),
            Self::Demote { node, json } => member::demote(&node, json),
            Self::Start(target) => target.start(),
            Self::Lead(node) => lead(&node),
            Self::Drain(drain) => drain.run(),
            Self::Remove(remove) => remove.run(),
        }
    }
}

/// Any voter forwards the request to the leaders.
fn lead(node: &Subject) -> Result<Done, Failure> {
    let id = node.id().0;
    let help = "`quorate status` shows who leads";
    let reply =
        node.send_to_member(api::LEAD.at(id), &format!("make node {id} the leader"), help)?;
    print_result(&reply.done);
    Ok(Done::Yes)
}

impl Target {
    fn start(self) -> Result<Done, Failure> {
        let id = self.node.id();
        let what = format!("start node {}", id.0);
        let directory =
            self.dir.map_or_else(up_directory, Ok)?.canonicalize().map_err(|error| {
                Failure::new(Kind::Data, &what, error, "give the cluster's directory with --dir")
            })?;
        // The lock serializes commands for the same node, so that a second command sees the process that the
        // first one started.
        let turn = File::open(node_directory(&directory, id)).ok().filter(|it| it.lock().is_ok());
        let cluster = ClusterFile::read(&directory)?;
        if cluster.admin_folder.is_some() {
            select(Some(directory.display().to_string()));
        }
        let up = cluster.up_pid.filter(|pid| is_alive(*pid));
        let Some(entry) = cluster.nodes.iter().find(|node| node.id == id) else {
            let cause = format!("the cluster in {} has no such node", directory.display());
            return Err(Failure::new(Kind::Usage, &what, cause, "`quorate status` lists them"));
        };
        if let Some(pid) = running_process(&directory, entry) {
            ClusterFile::set_pid(&directory, id, pid)?;
            let cause = format!("it is already running, as process {pid}");
            return Err(Failure::new(Kind::Data, &what, cause, "nothing needs to be done"));
        }
        let mut child = start(&directory, id, Some(up.unwrap_or(0)))?;
        let pid = child.id();
        // Record the process at once. It keeps running even if it cannot serve for lack of a majority.
        ClusterFile::set_pid(&directory, id, pid)?;
        drop(turn);
        let end = Instant::now() + TIMEOUT;
        while !ask_status::<ServicesStatus>(entry.admin)
            .is_ok_and(|status| status.is_ready() && status.pid == pid)
        {
            if let Ok(Some(status)) = child.try_wait() {
                return Err(did_not_start(&directory, id, NotStarted::Ended(status)));
            }
            if Instant::now() > end {
                return Err(did_not_start(&directory, id, NotStarted::Late));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let address = match entry.webhdfs {
            Some(webhdfs) if entry.role == Role::Worker => webhdfs,
            _ => entry.zookeeper,
        };
        print_result(&format!("node {} serves {address}, as process {pid}", id.0));
        Ok(Done::Yes)
    }
}

/// The process that runs a node: the recorded one, or else the one that holds its data directory. The command
/// line distinguishes the node from another process that has reused its id.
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
