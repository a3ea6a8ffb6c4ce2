//! The interface between the harness and a state machine's command generator.

use std::fmt::Debug;

use bytes::Bytes;
use quorate_contracts::{LogIndex, StateMachine, WireWriter};

use crate::choices::Choices;

pub(crate) type OutcomeOf<G> = <<G as Generator>::Machine as StateMachine>::Outcome;
pub(crate) type EventOf<G> = <<G as Generator>::Machine as StateMachine>::Event;

/// Draws the commands of one run. A command may be stale, repeated or absurd, but its service must
/// be able to log it.
pub(crate) trait Generator: Default {
    type Machine: StateMachine<Outcome: PartialEq + Debug, Event: PartialEq + Debug>;

    /// The initial state of the second replica. Its local settings must not affect any result.
    fn replica(_: &mut Choices<'_>) -> Self::Machine {
        Self::Machine::default()
    }

    /// Draws the next command. It looks at the state to find names and versions that exist.
    fn command(&mut self, choices: &mut Choices<'_>, state: &Self::Machine) -> Bytes;

    /// Updates the generator with an outcome, and returns whether the command was accepted.
    fn observe(&mut self, outcome: &OutcomeOf<Self>) -> bool;

    /// Updates the generator with an event of the entry `at`.
    fn notice(&mut self, _at: LogIndex, _: &EventOf<Self>) {}

    /// Draws a query and prints its answer. This covers indexes and totals that no digest includes.
    fn read(&self, _: &mut Choices<'_>, _: &Self::Machine) -> String {
        String::new()
    }

    /// Changes the state as the restore of a backup does.
    fn reset_for_new_cluster(_: &mut Self::Machine) {}

    /// Prints a command for a trace.
    fn describe(command: &[u8]) -> String {
        command.escape_ascii().to_string()
    }
}

pub(crate) fn encode(write: impl FnOnce(&mut WireWriter)) -> Bytes {
    let mut out = WireWriter::default();
    write(&mut out);
    out.finish()
}
