//! While jobs run, each member sends heartbeats to all members, and each other node sends them to the
//! voters. This lets any member report progress, and lets a new leader start scheduling immediately.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{Malformed, NodeId, Time, WireFormat, WireReader, WireWriter};
use serde::{Deserialize, Serialize};

use crate::command::to_json;
use crate::ids::{AttemptId, WorkerId};

pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

/// The state of one worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    pub(crate) worker: WorkerId,
    pub(crate) slots: u32,
    /// The last log index that the worker's replica has applied.
    pub(crate) applied: u64,
    /// The progress of each attempt that has finished fetching its input.
    pub(crate) attempts: BTreeMap<AttemptId, Pace>,
}

/// The progress and timing of a task process.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pace {
    pub(crate) progress: f64,
    pub(crate) ran_ms: u64,
    /// The time since the process last made progress.
    pub(crate) stalled_ms: u64,
}

impl WireFormat for Heartbeat {
    fn encode(&self, out: &mut WireWriter) {
        out.bytes(&to_json(self));
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        serde_json::from_slice(input.bytes()?).map_err(|_| Malformed("not a worker's heartbeat"))
    }
}

/// The last heartbeat of each node.
pub(crate) struct Workers {
    pub(crate) timeout: Duration,
    heard: BTreeMap<NodeId, (Time, Heartbeat)>,
}

impl Workers {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, heard: BTreeMap::new() }
    }

    /// Records a heartbeat. The heartbeat is ignored if the worker's replica is stuck before index
    /// `applied`, because such a worker cannot see its assignments.
    pub(crate) fn receive(&mut self, now: Time, beat: Heartbeat, applied: u64) {
        let last = self.heard.get(&beat.worker.node).map(|(_, last)| (last.worker, last.applied));
        if beat.applied >= applied || last != Some((beat.worker, beat.applied)) {
            self.heard.insert(beat.worker.node, (now, beat));
        }
    }

    /// Stops giving attempts to a node whose link is lost. It keeps those that it has until the
    /// timeout, because it may only be connecting again.
    pub(crate) fn disconnect(&mut self, now: Time, node: NodeId) {
        self.heard.entry(node).and_modify(|(_, beat)| beat.slots = 0);
        self.heard.retain(|_, (at, _)| now.since(*at) < self.timeout);
    }

    /// Whether a heartbeat offers slots that the scheduler does not know of.
    pub(crate) fn is_new(&self, now: Time, beat: &Heartbeat) -> bool {
        self.heard.get(&beat.worker.node).is_none_or(|(at, last)| {
            (last.worker, last.slots) != (beat.worker, beat.slots) || !self.is_recent(now, *at)
        })
    }

    fn is_recent(&self, now: Time, at: Time) -> bool {
        now.since(at) < self.timeout / 2
    }

    pub(crate) fn last_heartbeat(&self, node: NodeId) -> Time {
        self.heard.get(&node).map_or(Time::ZERO, |(at, _)| *at)
    }

    /// The workers that can be given new attempts. A worker is excluded if it has sent no heartbeat
    /// for half the worker timeout.
    pub(crate) fn live(&self, now: Time) -> impl Iterator<Item = &Heartbeat> {
        let recent = self.heard.values().filter(move |(at, _)| self.is_recent(now, *at));
        recent.map(|(_, beat)| beat)
    }

    /// Returns an attempt's progress, or `None` if the attempt is still fetching input or has not
    /// been reported yet.
    pub(crate) fn pace(&self, (id, worker): (AttemptId, WorkerId)) -> Option<Pace> {
        self.heard.get(&worker.node)?.1.attempts.get(&id).copied()
    }
}
