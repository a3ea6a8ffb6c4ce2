//! Simulates links with delays. A partition delays messages instead of dropping them, as it does
//! with TCP.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::{NodeId, Random, WireFormat};
use quorate_guests::Peer;
use quorate_replication::{LinkEvent, LinkId, Message};

/// One end of a link. The ids of the two ends differ in their lowest bit.
struct End {
    owner: NodeId,
    peer: NodeId,
    delay_ms: u64,
    arriving: VecDeque<(u64, LinkEvent)>,
}

pub(crate) struct Network {
    pub(crate) now_ms: u64,
    pub(crate) random: Random,
    /// For each (sender, receiver) pair, the time until which messages are blocked.
    pub(crate) cuts: BTreeMap<(NodeId, NodeId), u64>,
    /// Replicas that are running.
    pub(crate) listening: Vec<NodeId>,
    ends: BTreeMap<u64, End>,
    last: u64,
}

impl Network {
    pub(crate) fn new(seed: u64) -> Self {
        let (now_ms, cuts, listening, ends, last) = Default::default();
        Self { now_ms, random: Random::new(seed), cuts, listening, ends, last }
    }

    pub(crate) fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    pub(crate) fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.cuts.get(&(from, to)).is_none_or(|until| *until <= self.now_ms)
    }

    pub(crate) fn dial(&mut self, from: NodeId, seen_as: Peer, to: NodeId) {
        if !(self.listening.contains(&to) && self.reaches(from, to) && self.reaches(to, from)) {
            return;
        }
        self.last += 2;
        for (id, owner, peer, kind) in
            [(self.last, from, to, Peer::Dialled(to)), (self.last + 1, to, from, seen_as)]
        {
            let delay_ms = if self.one_in(3) { self.random.below(40) } else { 1 };
            let arriving = [(self.now_ms + 1, LinkEvent::Opened(kind))].into();
            self.ends.insert(id, End { owner, peer, delay_ms, arriving });
        }
    }

    pub(crate) fn send(&mut self, from: LinkId, message: &Message) {
        let decoded = Message::from_slice(&message.encoded()).expect("a message decodes");
        if self.ends.contains_key(&from.0) {
            self.push(from.0 ^ 1, LinkEvent::Received(decoded));
        }
    }

    fn push(&mut self, to: u64, event: LinkEvent) {
        let at = self.now_ms + self.random.below(2);
        self.ends.entry(to).and_modify(|end| end.arriving.push_back((at + end.delay_ms, event)));
    }

    pub(crate) fn close(&mut self, link: LinkId) {
        self.ends.remove(&link.0);
        self.push(link.0 ^ 1, LinkEvent::Closed);
    }

    /// Resets one link, and drops its in-flight messages.
    pub(crate) fn break_any(&mut self) {
        let index = self.random.below(self.ends.len() as u64 + 1) as usize;
        for id in self.ends.keys().nth(index).map(|id| [*id, id ^ 1]).into_iter().flatten() {
            self.ends.entry(id).and_modify(|end| end.arriving = [(0, LinkEvent::Closed)].into());
        }
    }

    /// Ends a process. If its machine lost power, its last messages may be lost and its peers are
    /// not notified.
    pub(crate) fn remove(&mut self, place: NodeId, has_lost_power: bool) {
        self.listening.retain(|node| *node != place);
        self.ends.retain(|_, end| end.owner != place);
        for end in self.ends.values_mut().filter(|end| end.peer == place) {
            if has_lost_power {
                end.arriving.truncate(self.random.below(end.arriving.len() as u64 + 1) as usize);
            } else {
                end.arriving.push_back((self.now_ms, LinkEvent::Closed));
            }
        }
    }

    pub(crate) fn receive(&mut self, place: NodeId) -> Option<(LinkId, LinkEvent)> {
        let is_due = |end: &End| {
            end.owner == place && end.arriving.front().is_some_and(|(at, _)| *at <= self.now_ms)
        };
        let (&id, _) =
            self.ends.iter().find(|(_, end)| is_due(end) && self.reaches(end.peer, place))?;
        Some((LinkId(id), self.ends.get_mut(&id)?.arriving.pop_front()?.1))
    }
}
