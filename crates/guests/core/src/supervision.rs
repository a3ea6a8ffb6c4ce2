//! Restarts and upgrades happen inside the replicated machine, so both replicas perform them at the
//! same point of the log. The registry holds the requests, and the primary's last observation.

use quorate_contracts::wire_format;
use quorate_views::Epoch;

use crate::Leb128;
use crate::options::Hash;

/// Advice for a program that has not used its listening socket.
pub const NOT_LISTENING: &str = "it has not waited for a client. WASI preview 1 has no `bind`: such a server must accept on descriptor 3, or be built for wasm32-wasip2";

/// The registry's part of a guest's supervision.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Supervision {
    /// The id and the module of the upgrade in progress.
    pub upgrade: Option<(u64, Hash)>,
    /// The number and the cause of a pending request to end a runaway program.
    pub interrupt: Option<(u64, String)>,
    /// The primary's latest report.
    pub observed: Option<Observation>,
    /// The number of times the guest has continued from a disk.
    pub recoveries: u64,
}

wire_format!(Leb128: struct Supervision { upgrade, interrupt, observed, recoveries });

/// A report of the program's condition, at a point that the backup and the disk can reproduce.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Observation {
    /// The epoch and the turn, which order the observations.
    pub at: (Epoch, u64),
    /// Whether the replicas keep the guest on disk.
    pub is_durable: bool,
    /// The condition.
    pub condition: Condition,
}

wire_format!(Leb128: struct Observation { at, is_durable, condition });

/// The state of a guest's program.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Condition {
    /// The module. An upgrade changes it once the new module has started.
    pub module: Hash,
    /// What the program is doing.
    pub phase: Phase,
    /// Why the program last ended.
    pub last_exit: Option<String>,
    /// The number of times the restart policy has applied.
    pub crashes: u64,
    /// The number of the last interrupt.
    pub interrupts: u64,
    /// The id of the last finished upgrade, and the cause if it failed.
    pub upgraded: Option<(u64, Option<String>)>,
}

wire_format!(Leb128: struct Condition { module, phase, last_exit, crashes, interrupts, upgraded });

impl Condition {
    /// Whether the upgrade with this id has succeeded or failed.
    pub fn has_finished(&self, upgrade: u64) -> bool {
        self.upgraded.as_ref().is_some_and(|(id, _)| *id == upgrade)
    }
}

/// What a guest's program is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// It has not waited for a client yet.
    #[default]
    Starting,
    /// It has waited for a client.
    Listening,
    /// It has ended, and will start again after a delay.
    Restarting,
    /// A new module is starting.
    Upgrading,
    /// It has ended. The replicas keep its files.
    Ended,
}

wire_format!(Leb128: enum Phase { 1 => Starting, 2 => Listening, 3 => Restarting, 4 => Upgrading, 5 => Ended });

/// An input for the supervisor, which the primary writes to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Control {
    /// Ends the program as if it had crashed.
    Interrupt(u64, String),
    /// Replaces the program, or records why that is impossible.
    Upgrade(u64, Result<Hash, String>),
}

wire_format!(Leb128: enum Control { 1 => Interrupt(number, cause), 2 => Upgrade(id, module) });
