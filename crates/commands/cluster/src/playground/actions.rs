//! The actions that the playground can perform on nodes. A node's process state is read from the
//! kernel, so it is accurate even if another program has signalled the node.

use std::path::{Path, PathBuf};

use quorate_cli::cluster::{ClusterFile, NodeEntry, node_directory};
use quorate_cli::process::{self, is_alive, kernel_pid};
use quorate_contracts::NodeId;
use rustix::process::{Signal, kill_process};
use serde::{Deserialize, Serialize};

/// An action on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
#[serde(expecting = "struct Act")]
pub(crate) struct NodeAction {
    /// The node's id.
    pub(crate) node: NodeId,
    /// The action.
    #[serde(rename = "do")]
    pub(crate) what: ActionKind,
}

/// The kinds of action.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ActionKind {
    /// Graceful shutdown: SIGTERM.
    Stop,
    /// Crash: SIGKILL.
    Kill,
    /// Suspends the process with SIGSTOP.
    Pause,
    /// Resumes the process with SIGCONT.
    Resume,
    /// Restart.
    Start,
    /// Delays each sync of the log by this many milliseconds. A value of 0 removes the delay.
    Slow(u32),
}

/// The maximum injected disk delay. With a longer delay, the nodes would appear to make no
/// progress.
const DELAY_MAX_MS: u32 = 10_000;

/// The state of a node's process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Runs,
    Paused,
    Stopped,
}

impl State {
    pub(super) fn of(pid: u32) -> Self {
        match process::state(pid) {
            _ if !is_alive(pid) => Self::Stopped,
            Some('T') => Self::Paused,
            _ => Self::Runs,
        }
    }
}

impl NodeAction {
    /// Performs the action and returns a description of it. Restarts are delegated to the `start`
    /// callback, so that the node runs as a child process of `quorate up`.
    pub(crate) fn perform(
        self,
        directory: &Path,
        start: impl FnOnce(NodeId) -> Result<u32, String>,
    ) -> Result<String, String> {
        let id = self.node;
        let nodes = ClusterFile::read(directory).map_err(|_| "cluster.json cannot be read")?.nodes;
        let node = nodes.into_iter().find(|node| node.id == id);
        let node = node.ok_or_else(|| format!("there is no {id}"))?;
        allowed(self, State::of(node.pid))?;
        Ok(match self.what {
            ActionKind::Stop => {
                // Send SIGCONT as well, because a paused process cannot handle SIGTERM.
                send(&node, Signal::TERM).and(send(&node, Signal::CONT))?;
                format!("stopping {id}")
            }
            ActionKind::Kill => send(&node, Signal::KILL).map(|()| format!("killed {id} (-9)"))?,
            ActionKind::Pause => send(&node, Signal::STOP).map(|()| format!("{id} is paused"))?,
            ActionKind::Resume => {
                send(&node, Signal::CONT).map(|()| format!("{id} has resumed"))?
            }
            ActionKind::Start => start(id).map(|pid| format!("started {id}, as process {pid}"))?,
            ActionKind::Slow(ms) => {
                std::fs::write(delay_file(directory, id), ms.to_string())
                    .map_err(|error| format!("the disk of {id} cannot be slowed: {error}"))?;
                match ms {
                    0 => format!("the disk of {id} is fast again"),
                    _ => format!("each fdatasync of {id} takes {ms} ms longer"),
                }
            }
        })
    }
}

/// Checks that the action is possible in this state.
fn allowed(act: NodeAction, state: State) -> Result<(), String> {
    let id = act.node;
    match (act.what, state) {
        (ActionKind::Slow(ms), _) if ms > DELAY_MAX_MS => {
            Err(format!("a disk can be slowed by {DELAY_MAX_MS} ms at most"))
        }
        (ActionKind::Slow(_), _) | (ActionKind::Start, State::Stopped) => Ok(()),
        (ActionKind::Start, _) => Err(format!("{id} runs")),
        (_, State::Stopped) => Err(format!("{id} is not running")),
        (ActionKind::Pause, State::Paused) => Err(format!("{id} is already paused")),
        (ActionKind::Resume, State::Runs) => Err(format!("{id} is not paused")),
        _ => Ok(()),
    }
}

/// Returns the path of the file that sets a node's disk delay. The node ignores this file unless it
/// existed when the node started.
pub(crate) fn delay_file(directory: &Path, id: NodeId) -> PathBuf {
    node_directory(directory, id).join("disk-delay-ms")
}

/// Returns a node's injected disk delay, in milliseconds.
pub(super) fn delay_ms(directory: &Path, id: NodeId) -> u32 {
    let text = std::fs::read_to_string(delay_file(directory, id)).unwrap_or_default();
    text.trim().parse().unwrap_or(0)
}

fn send(node: &NodeEntry, signal: Signal) -> Result<(), String> {
    let pid = kernel_pid(node.pid).ok_or_else(|| format!("{} has no process", node.id))?;
    kill_process(pid, signal).map_err(|error| format!("{}: {error}", node.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_actions_are_refused_with_a_reason() {
        let outcome_of = |what, state| {
            allowed(NodeAction { node: NodeId(2), what }, state).err().unwrap_or_default()
        };
        for (what, state, expected) in [
            (ActionKind::Kill, State::Runs, ""),
            (ActionKind::Kill, State::Paused, ""),
            (ActionKind::Kill, State::Stopped, "n2 is not running"),
            (ActionKind::Stop, State::Stopped, "n2 is not running"),
            (ActionKind::Pause, State::Runs, ""),
            (ActionKind::Pause, State::Paused, "n2 is already paused"),
            (ActionKind::Resume, State::Paused, ""),
            (ActionKind::Resume, State::Runs, "n2 is not paused"),
            (ActionKind::Start, State::Stopped, ""),
            (ActionKind::Start, State::Paused, "n2 runs"),
            (ActionKind::Slow(100), State::Stopped, ""),
            (ActionKind::Slow(1 << 20), State::Runs, "a disk can be slowed by 10000 ms at most"),
        ] {
            assert_eq!(outcome_of(what, state), expected, "{what:?} of one that is {state:?}");
        }
    }

    #[test]
    fn actions_are_parsed_from_the_json_that_the_page_sends() {
        let read = |text: &str| serde_json::from_str::<NodeAction>(text).ok();
        assert_eq!(
            read(r#"{"node":1,"do":"kill"}"#),
            Some(NodeAction { node: NodeId(1), what: ActionKind::Kill })
        );
        let slow = NodeAction { node: NodeId(3), what: ActionKind::Slow(200) };
        assert_eq!(read(r#"{"node":3,"do":{"slow":200}}"#), Some(slow));
        for wrong in [r#"{"node":1}"#, r#"{"node":1,"do":"melt"}"#, r#"{"node":-1,"do":"kill"}"#] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }

    /// Pauses, resumes and kills a child process, and checks its state each time.
    #[test]
    fn process_state_follows_stop_continue_and_kill_signals() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let node = NodeEntry { pid: child.id(), ..NodeEntry::without_ports(NodeId(1)) };
        let becomes = |state| {
            let end = std::time::Instant::now() + std::time::Duration::from_secs(20);
            while State::of(node.pid) != state {
                assert!(std::time::Instant::now() < end, "it did not become {state:?}");
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
        };
        becomes(State::Runs);
        send(&node, Signal::STOP).unwrap();
        becomes(State::Paused);
        send(&node, Signal::CONT).unwrap();
        becomes(State::Runs);
        child.kill().unwrap();
        child.wait().unwrap();
        becomes(State::Stopped);
    }
}
