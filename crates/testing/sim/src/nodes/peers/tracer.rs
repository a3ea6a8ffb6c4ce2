//! Records the messages and states of [`Peers`](super::Peers) for the simulation player.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Process, Time};

use crate::{NodeState, TraceEvent, TraceEventKind};

pub(super) struct Tracer<P: Process> {
    pub(super) describe: fn(&P::Message) -> String,
    pub(super) state: fn(NodeId, &P) -> NodeState,
    pub(super) shown: BTreeMap<NodeId, NodeState>,
    pub(super) events: Vec<TraceEvent>,
}

impl<P: Process> Tracer<P> {
    pub(super) fn note(&mut self, at: Time, what: TraceEventKind) {
        self.events.push(TraceEvent { at, what });
    }

    /// Records a server's state if it has changed.
    pub(super) fn observe(&mut self, at: Time, node: NodeId, process: &P) {
        let state = (self.state)(node, process);
        if self.shown.insert(node, state) != Some(state) {
            self.note(at, TraceEventKind::State(state));
        }
    }
}
