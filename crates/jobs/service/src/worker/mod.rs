//! The worker's thread, which starts when the first work item arrives. It runs at a low priority,
//! and its task processes inherit that priority.
//!
//! | file | what it does |
//! | --- | --- |
//! | `setup` | the node settings that the thread needs |
//! | `restarts` | restarts the thread after a failure |
//! | `attempts` | carries out the service's actions |
//! | `file_outages` | makes attempts wait for the file service |
//! | `launcher` | starts, reuses and ends task processes |
//! | `process` | watches one attempt in its process |
//! | `usage` | measures memory and disk space |
//! | `folders` | where map output and logs are kept |
//! | `transfer` | sends map output and logs between nodes |
//! | `write_back` | writes map output to the disk late |
//! | `definition` | the parts of a job's definition that the node reads |

mod attempts;
mod definition;
mod file_outages;
mod folders;
mod launcher;
mod process;
mod restarts;
mod setup;
mod transfer;
mod usage;
mod write_back;

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_jobs::{Action, AttemptId, Request};
use quorate_runtime::net::Detached;
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use tokio::sync::{Mutex, Notify, Semaphore, mpsc, oneshot};

use crate::budget::Limits;
use attempts::Attempts;
use restarts::Reports;

pub(super) use setup::{LANE, Setup};

/// A work item for the thread. The number of pending items is bounded by the number of slots in the
/// cluster.
pub(super) enum Command {
    Act(Action),
    /// Serve a request from another node.
    Serve(Box<Detached>),
    Log(LogRequest),
}

/// Asks for the log of an attempt that ran on `node`.
pub(super) struct LogRequest {
    pub(super) id: AttemptId,
    pub(super) node: NodeId,
    pub(super) answer: oneshot::Sender<io::Result<Vec<u8>>>,
}

/// Each run of the thread locks the queue until it ends.
type Commands = Arc<Mutex<mpsc::UnboundedReceiver<Command>>>;

/// A handle to the worker, for any thread.
pub(super) struct WorkerThread {
    setup: Arc<Setup>,
    reports: Arc<Reports>,
    commands: mpsc::UnboundedSender<Command>,
    needed: Arc<Notify>,
}

impl WorkerThread {
    /// Prepares the thread, which passes its events to `deliver`. The calling thread supervises it.
    pub(super) fn new(setup: Setup, deliver: impl Fn(Request) + Send + Sync + 'static) -> Self {
        let setup = Arc::new(setup);
        let reports = Arc::new(Reports::new(deliver));
        let (commands, receiver) = mpsc::unbounded_channel();
        let needed = Arc::new(Notify::new());
        let supervisor =
            restarts::supervise(setup.clone(), Arc::new(Mutex::new(receiver)), reports.clone());
        let first_use = needed.clone();
        spawn_essential("jobs supervisor", async move {
            first_use.notified().await;
            supervisor.await;
        });
        Self { setup, reports, commands, needed }
    }

    /// Applies new limits, also to the attempts that are running.
    pub(super) fn reconfigure(&self, limits: Limits, worker_timeout: Duration) {
        self.setup.set_limits(limits);
        self.reports.send(Request::WorkerTimeout(worker_timeout));
    }

    /// Sends a work item to the thread. While the thread is down, task attempts fail on this node
    /// and are retried on other nodes.
    pub(super) fn send(&self, command: Command) {
        _ = self.commands.send(command);
        self.needed.notify_one();
    }
}

async fn work(setup: Arc<Setup>, commands: Commands, reports: Arc<Reports>) -> io::Result<()> {
    // On Linux, this lowers the priority of the calling thread only. The call fails if the node
    // already runs at an even lower priority.
    _ = rustix::process::setpriority_process(None, setup.config.task_nice.into());
    for folder in setup.sandbox.exposed() {
        tracing::warn!(
            ?folder,
            "tasks can overwrite the node's data or secrets in this folder; move them elsewhere"
        );
    }
    let attempts = Rc::new(Attempts::new(setup.clone(), reports.clone()));
    let writer = setup.clone();
    spawn_essential("jobs write-back", async move { writer.folders.write_back.run().await });
    let turns = Rc::new(Semaphore::new(transfer::SERVED_MAX));
    let mut commands = commands.lock_owned().await;
    while let Some(command) = commands.recv().await {
        let setup = setup.clone();
        let turns = turns.clone();
        match command {
            _ if !reports.admit(&command) => {}
            Command::Act(action) => attempts.act(action),
            Command::Serve(channel) => drop(spawn_local(async move {
                if let Err(error) = transfer::serve(&setup, &turns, *channel).await {
                    tracing::debug!(%error, "did not send map output or a log");
                }
            })),
            Command::Log(LogRequest { id, node, answer }) => {
                spawn_local(
                    async move { answer.send(transfer::fetch_log(&setup, node, id).await) },
                );
            }
        }
    }
    Ok(())
}
