//! Starts and ends task processes, and reuses them for the maps of built-in jobs.
//!
//! Starting a process and faulting in its buffers takes milliseconds. After a successful built-in map,
//! the process therefore waits briefly for the job's next map. It has run no user code, and each map
//! gets a new token. The sandbox stays the same: a Landlock rule follows a folder when it is renamed,
//! so the emptied folder is renamed for each attempt.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::time::Duration;

use quorate_jobs::task::TaskOrder;
use quorate_jobs::{AttemptId, Kind};
use quorate_runtime::threads::sync::lock;
use quorate_runtime::threads::tasks::spawn_local;
use serde::Serialize;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use super::definition::is_builtin;
use super::folders::entries;
use super::setup::Setup;
use super::usage::extra_memory;
use crate::sandbox::{Instructions, Sandbox};

/// How long a process may take to read its task description.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the keeper may take to kill a task's processes.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a process waits for another map. The coordinator usually sends it within milliseconds.
const IDLE_MAX: Duration = Duration::from_millis(500);

/// A keeper, and the output of the task process below it.
pub(super) struct TaskProcess {
    keeper: Child,
    pub(super) pid: u32,
    pub(super) stdout: BufReader<ChildStdout>,
    pub(super) stderr: ChildStderr,
}

impl TaskProcess {
    async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        if let Some(stdin) = &mut self.keeper.stdin {
            // Ignore write errors. If the process has died, its exit status and stderr are more
            // informative than a broken pipe error.
            _ = timeout(START_TIMEOUT, stdin.write_all(line.as_bytes())).await?;
        }
        Ok(())
    }

    /// Closes the keeper's stdin, which makes it kill the task's processes and exit.
    pub(super) async fn end(&mut self) -> io::Result<ExitStatus> {
        drop(self.keeper.stdin.take());
        if timeout(END_TIMEOUT, self.keeper.wait()).await.is_err() {
            tracing::warn!(keeper = self.pid, "some processes of a task have not ended");
            self.keeper.start_kill()?;
        }
        self.keeper.wait().await
    }
}

struct IdleProcess {
    process: TaskProcess,
    /// The attempt that it has last run.
    last: AttemptId,
    /// The only port that its sandbox lets it reach.
    file_system: String,
    /// Its empty folder.
    folder: PathBuf,
}

impl IdleProcess {
    async fn end(mut self) {
        _ = self.process.end().await;
        _ = fs::remove_dir(self.folder); // otherwise it goes with the job's folder
    }
}

#[derive(Clone, Default)]
pub(super) struct Launcher {
    /// Oldest first.
    idle: Rc<RefCell<Vec<IdleProcess>>>,
}

/// Whether a process that runs this order may run another. One that has reserved more memory than a
/// slot has must not keep it.
fn is_reusable(setup: &Setup, TaskOrder { assignment: work, .. }: &TaskOrder) -> bool {
    work.id.kind == Kind::Map
        && is_builtin(&work.definition, work.id.kind)
        && extra_memory(setup, work).is_none()
}

impl Launcher {
    /// Gives an order to a waiting process, or to a new one.
    pub(super) async fn launch(
        &self,
        setup: &Setup,
        order: &TaskOrder,
        may_filter: bool,
    ) -> io::Result<TaskProcess> {
        let id = order.assignment.id;
        let suits = |it: &IdleProcess| {
            id.kind == Kind::Map && it.last.job == id.job && it.file_system == order.file_system
        };
        // End an idle process that cannot run this order, so that there are never more processes than slots.
        if let Some(mut idle) = self.take(suits).or_else(|| self.take(|_| true)) {
            if suits(&idle)
                && matches!(idle.process.keeper.try_wait(), Ok(None))
                && fs::rename(&idle.folder, setup.folders.attempt(id)).is_ok()
            {
                fs::create_dir(&order.folder)?;
                idle.process.send(order).await?;
                return Ok(idle.process);
            }
            spawn_local(idle.end());
        }
        start(setup, order, may_filter).await
    }

    fn take(&self, wanted: impl Fn(&IdleProcess) -> bool) -> Option<IdleProcess> {
        let mut idle = self.idle.borrow_mut();
        let position = idle.iter().position(wanted)?;
        Some(idle.remove(position))
    }

    /// Adds a process to the idle pool after a successful attempt. Returns it to the caller instead
    /// if it cannot be reused, or if the attempt has left any file.
    pub(super) fn keep(
        &self,
        setup: &Setup,
        order: &TaskOrder,
        process: TaskProcess,
    ) -> Option<TaskProcess> {
        if !is_reusable(setup, order) {
            return Some(process);
        }
        let last = order.assignment.id;
        let used = setup.folders.attempt(last);
        let folder = used.with_added_extension("idle");
        // The node has taken the output, unless that is empty.
        _ = fs::remove_file(&order.map_output);
        _ = fs::remove_dir(&order.folder);
        if entries(&used).next().is_some() || fs::rename(&used, &folder).is_err() {
            return Some(process);
        }
        let file_system = order.file_system.clone();
        self.idle.borrow_mut().push(IdleProcess { process, last, file_system, folder });
        let launcher = self.clone();
        spawn_local(async move {
            sleep(IDLE_MAX).await;
            if let Some(idle) = launcher.take(|it| it.last == last) {
                idle.end().await;
            }
        });
        None
    }
}

async fn start(setup: &Setup, order: &TaskOrder, may_filter: bool) -> io::Result<TaskProcess> {
    let id = order.assignment.id;
    let mut sandbox = setup.sandbox.clone();
    sandbox.job_folder = Some(setup.folders.job(id.job));
    sandbox.writable.extend([setup.folders.attempt(id), order.shared.clone()]);
    sandbox.takes_more_orders = is_reusable(setup, order);
    fs::create_dir_all(&order.folder)?;
    fs::create_dir_all(&order.shared)?;
    let files_port = order.file_system.rsplit(':').next().and_then(|port| port.parse().ok());
    let only = if is_builtin(&order.assignment.definition, id.kind) { files_port } else { None };
    let mut command = command(order);
    if sandbox.takes_more_orders {
        command.envs(malloc_thresholds(order));
    }
    let (mut keeper, port_rules) =
        lock(&setup.closed_ports).pass(setup.admin_ports(), only, || command.spawn())?;
    let (Some(pid), Some(stdout), Some(stderr)) =
        (keeper.id(), keeper.stdout.take(), keeper.stderr.take())
    else {
        unreachable!("the process has pipes, and was not waited for")
    };
    let mut process = TaskProcess { keeper, pid, stdout: BufReader::new(stdout), stderr };
    let instructions: Instructions<_> = (Sandbox { port_rules, ..sandbox }, may_filter, order);
    process.send(&instructions).await?;
    Ok(process)
}

/// Limits the size of the freed blocks that glibc keeps resident. By default, it raises that limit to
/// the largest block freed so far, up to 32 MiB. A map with little memory would then fail because of
/// the buffers of earlier maps.
fn malloc_thresholds(order: &TaskOrder) -> [(&'static str, String); 2] {
    let bytes = (order.memory_bytes / 32).min(32 << 20);
    [
        ("MALLOC_MMAP_THRESHOLD_", bytes.to_string()),
        ("MALLOC_TRIM_THRESHOLD_", (2 * bytes).to_string()),
    ]
}

/// Builds a command that runs the same binary as the node, even if an upgrade has replaced the
/// file. The task does not inherit the node's environment, which may hold secrets.
fn command(order: &TaskOrder) -> Command {
    let is_public = |name: &str| ["PATH", "LANG", "TZ"].contains(&name) || name.starts_with("LC_");
    // Java ignores TMPDIR, and would keep its counters in /tmp.
    let java = format!("-Djava.io.tmpdir=\"{}\" -XX:+PerfDisableSharedMem", order.folder.display());
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("quorate")
        .arg("mr-task")
        .env_clear()
        .envs(std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_public)))
        .envs([("HOME", &order.folder), ("TMPDIR", &order.folder)])
        .env("JAVA_TOOL_OPTIONS", java)
        .current_dir(&order.folder)
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}
