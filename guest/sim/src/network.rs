//! Ordered connections over the simulator's network. A partition delays their messages instead of
//! dropping them, as it does with TCP.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::{NodeId, Random, WireFormat};
use quorate_guests::Peer;
use quorate_replication::{LinkEvent, LinkId, Message};
use quorate_sim::{LinkProfile, NetworkOptions};

/// One end of a link. The ids of the two ends differ in their lowest bit.
struct End {
    owner: NodeId,
    peer: NodeId,
    delay_ms: u64,
    arriving: VecDeque<(u64, LinkEvent)>,
}

/// All links, and the clock.
pub struct Network {
    /// The true time.
    pub now_ms: u64,
    /// The source of all random choices.
    pub random: Random,
    packets: quorate_sim::Network,
    /// When each cut from a sender to a receiver ends.
    heals_at_ms: BTreeMap<(NodeId, NodeId), u64>,
    /// Replicas that are running.
    pub(crate) listening: Vec<NodeId>,
    /// If set, collects each message with its sender and its receiver.
    pub log: Option<Vec<(NodeId, NodeId, Message)>>,
    ends: BTreeMap<u64, End>,
    last: u64,
}

impl Network {
    /// Creates a network of the endpoints 1 to `endpoints`.
    pub fn new(seed: u64, endpoints: u64) -> Self {
        let random = Random::new(seed);
        let profile = LinkProfile { delay_max: Duration::from_millis(2), ..LinkProfile::INSTANT };
        let packets = quorate_sim::Network::new(NetworkOptions::both(profile), endpoints, &random);
        let (now_ms, heals_at_ms, listening, log, ends, last) = Default::default();
        Self { now_ms, random, packets, heals_at_ms, listening, log, ends, last }
    }

    /// Lets one millisecond pass.
    pub fn tick(&mut self) {
        self.now_ms += 1;
        for ((from, to), _) in self.heals_at_ms.extract_if(.., |_, at| *at <= self.now_ms) {
            self.packets.join_one_way(from, to);
        }
    }

    /// Holds back the messages in one direction.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId, ms: u64) {
        self.packets.cut_one_way(from, to);
        self.heals_at_ms.insert((from, to), self.now_ms + ms);
    }

    /// Returns true with the probability 1 in `count`.
    pub fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    /// Whether a direction is not cut.
    pub fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        !self.packets.is_cut(from, to)
    }

    /// Opens a link, if the replica listens and can be reached.
    pub fn dial(&mut self, from: NodeId, seen_as: Peer, to: NodeId) {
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

    /// Sends a message from one end of a link.
    pub fn send(&mut self, from: LinkId, message: &Message) {
        let decoded = Message::from_slice(&message.encoded()).expect("a message decodes");
        if let Some(end) = self.ends.get(&from.0) {
            self.log.iter_mut().for_each(|log| log.push((end.owner, end.peer, message.clone())));
            self.push(from.0 ^ 1, LinkEvent::Received(decoded));
        }
    }

    fn push(&mut self, to: u64, event: LinkEvent) {
        let Some(end) = self.ends.get_mut(&to) else { return };
        // Packets that a partition drops are retransmitted: `receive` holds them back until the partition
        // ends.
        let [delay, _] = self.packets.arrivals(end.peer, end.owner, true);
        let at = self.now_ms + end.delay_ms + delay.unwrap_or_default().as_millis() as u64;
        end.arriving.push_back((at, event));
    }

    /// Closes a link from one end.
    pub fn close(&mut self, link: LinkId) {
        self.ends.remove(&link.0);
        self.push(link.0 ^ 1, LinkEvent::Closed);
    }

    /// Resets one link, and drops its in-flight messages.
    pub fn break_any(&mut self) {
        let index = self.random.below(self.ends.len() as u64 + 1) as usize;
        for id in self.ends.keys().nth(index).map(|id| [*id, id ^ 1]).into_iter().flatten() {
            self.ends.entry(id).and_modify(|end| end.arriving = [(0, LinkEvent::Closed)].into());
        }
    }

    /// Ends a process. If its machine lost power, its last messages may be lost and its peers are
    /// not notified.
    pub fn remove(&mut self, place: NodeId, has_lost_power: bool) {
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

    /// Takes an endpoint's next event.
    pub fn receive(&mut self, place: NodeId) -> Option<(LinkId, LinkEvent)> {
        let is_due = |end: &End| {
            end.owner == place && end.arriving.front().is_some_and(|(at, _)| *at <= self.now_ms)
        };
        let (&id, _) =
            self.ends.iter().find(|(_, end)| is_due(end) && self.reaches(end.peer, place))?;
        Some((LinkId(id), self.ends.get_mut(&id)?.arriving.pop_front()?.1))
    }
}
