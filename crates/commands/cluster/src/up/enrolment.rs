//! Makes the nodes of `quorate up --secure`, with the commands that an operator would run.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use quorate_cli::cluster::{NodeEntry, Role, is_enrolled, node_config, node_directory};
use quorate_cli::data_dir::unwritable;
use quorate_cli::failure::{Failure, Kind};
use quorate_runtime::disk::{write_atomically, write_privately};
use quorate_server::NewNode;
use serde_json::{Value, json};

use super::{POLL, TIMEOUT, Up};

pub(super) struct Enrolment<'a> {
    directory: &'a Path,
    nodes: usize,
    up: &'a Up,
    /// The token that `init` has printed for the other voters.
    voters_token: Option<String>,
}

impl<'a> Enrolment<'a> {
    pub(super) fn new(directory: &'a Path, nodes: usize, up: &'a Up) -> Self {
        Self { directory, nodes, up, voters_token: None }
    }

    /// Creates the cluster with its first node.
    pub(super) fn init(&mut self, first: &NodeEntry, voters: u16) -> Result<(), Failure> {
        let printed = run(first, self.creating("init", first).arg(format!("--voters={voters}")))?;
        let token =
            printed.split_once("quorate join ").and_then(|(_, it)| it.split_whitespace().next());
        self.voters_token = token.map(str::to_owned);
        Ok(())
    }

    /// Makes a node ready to start. If it does not exist, it joins the running cluster.
    pub(super) fn prepare(&self, node: &NodeEntry) -> Result<(), Failure> {
        if !is_enrolled(self.directory, node.id) {
            self.join(node)?;
        }
        self.share_machine(node)
    }

    fn join(&self, node: &NodeEntry) -> Result<(), Failure> {
        let role = if node.role == Role::Worker { Role::Worker } else { Role::Voter };
        let token = match &self.voters_token {
            Some(token) if role == Role::Voter => token.clone(),
            _ => run(
                node,
                quorate("invite").args(["--role", role.name(), "--cluster"]).arg(self.directory),
            )?,
        };
        // Other users could read a token on the command line.
        let file = self.directory.join("join.token");
        write_privately(&file, token.as_bytes()).map_err(|error| unwritable(&file, error))?;
        // Each attempt is short, so that none holds the node's directory for long after `up` is killed.
        let mut command = self.creating("join", node);
        command.args(["--timeout", "1s", "--token-file"]).arg(&file);
        let began = Instant::now();
        let joined = loop {
            match run(node, &mut command) {
                Err(failure)
                    if failure.kind() == Kind::Unreachable && began.elapsed() < TIMEOUT => {}
                joined => break joined,
            }
            std::thread::sleep(POLL);
        };
        _ = std::fs::remove_file(file);
        joined.map(drop)
    }

    /// `init` or `join`, with the options that describe a node.
    fn creating(&self, verb: &str, node: &NodeEntry) -> Command {
        let mut command = quorate(verb);
        let host = self.up.listen.host();
        let local = node.admin.ip();
        let listen = self.up.listen.ip.unwrap_or(local).to_string();
        command.args(["--no-start", "--advertise", &host, "--listen", &listen]);
        command.args((host != local.to_string()).then(|| format!("--also-named={local}")));
        command.arg(format!("--port-offset={}", node.admin.port() - NewNode::ADMIN_PORT));
        command.args(node.rack.iter().map(|rack| format!("--rack={rack}")));
        command.arg("--dir").arg(node_directory(self.directory, node.id));
        command
    }

    /// Gives a node its share of this machine, and hides all nodes' keys from its tasks. Other edits
    /// of its configuration stay.
    fn share_machine(&self, node: &NodeEntry) -> Result<(), Failure> {
        let path = node_config(self.directory, node.id);
        let invalid = |cause: String| {
            let what = format!("use the configuration {}", path.display());
            Failure::new(
                Kind::Config,
                what,
                cause,
                "correct it, or make a new cluster with another --dir",
            )
        };
        let text = std::fs::read_to_string(&path).map_err(|error| invalid(error.to_string()))?;
        let old: Value = toml::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        let config = crate::serve::read_config(&path)?;
        if config.node != node.id {
            return Err(invalid(format!(
                "it is that of node {}, not {}",
                config.node.0, node.id.0
            )));
        }
        let mut new = old.clone();
        if config.budget.nodes_per_host != Some(self.nodes as u64) {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            new["budget"]["nodes_per_host"] = json!(self.nodes);
            if let Some(jobs) = new.get_mut("jobs") {
                jobs["slots"] = json!(cores.div_ceil(self.nodes));
                let mut hidden = jobs["hidden"].as_array().cloned().unwrap_or_default();
                hidden.retain(|it| {
                    it.as_str().is_some_and(|it| !Path::new(it).starts_with(self.directory))
                });
                hidden.push(json!(self.directory));
                jobs["hidden"] = hidden.into();
            }
        }
        if self.up.edit || old.get("dashboard_edits").is_some() {
            new["dashboard_edits"] = json!(if self.up.edit { "admins" } else { "off" });
        }
        if new == old {
            return Ok(());
        }
        let text = toml::to_string(&new).map_err(|error| invalid(error.to_string()))?;
        write_atomically(&path, text.as_bytes()).map_err(|error| unwritable(&path, error))
    }
}

fn quorate(verb: &str) -> Command {
    let mut command =
        Command::new(std::env::current_exe().unwrap_or_else(|_| "/proc/self/exe".into()));
    // Use a separate process group, so that Ctrl-C does not interrupt the command.
    command.arg(verb).stdin(Stdio::null()).process_group(0);
    command
}

/// Runs a command for a node, and returns what it has printed.
fn run(node: &NodeEntry, command: &mut Command) -> Result<String, Failure> {
    let failed = |kind, cause: &str| {
        let help = "correct that, and repeat the command: it continues where it has stopped";
        Failure::new(
            kind,
            format!("create node {}", node.id.0),
            cause.trim().replace('\n', "\n    "),
            help,
        )
    };
    let done = command.output().map_err(|error| failed(Kind::Data, &error.to_string()))?;
    if !done.status.success() {
        let is_unreachable = done.status.code() == Some(Kind::Unreachable.code().into());
        let kind = if is_unreachable { Kind::Unreachable } else { Kind::Data };
        return Err(failed(kind, &String::from_utf8_lossy(&done.stderr)));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into())
}
