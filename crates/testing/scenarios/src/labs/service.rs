//! The labs' state machine: a list of commands in log order, including duplicates. A server
//! proposes each command once and leaves retries to the tester.

use std::convert::Infallible;
use std::io::Read;

use quorate_contracts::{
    BadSnapshot, LogIndex, NodeId, Progress, Proposal, RaftService, RequestId, Service,
    ServiceInput, ServiceOutput, Snapshottable, StateMachine, Time,
};

use crate::ledger::Values;

/// The applied commands. The tests identify a command by its one-based position in this list rather
/// than by its log index, because the labs' logs have no no-op entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Commands(Values);

impl Commands {
    pub(super) fn len(&self) -> u64 {
        self.0.as_slice().len() as u64
    }

    /// The command at a one-based index.
    pub(super) fn at(&self, index: u64) -> Option<u64> {
        self.0.as_slice().get(usize::try_from(index.checked_sub(1)?).ok()?).copied()
    }
}

impl StateMachine for Commands {
    type Outcome = ();
    type Event = Infallible;

    fn apply(&mut self, _: LogIndex, command: &[u8], _: &mut Vec<Self::Event>) {
        let mut value = [0; 8];
        value.copy_from_slice(&command[..8]);
        self.0.push(u64::from_be_bytes(value));
    }

    fn digest(&self) -> u64 {
        self.0.digest()
    }
}

impl Snapshottable for Commands {
    fn begin_snapshot(&mut self) {
        self.0.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.0.snapshot_slice(bytes, out)
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let (values, progress) = Values::read(reader, bytes)?;
        values.into_iter().for_each(|value| self.0.push(value));
        Ok(progress)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.0.snapshot_bytes()
    }
}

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
    type Machine = Commands;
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
        commands: &Commands,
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
                return out.push(ServiceOutput::Reply(Some(commands.len())));
            }
            ServiceInput::ReadRefused { .. } => return out.push(ServiceOutput::Reply(None)),
            _ => return,
        }
        self.next = id.next();
    }
}

impl RaftService for Starter {}
