//! The outputs that a group's thread sends to the control thread, in one batch per round.
//!
//! The queue needs no backpressure. The control thread never blocks, and Raft's own limits bound the batches:
//! the limit on uncommitted entries, each follower's send window, and one snapshot chunk at a time.

use std::ops::Range;

use bytes::Bytes;
use quorate_contracts::{
    GroupId, LogIndex, Malformed, NodeId, Record, SnapshotOutput, When, WireFormat, WireWriter,
    WriteMark,
};
use quorate_node::{Environment, Summary};
use quorate_raft::ReplicaMessage;

use super::Shared;
use crate::status::NodeStatus;

enum Action {
    Persist(WriteMark, Record),
    ReadLog { from: LogIndex, to: LogIndex, bytes_max: usize },
    Snapshot(SnapshotOutput),
    Send { to: NodeId, may_overtake: bool, at: Range<usize> },
}

/// The state that a group's thread reports to its proxy on the control thread.
#[derive(Default)]
pub struct Feedback {
    /// The group's summary, or `None` if it is unchanged.
    pub(super) summary: Option<Summary>,
    /// The group's part of the node's status, if that was asked for.
    pub(super) report: Option<Box<NodeStatus>>,
    pub(super) malformed: Option<(NodeId, Malformed)>,
    /// The messages that may be sent only once a write is durable. They are votes and acknowledgements, which
    /// may be reordered ahead of entries.
    pub(super) held: Vec<(WriteMark, NodeId, Bytes)>,
}

/// The outputs of one round of a group.
#[derive(Default)]
pub struct Batch {
    pub(super) group: GroupId,
    actions: Vec<Action>,
    /// The encoded messages, one after the other.
    messages: Vec<u8>,
    pub(super) feedback: Feedback,
    pub(super) replies: usize,
    /// Whether the batch has a log write, or any message other than a heartbeat.
    has_work: bool,
}

impl Batch {
    pub(super) fn new(group: GroupId) -> Self {
        Self { group, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        let Feedback { summary, report, malformed, held } = &self.feedback;
        self.actions.is_empty()
            && held.is_empty()
            && summary.is_none()
            && report.is_none()
            && malformed.is_none()
    }

    /// Whether to send the batch before flushing the round's replies to clients, so that disk I/O overlaps
    /// with that flush.
    pub(super) fn is_urgent(&self) -> bool {
        self.has_work || self.replies > 1
    }

    /// Passes the outputs to the log and the members' connections.
    pub(super) fn execute(self, shared: &mut Shared) -> Feedback {
        let group = self.group;
        for action in self.actions {
            match action {
                Action::Persist(mark, record) => shared.persist(group, mark, record),
                Action::ReadLog { from, to, bytes_max } => {
                    shared.read_log(group, from, to, bytes_max)
                }
                Action::Snapshot(work) => shared.snapshot(group, work),
                Action::Send { to, may_overtake, at } => {
                    shared.members.push_encoded(to, group, may_overtake, &self.messages[at])
                }
            }
        }
        self.feedback
    }
}

impl Environment for Batch {
    /// The control thread is the first to learn that a write is durable. It therefore holds the messages that
    /// wait for the write, which lets it send them sooner.
    const HOLDS_MESSAGES: bool = true;

    fn persist(&mut self, _: GroupId, mark: WriteMark, record: Record) {
        self.has_work = true;
        self.actions.push(Action::Persist(mark, record));
    }

    fn read_log(&mut self, _: GroupId, from: LogIndex, to: LogIndex, bytes_max: usize) {
        self.actions.push(Action::ReadLog { from, to, bytes_max });
    }

    fn snapshot(&mut self, _: GroupId, work: SnapshotOutput) {
        self.actions.push(Action::Snapshot(work));
    }

    fn send<M: WireFormat>(
        &mut self,
        _: GroupId,
        when: When,
        to: NodeId,
        message: ReplicaMessage<M>,
    ) {
        if let When::Durable(mark) = when {
            return self.feedback.held.push((mark, to, message.to_bytes()));
        }
        let start = self.messages.len();
        WireWriter::append(&mut self.messages, |out| out.put(&message));
        self.has_work |= !message.is_heartbeat();
        let at = start..self.messages.len();
        self.actions.push(Action::Send { to, may_overtake: message.may_overtake(), at });
    }

    fn replied(&mut self, _: GroupId, _: When) {
        self.replies += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use quorate_raft::Condition;

    use super::*;

    #[test]
    fn a_message_that_depends_on_a_write_is_not_among_those_that_leave_at_once() {
        let mut batch = Batch::new(GroupId(1));
        for (when, to) in [(When::Now, 2), (When::Durable(WriteMark(7)), 3)] {
            let message = ReplicaMessage::<Infallible>::Condition(Condition::Well);
            batch.send(GroupId(1), when, NodeId(to), message);
        }
        assert!(matches!(batch.actions[..], [Action::Send { to: NodeId(2), .. }]));
        assert!(matches!(batch.feedback.held[..], [(WriteMark(7), NodeId(3), _)]));
    }
}
