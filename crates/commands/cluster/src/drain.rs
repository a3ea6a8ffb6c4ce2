//! `quorate node drain` and `quorate node remove`: take a node out of a running cluster.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::cluster::Role;
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::operate::Subject;
use quorate_cli::units;
use quorate_cli::waiting::LoginWatch;
use quorate_contracts::admin::Call;
use quorate_management::api;
use quorate_management::roles::DrainProgress;
use serde_json::json;

use crate::member;

/// Longer than the lease of an abandoned upload's chunk (60 s) and its grace period (30 s) together.
const STALL_TIMEOUT: &str = "2m";
const POLL: Duration = Duration::from_millis(500);
/// The shortest interval between two lines of progress.
const SHOW_EVERY: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(crate) struct Drain {
    #[command(flatten)]
    node: Subject,

    /// Stop draining the node, so that it takes data and work again
    #[arg(long, conflicts_with = "no_wait")]
    cancel: bool,

    /// Start the drain and show its state, without waiting for its end
    #[arg(long)]
    no_wait: bool,

    /// Stop waiting if nothing has moved for this long. The drain continues
    #[arg(long, value_name = "DURATION", default_value = STALL_TIMEOUT)]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    stall_timeout: u64,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(crate) struct Remove {
    #[command(flatten)]
    node: Subject,

    /// Remove the node even if it is not drained, or has the last replica of some data. That data is lost
    #[arg(long)]
    force: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Drain {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let mut progress = self.ask(if self.cancel { api::CANCEL_DRAIN } else { api::DRAIN })?;
        if !self.cancel && !self.no_wait {
            progress = self.wait(progress)?;
        }
        print(self.json, &json!(progress), &state(&progress));
        Ok(Done::Yes)
    }

    fn what(&self) -> String {
        format!("{} node {}", if self.cancel { "stop draining" } else { "drain" }, self.node.id().0)
    }

    fn ask(&self, call: Call<DrainProgress>) -> Result<DrainProgress, Failure> {
        self.node.send(call.at(self.node.id().0), &self.what(), "nothing was changed")
    }

    /// Polls until the node is drained. Nodes may restart and leaders may change in the meantime.
    fn wait(&self, mut progress: DrainProgress) -> Result<DrainProgress, Failure> {
        let mut moved_at = Instant::now();
        let mut shown = None::<(Instant, String)>;
        let mut error = None;
        let mut login = LoginWatch::default();
        while !progress.drained {
            let is_stalled = moved_at.elapsed().as_secs() >= self.stall_timeout;
            if is_stalled && let Some(failure) = error {
                return Err(failure);
            }
            self.check(&progress, is_stalled)?;
            let line = state(&progress);
            if shown.as_ref().is_none_or(|(at, it)| *it != line && at.elapsed() >= SHOW_EVERY) {
                print_message(&line);
                shown = Some((Instant::now(), line));
            }
            std::thread::sleep(POLL);
            let answer = self.ask(api::DRAIN_PROGRESS);
            login.check(answer.as_ref().err(), &self.what())?;
            error = answer.as_ref().err().cloned();
            if let Ok(new) = answer {
                if has_moved(&progress, &new) {
                    moved_at = Instant::now();
                }
                progress = new;
            }
        }
        Ok(progress)
    }

    /// Fails if the drain cannot finish.
    fn check(&self, progress: &DrainProgress, is_stalled: bool) -> Result<(), Failure> {
        let node = progress.node.0;
        let left = progress.left();
        let stays = format!("the node stays draining until `quorate node drain {node} --cancel`");
        let (kind, cause, help) = match &progress.obstacle {
            _ if !progress.draining => {
                (Kind::Refused, "the drain was cancelled".into(), "start it again".into())
            }
            Some(obstacle) => (Kind::Refused, obstacle.clone(), stays),
            None if !is_stalled => return Ok(()),
            None => {
                let seconds = self.stall_timeout;
                let others = progress.other_nodes;
                let down = if progress.up { "" } else { "; the node is down" };
                let cause = format!("nothing has moved for {seconds} s; it holds {left}{down}");
                let help = format!(
                    "each replica needs another node that is up and has room, and {others} are not \
                     draining: add a worker, or wait for running tasks, uploads and backups; {stays}"
                );
                (Kind::Unknown, cause, help)
            }
        };
        Err(Failure::new(kind, self.what(), cause, help))
    }
}

fn has_moved(old: &DrainProgress, new: &DrainProgress) -> bool {
    let before = |what| old.holdings.get(what).copied().flatten();
    new.holdings.iter().any(|(what, count)| count.is_some() && *count < before(what))
}

fn state(progress: &DrainProgress) -> String {
    let node = progress.node.0;
    match progress {
        DrainProgress { draining: false, .. } => format!("node {node} is not draining"),
        DrainProgress { drained: true, .. } => format!(
            "node {node} is drained and can go: stop it, or remove it with `quorate node remove {node}`"
        ),
        _ => format!("node {node} is draining; it holds {}", progress.left()),
    }
}

impl Remove {
    pub(crate) fn run(self) -> Result<Done, Failure> {
        let id = self.node.id().0;
        let what = format!("remove node {id}");
        let done = if !self.force && self.is_member(&what)? {
            member::remove(&self.node, &what)?;
            format!("node {id} is removed; stop it if it runs")
        } else {
            self.remove_by_admin_port(&what)?
        };
        print(self.json, &json!({ "removed": id }), &done);
        Ok(Done::Yes)
    }

    /// Whether the node is a voter or a learner. If that changes meanwhile, the removal is refused.
    fn is_member(&self, what: &str) -> Result<bool, Failure> {
        let list = self.node.send(api::ROLES, what, "nothing was changed")?;
        Ok(list.roles.get(&self.node.id()).is_some_and(|role| *role != Role::Worker))
    }

    /// Removes a node through the admin port, because etcd's API supports neither workers nor `--force`.
    fn remove_by_admin_port(&self, what: &str) -> Result<String, Failure> {
        let id = self.node.id().0;
        let query = if self.force { "force=true" } else { "" };
        let help = format!(
            "nothing was changed; `quorate node drain {id}` empties a node, and --force removes it with what it holds"
        );
        Ok(self.node.send(api::REMOVE.at(id).query(query), what, &help)?.done)
    }
}
