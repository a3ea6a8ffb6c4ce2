//! Injects faults into a local cluster by killing or pausing nodes, and later restarting or
//! resuming them. Only one node is affected at a time, and all nodes are running again when the
//! test ends.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorate_cli::cluster::{ClusterFile, NodeEntry, Readiness, ask_status};
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::process::{is_alive, kernel_pid};
use quorate_contracts::Random;
use rustix::process::{Signal, kill_process};

use super::record::Recorder;

/// The fault injector for a local cluster.
pub(crate) struct Faults {
    directory: PathBuf,
    random: Random,
}

/// The running injector.
pub(crate) struct Running {
    thread: JoinHandle<Result<u64, Failure>>,
    stop: mpsc::Sender<()>,
}

/// The minimum and maximum time between two faults.
const REST_MS: (u64, u64) = (300, 1500);
/// The minimum and maximum time for which a node stays down or paused.
const DOWNTIME_MS: (u64, u64) = (200, 2500);

impl Faults {
    /// Checks that the cluster exists and that all of its nodes are running.
    pub(crate) fn prepare(directory: &Path, seed: u64) -> Result<Self, Failure> {
        let cluster = ClusterFile::read(directory)?;
        if let Some(dead) = cluster.nodes.iter().find(|node| !is_alive(node.pid)) {
            return Err(Failure::new(
                Kind::Unreachable,
                "inject faults into the local cluster",
                format!("node {} is not running", dead.id.0),
                "start it first: quorate up, or quorate node start",
            ));
        }
        Ok(Self { directory: directory.to_owned(), random: Random::new(seed).derive("faults") })
    }

    /// Starts injecting faults on a separate thread.
    pub(crate) fn begin(self, recorder: Recorder, duration: Duration) -> Running {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || self.run(&recorder, &stopped, duration));
        Running { thread, stop }
    }

    fn run(
        mut self,
        recorder: &Recorder,
        stopped: &mpsc::Receiver<()>,
        duration: Duration,
    ) -> Result<u64, Failure> {
        let end = Instant::now() + duration;
        let mut made = 0;
        while rest(stopped, self.between(REST_MS)) && Instant::now() < end {
            let nodes = ClusterFile::read(&self.directory)?.nodes;
            let node = &nodes[self.random.below(nodes.len() as u64) as usize];
            let downtime = self.between(DOWNTIME_MS);
            made += 1;
            if self.random.below(2) == 0 {
                send(node, Signal::KILL)?;
                recorder.note(&format!("kill -9 {}", node.id));
                rest(stopped, downtime);
                self.start(node)?;
                recorder.note(&format!("{} is back", node.id));
            } else {
                send(node, Signal::STOP)?;
                recorder.note(&format!("pause {}", node.id));
                rest(stopped, downtime);
                send(node, Signal::CONT)?;
                recorder.note(&format!("{} resumes", node.id));
            }
        }
        Ok(made)
    }

    /// Restarts a node with `quorate node start`.
    fn start(&self, node: &NodeEntry) -> Result<(), Failure> {
        let what = format!("start node {} again", node.id.0);
        let failed = |cause: &dyn std::fmt::Display| {
            let help =
                format!("quorate node start {} --dir {}", node.id.0, self.directory.display());
            Failure::new(Kind::Data, &what, cause, help)
        };
        while is_alive(node.pid) {
            std::thread::sleep(Duration::from_millis(5));
        }
        let program = std::env::current_exe().map_err(|error| failed(&error))?;
        let output = Command::new(program)
            .args(["node", "start", "--dir"])
            .arg(&self.directory)
            .arg(node.id.0.to_string())
            .stdin(Stdio::null())
            .output()
            .map_err(|error| failed(&error))?;
        let serves =
            ask_status::<Readiness>(node.admin).is_ok_and(|status| status.services.serves_all());
        if output.status.success() || serves {
            return Ok(());
        }
        Err(failed(&String::from_utf8_lossy(&output.stderr).trim()))
    }

    fn between(&mut self, (least, most): (u64, u64)) -> Duration {
        Duration::from_millis(least + self.random.below(most - least))
    }
}

impl Running {
    /// Stops injecting faults, restores any affected node, and returns the number of faults
    /// injected.
    pub(crate) fn finish(self) -> Result<u64, Failure> {
        let _ = self.stop.send(());
        let made = self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        print_message(&format!("{made} faults; all nodes run again"));
        Ok(made)
    }
}

/// Sleeps for `duration`. Returns false if the injector is told to stop.
fn rest(stopped: &mpsc::Receiver<()>, duration: Duration) -> bool {
    matches!(stopped.recv_timeout(duration), Err(mpsc::RecvTimeoutError::Timeout))
}

fn send(node: &NodeEntry, signal: Signal) -> Result<(), Failure> {
    let failed = |cause: &dyn std::fmt::Display| {
        let what = format!("send a signal to node {}", node.id.0);
        Failure::new(Kind::Data, what, cause, "is another test running on this cluster?")
    };
    let pid = kernel_pid(node.pid).ok_or_else(|| failed(&"it has no process"))?;
    kill_process(pid, signal).map_err(|error| failed(&error))
}
