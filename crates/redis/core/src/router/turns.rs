//! Admission control for large requests. The router must hold a whole request before it knows the shard. So a
//! request that exceeds its client's allowance is read only during a *turn*, and only as many clients have a
//! turn at once as fit in memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate_contracts::Time;

use crate::ConnectionId;
use crate::request::Requests;

/// A client that sends nothing for this long must ask for another turn.
const SILENCE_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Turns {
    senders: BTreeMap<ConnectionId, Sender>,
    /// The clients that wait for a turn and are not read meanwhile, in order and as a set.
    queue: VecDeque<(ConnectionId, Sender)>,
    queued: BTreeSet<ConnectionId>,
}

struct Sender {
    /// The stream offsets at which the request begins, and up to which it has arrived.
    begin: u64,
    received_until: u64,
    expected_bytes: usize,
    heard_at: Time,
}

impl Turns {
    /// Notes a client's input. Returns whether the client must wait for a turn.
    pub(super) fn must_wait(
        &mut self,
        now: Time,
        id: ConnectionId,
        requests: &Requests,
        allowance: usize,
    ) -> bool {
        let expected_bytes = requests.expected_bytes();
        if requests.known_bytes() <= allowance || expected_bytes == 0 {
            self.remove(id);
            return false;
        }
        let begin = requests.consumed();
        let received_until = requests.end();
        let mut sender = Sender { begin, received_until, expected_bytes, heard_at: now };
        if let Some(old) = self.senders.remove(&id).filter(|old| old.begin == begin) {
            if old.received_until == received_until {
                sender.heard_at = old.heard_at;
            }
            self.senders.insert(id, sender);
            return false;
        }
        if self.queued.insert(id) {
            self.queue.push_back((id, sender));
        }
        true
    }

    pub(super) fn remove(&mut self, id: ConnectionId) {
        self.senders.remove(&id);
        if self.queued.remove(&id) {
            self.queue.retain(|(it, _)| *it != id);
        }
    }

    pub(super) fn is_anyone_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns the clients whose turn begins. A request that does not fit in `room_bytes` gets a turn on its
    /// own, unless `frees_memory` says that waiting will make room.
    pub(super) fn admit(
        &mut self,
        now: Time,
        room_bytes: usize,
        frees_memory: impl Fn() -> bool,
    ) -> Vec<ConnectionId> {
        self.senders.retain(|_, it| now.since(it.heard_at) < SILENCE_MAX);
        let mut promised: usize = self.senders.values().map(|it| it.expected_bytes).sum();
        let mut admitted = Vec::new();
        while let Some((id, sender)) = self.queue.pop_front_if(|(_, next)| {
            promised + next.expected_bytes <= room_bytes
                || (self.senders.is_empty() && !frees_memory())
        }) {
            promised += sender.expected_bytes;
            self.queued.remove(&id);
            self.senders.insert(id, Sender { heard_at: now, ..sender });
            admitted.push(id);
        }
        admitted
    }
}
