//! The service through which a node accesses the registry. It proposes the node's commands and
//! notifies the node of every change.

use std::collections::BTreeMap;
use std::convert::Infallible;

use quorate_contracts::{
    NodeId, Proposal, RequestId, Service, ServiceInput, ServiceOutput, Time, WireFormat,
};

use crate::record::Record;
use crate::registry::{Command, Registry, Rejection};

/// A command that is proposed once, without retries. If no outcome is reported, the command may or
/// may not take effect.
pub type Request = (RequestId, Command);

/// A notification from the service to its node.
#[derive(Debug)]
pub enum Notice {
    /// The records of all guests, sent after each change.
    Records(BTreeMap<String, Record>),
    /// The result of a request.
    Outcome(RequestId, Result<(), Rejection>),
}

/// This node's registry service.
#[derive(Debug)]
pub struct Registrar {
    node: NodeId,
    /// The time of the last applied entry, and the number of strings that were copied at that time.
    copied: (Time, usize),
}

/// Each change copies all records. After this many strings, the next entry waits for a later round.
const COPIED_MAX: usize = 100_000;

impl Registrar {
    /// Creates the service of a node.
    pub fn new(node: NodeId) -> Self {
        Self { node, copied: (Time::ZERO, 0) }
    }
}

impl Service for Registrar {
    type Machine = Registry;
    type Message = Infallible;
    type Request = Request;
    type Reply = Notice;

    /// All commands are vital, because failover must work even when the disk is nearly full.
    fn is_vital(_: &[u8]) -> bool {
        true
    }

    fn has_applied_enough(&self, now: Time) -> bool {
        self.copied.0 == now && self.copied.1 >= COPIED_MAX
    }

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        now: Time,
        input: ServiceInput<'_, Self>,
        registry: &Registry,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        let records = || ServiceOutput::Reply(Notice::Records(registry.records().clone()));
        let answer = |id, outcome| ServiceOutput::Reply(Notice::Outcome(id, outcome));
        match input {
            ServiceInput::Requested((id, command)) => {
                let proposal = Proposal::encode(self.node, id, |data| data.raw(&command.encoded()));
                out.push(ServiceOutput::Propose(proposal));
            }
            ServiceInput::Applied { id, outcome, .. } => {
                let before = if self.copied.0 == now { self.copied.1 } else { 0 };
                let strings = registry.records().values().map(|record| 1 + record.spec.words());
                self.copied = (now, before + strings.sum::<usize>());
                out.extend(outcome.is_ok().then(records));
                out.extend(id.map(|id| answer(id, outcome)));
            }
            ServiceInput::Refused { id, .. } => out.push(answer(id, Err(Rejection::Unavailable))),
            ServiceInput::Restored | ServiceInput::Members { .. } => out.push(records()),
            _ => {}
        }
    }
}
