//! Holds back outputs until the writes they depend on are durable.

use std::collections::VecDeque;

use crate::{When, WriteMark};

/// A FIFO queue of outputs that are waiting for a disk write. The simulator and the production driver
/// (`runtime`) both use this queue, so the same code ensures that a write is durable before it is
/// acknowledged.
///
/// Invariant: the write marks never decrease from the front of the queue to the back.
#[derive(Debug)]
pub struct Gate<T> {
    durable: WriteMark,
    held: VecDeque<(WriteMark, T)>,
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        Self { durable: WriteMark(0), held: VecDeque::new() }
    }
}

impl<T> Gate<T> {
    /// Returns the output if it can be sent immediately, and queues it otherwise.
    pub fn pass(&mut self, when: When, output: T) -> Option<T> {
        match when {
            When::Now => Some(output),
            When::Durable(mark) if mark <= self.durable && self.held.is_empty() => Some(output),
            When::Durable(mark) => {
                // To preserve order, an output waits at least as long as the one queued before it.
                let mark = self.held.back().map_or(mark, |(last, _)| mark.max(*last));
                self.held.push_back((mark, output));
                None
            }
        }
    }

    /// Records that all writes up to `mark` are durable. Calls `release` with each unblocked output and its mark, in
    /// order.
    pub fn open(&mut self, mark: WriteMark, mut release: impl FnMut(WriteMark, T)) {
        assert!(mark >= self.durable, "durability went back from {} to {mark}", self.durable);
        self.durable = mark;
        while self.held.front().is_some_and(|(held, _)| *held <= mark) {
            if let Some((held, output)) = self.held.pop_front() {
                release(held, output);
            }
        }
    }

    /// The number of queued outputs.
    pub fn held(&self) -> usize {
        self.held.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(gate: &mut Gate<&'static str>, mark: u64) -> Vec<&'static str> {
        let mut out = Vec::new();
        gate.open(WriteMark(mark), |_, x| out.push(x));
        out
    }

    /// RAFT-15: messages that depend on a write are sent in order, after the write is durable.
    #[test]
    fn outputs_leave_in_order_and_only_once_durable() {
        let mut gate = Gate::default();
        assert_eq!(gate.pass(When::Now, "heartbeat"), Some("heartbeat"));
        assert_eq!(gate.pass(When::Durable(WriteMark(1)), "vote"), None);
        assert_eq!(gate.pass(When::Durable(WriteMark(2)), "ack"), None);
        assert_eq!(gate.pass(When::Durable(WriteMark(1)), "late"), None);
        assert_eq!(opened(&mut gate, 1), ["vote"]);
        assert_eq!(opened(&mut gate, 2), ["ack", "late"]);
        assert_eq!(gate.pass(When::Durable(WriteMark(2)), "old"), Some("old"));
        assert_eq!(gate.held(), 0);
    }
}
