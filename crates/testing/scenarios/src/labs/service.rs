//! The labs' service. A server proposes each command once and leaves retries to the tester.
//!
//! The state is a list of commands in log order, including duplicates. The tests identify a command by
//! its one-based position in this list rather than by its log index, because the labs' logs have no
//! no-op entries.

use std::convert::Infallible;

use quorate_contracts::{
    NodeId, Proposal, RaftService, RequestId, Service, ServiceInput, ServiceOutput, Time,
};

use crate::ledger::Values;

/// Implements the labs' `Start`, which proposes a command without waiting for it to commit. It also
/// supports reads.
#[derive(Debug)]
pub(crate) struct Starter {
    node: NodeId,
    next: RequestId,
}

impl Starter {
    pub(super) fn new(node: NodeId, seed: u64) -> Self {
        Self { node, next: RequestId::first(seed) }
    }
}

/// A command's value and padding size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Command {
    pub(crate) value: u64,
    pub(crate) padding: usize,
}

/// A request to a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LabRequest {
    /// Proposes a command.
    Start(Command),
    /// Reads the number of commands linearizably.
    Read,
}

/// The number of commands, or `None` if the read was refused.
pub(crate) type Found = Option<u64>;

impl Service for Starter {
    type Machine = Values;
    type Message = Infallible;
    type Request = LabRequest;
    type Reply = Found;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        _: Time,
        input: ServiceInput<'_, Self>,
        commands: &Values,
        out: &mut Vec<ServiceOutput<Self>>,
    ) {
        let id = self.next;
        match input {
            ServiceInput::Requested(LabRequest::Start(Command { value, padding })) => {
                out.push(ServiceOutput::Propose(Proposal::encode(self.node, id, |out| {
                    out.u64(value);
                    out.raw(&vec![b'x'; padding]);
                })));
            }
            ServiceInput::Requested(LabRequest::Read) => {
                out.push(ServiceOutput::ReadBarrier { id })
            }
            ServiceInput::ReadReady { .. } => {
                return out.push(ServiceOutput::Reply(Some(commands.as_slice().len() as u64)));
            }
            ServiceInput::ReadRefused { .. } => return out.push(ServiceOutput::Reply(None)),
            _ => return,
        }
        self.next = id.next();
    }
}

impl RaftService for Starter {}
