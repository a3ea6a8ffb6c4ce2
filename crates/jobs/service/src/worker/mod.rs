//! The worker's thread, which starts when the first work item arrives. It runs at a low priority,
//! and its task processes inherit that priority.
//!
//! | file | what it does |
//! | --- | --- |
//! | `setup` | the node settings that the thread needs |
//! | `restarts` | restarts the thread after a failure |
//! | `attempts` | carries out the service's actions |
//! | `process` | runs one task process |
//! | `usage` | measures memory and disk space |
//! | `folders` | where map output and logs are kept |
//! | `transfer` | sends map output and logs between nodes |

mod attempts;
mod definition;
mod folders;
mod process;
mod restarts;
mod setup;
mod transfer;
mod usage;

use std::cell::OnceCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_jobs::{Action, AttemptId, Request};
use quorate_runtime::event_loop::RequestQueue;
use quorate_runtime::net::Detached;
use quorate_runtime::tasks::{spawn_essential, spawn_local};
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::budget::Limits;
use attempts::Attempts;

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
    pub(super) node: u64,
    pub(super) answer: oneshot::Sender<io::Result<Vec<u8>>>,
}

/// The control thread's handle to the worker.
pub(super) struct WorkerThread {
    setup: Arc<Setup>,
    queue: RequestQueue<Request>,
    commands: OnceCell<mpsc::UnboundedSender<Command>>,
}

impl WorkerThread {
    pub(super) fn new(setup: Setup, queue: RequestQueue<Request>) -> Self {
        Self { setup: Arc::new(setup), queue, commands: OnceCell::new() }
    }

    /// Applies new limits, also to the attempts that are running.
    pub(super) fn reconfigure(&self, limits: Limits, worker_timeout: Duration) {
        self.setup.set_limits(limits);
        self.queue.push(Request::WorkerTimeout(worker_timeout));
    }

    /// Sends a work item to the thread. While the thread is down, task attempts fail on this node
    /// and are retried on other nodes.
    pub(super) fn send(&self, command: Command) {
        _ = self.commands.get_or_init(|| self.start()).send(command);
    }

    fn start(&self) -> mpsc::UnboundedSender<Command> {
        let (sender, commands) = mpsc::unbounded_channel();
        let supervisor = restarts::supervise(self.setup.clone(), commands, self.queue.clone());
        spawn_essential("jobs supervisor", supervisor);
        sender
    }
}

async fn work(
    setup: Arc<Setup>,
    mut commands: mpsc::UnboundedReceiver<Command>,
    events: mpsc::UnboundedSender<Request>,
) -> io::Result<()> {
    // On Linux, this lowers the priority of the calling thread only. The call fails if the node
    // already runs at an even lower priority.
    _ = rustix::process::setpriority_process(None, setup.config.task_nice.into());
    for folder in setup.sandbox.exposed() {
        tracing::warn!(
            ?folder,
            "tasks can overwrite the node's data or secrets in this folder; move them elsewhere"
        );
    }
    let attempts = Rc::new(Attempts::new(setup.clone(), events));
    let turns = Rc::new(Semaphore::new(transfer::SERVED_MAX));
    while let Some(command) = commands.recv().await {
        let (setup, turns) = (setup.clone(), turns.clone());
        match command {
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
