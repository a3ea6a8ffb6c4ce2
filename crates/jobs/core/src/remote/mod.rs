//! Runs attempts on nodes that hold no Raft state. Such a node has an ordered link to each voter.
//!
//! ```text
//!          ◀── Update: what has changed in the node's excerpt ── leader
//!   node   ─── Received; End, LoseOutput, LoseWorker ──────────▶ leader
//!          ─── Heartbeat, only while jobs run ─────────────────▶ every voter
//! ```
//!
//! A node's excerpt never goes back in time, because of two rules:
//!
//! 1. A leader sends nothing until a read barrier has shown that it has applied all that earlier
//!    leaders committed.
//! 2. A node ignores the leaders of terms before the newest that it has followed.
//!
//! Each leader starts with a whole excerpt, as it does on each new connection. It has one update in
//! flight for each node, so a slow node gets fewer and larger updates, and no queue grows.
//!
//! | file | node | what it does |
//! | --- | --- | --- |
//! | `feeds` | leader | finds what each node lacks |
//! | `excerpt` | worker | the part of the state that the node knows |
//! | `node` | worker | follows the leader, and drives the node's attempts |

mod excerpt;
mod feeds;
mod node;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter};
use serde::{Deserialize, Serialize};

use crate::command::{Command, to_json};
use crate::heartbeat::Heartbeat;
use crate::ids::{AttemptId, JobId, WorkerId};
use crate::task::Assignment;

pub(crate) use feeds::Feeds;
pub use node::{RemoteOutput, RemoteWorker};

/// What happens on a link. Between `Connected` and `Lost`, messages arrive once and in order.
#[derive(Clone, Debug)]
pub enum LinkInput<M> {
    /// The peer can be reached.
    Connected,
    /// The peer has sent a message.
    Message(M),
    /// The connection has ended, and its last messages may be missing.
    Lost,
}

/// A message from the leader to a node without Raft state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Update {
    /// The leader's term, if this update replaces the whole excerpt.
    first_of_term: Option<u64>,
    outline: Outline,
    /// The work of new attempts, without their job's definition. It may follow in a later update.
    assignments: Vec<Assignment>,
    definitions: BTreeMap<JobId, String>,
    /// The map tasks whose output has appeared or is lost. They too may follow later.
    outputs: BTreeMap<JobId, Vec<(u32, Option<Output>)>>,
}

/// The number of a map task's winning attempt, and its node.
type Output = (u32, NodeId);

/// The small part of an excerpt, which every update holds in full.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Outline {
    /// All jobs that have not ended.
    jobs: BTreeSet<JobId>,
    /// The node's sessions on which those jobs depend.
    workers: BTreeSet<WorkerId>,
    /// The node's running attempts.
    attempts: BTreeMap<AttemptId, Running>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Running {
    worker: WorkerId,
    is_wanted: bool,
    /// The number of map tasks in the attempt's job.
    maps: u32,
}

/// A message from a node without Raft state to a voter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerMessage(pub(crate) Body);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Body {
    /// The last update has arrived.
    Received,
    Heartbeat(Heartbeat),
    /// A command to propose. The node repeats it until its excerpt shows the effect.
    Propose(Command),
}

impl WireFormat for Update {
    fn encode(&self, out: &mut WireWriter) {
        out.bytes(&to_json(self));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        serde_json::from_slice(input.bytes()?).map_err(|_| Malformed("not an update of jobs"))
    }
}

impl WireFormat for WorkerMessage {
    fn encode(&self, out: &mut WireWriter) {
        out.bytes(&to_json(self));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        serde_json::from_slice(input.bytes()?).map_err(|_| Malformed("not a worker's message"))
    }
}
