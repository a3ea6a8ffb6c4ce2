//! Slow links between replicas. The messages of one sender arrive in order, and the receiver is notified of
//! progress while a long message is arriving. Only entries, snapshots and padding take time to transmit.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_chain::{ARRIVAL_INTERVAL, Body, Message};
use quorate_contracts::{NodeId, Time};

/// Which links are slow. Only tests create it.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlowLinks {
    /// The node with slow links. `None` makes all links slow.
    pub(super) of: Option<NodeId>,
    pub(super) bytes_per_second: u64,
}

impl SlowLinks {
    /// The speed between two nodes, if it is limited.
    pub(super) fn speed(self, ends: [NodeId; 2]) -> Option<u64> {
        self.of.is_none_or(|node| ends.contains(&node)).then_some(self.bytes_per_second)
    }
}

/// The messages that are on their way into one replica, by sender.
pub(super) struct Arrivals<M> {
    queues: BTreeMap<NodeId, VecDeque<Transit<M>>>,
}

struct Transit<M> {
    message: M,
    bytes_per_second: u64,
    report_at: Time,
    arrives_at: Time,
}

impl<M> Default for Arrivals<M> {
    fn default() -> Self {
        Self { queues: BTreeMap::new() }
    }
}

impl<M> Arrivals<Message<M>> {
    pub(super) fn push(&mut self, now: Time, from: NodeId, message: Message<M>, speed: u64) {
        let queue = self.queues.entry(from).or_default();
        let begins = queue.back().map_or(now, |last| last.arrives_at.max(now));
        let arrives_at = begins + Duration::from_micros(size(&message.body) * 1_000_000 / speed);
        let report_at = begins + ARRIVAL_INTERVAL;
        queue.push_back(Transit { message, bytes_per_second: speed, report_at, arrives_at });
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let firsts = self.queues.values().filter_map(VecDeque::front);
        firsts.map(|first| first.report_at.min(first.arrives_at)).min()
    }

    /// Moves the messages that have arrived, and returns the senders and speeds to report.
    pub(super) fn advance(
        &mut self,
        now: Time,
        is_slow: bool,
        arrived: &mut Vec<(NodeId, Message<M>)>,
    ) -> Vec<(NodeId, u64)> {
        let mut reports = Vec::new();
        for (from, queue) in &mut self.queues {
            while let Some(first) = queue.pop_front_if(|first| !is_slow || first.arrives_at <= now)
            {
                arrived.push((*from, first.message));
            }
            if let Some(first) = queue.front_mut().filter(|first| first.report_at <= now) {
                first.report_at = now + ARRIVAL_INTERVAL;
                reports.push((*from, first.bytes_per_second));
            }
        }
        reports
    }
}

fn size<M>(body: &Body<M>) -> u64 {
    let bytes = match body {
        Body::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).sum(),
        Body::Forward(proposals) => proposals.iter().map(|proposal| proposal.len()).sum(),
        Body::Piece { bytes, .. } | Body::Echo { padding: bytes, .. } => bytes.len(),
        _ => 0,
    };
    bytes as u64
}
