//! The points at which a caller can watch a scripted cluster, and change its inputs and outputs.

use quorate_contracts::{Recovered, When};
use quorate_raft::{Config, Raft};

use super::InFlight;

/// The state with which a server starts.
pub struct Start {
    /// Its configuration.
    pub config: Config,
    /// What its disk holds.
    pub recovered: Recovered,
    /// The seed of its timeouts.
    pub seed: u64,
}

/// Hooks that are called during a scripted run.
pub trait Observer {
    /// A server is about to start.
    fn before_start(&mut self, start: &mut Start);

    /// Called before a server's message enters the gate, where it waits for a disk write.
    fn before_gate(&mut self, when: &mut When);

    /// A message leaves its server.
    fn sent(&mut self, sent: &mut InFlight);

    /// A message is about to reach a running server.
    fn before_arrival(&mut self, sent: &mut InFlight, receiver: &Raft);

    /// A server has handled an input. Its messages follow.
    fn after_step(&mut self, raft: &Raft);
}
