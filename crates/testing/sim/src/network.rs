//! The simulated network. A link between two servers can delay, drop, duplicate and reorder
//! messages, and it can be cut in one or both directions.
//!
//! Each directed link has a separate random stream for each fault type, so links and fault types do
//! not affect each other. A fault consumes the same random numbers whether it is injected or
//! suppressed. The shrinker can therefore suppress one fault ([`Network::only`]) without changing
//! any later ones.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{NodeId, Random};

/// Delays and fault rates for one kind of message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkProfile {
    /// The minimum delay.
    pub delay_min: Duration,
    /// The maximum delay of a message that is not late. Each message gets its own delay, so
    /// messages can be reordered.
    pub delay_max: Duration,
    /// The loss rate, in parts per million.
    pub loss_ppm: u32,
    /// The duplication rate, in parts per million.
    pub duplicate_ppm: u32,
    /// The rate of long delays, in parts per million.
    pub late_ppm: u32,
    /// The minimum extra delay of a late message.
    pub late_min: Duration,
    /// The limit on the random extra delay. Short delays are more likely, because each delay is
    /// chosen from a range whose upper bound is itself random.
    pub late_max: Duration,
}

impl Default for LinkProfile {
    /// A quiet LAN.
    fn default() -> Self {
        Self {
            delay_min: Duration::from_micros(50),
            delay_max: Duration::from_micros(500),
            late_max: Duration::from_secs(1),
            ..Self::INSTANT
        }
    }
}

impl LinkProfile {
    /// A link without delay or loss.
    pub const INSTANT: Self = Self {
        delay_min: Duration::ZERO,
        delay_max: Duration::ZERO,
        loss_ppm: 0,
        duplicate_ppm: 0,
        late_ppm: 0,
        late_min: Duration::ZERO,
        late_max: Duration::ZERO,
    };
}

/// Network settings. Faults are configured separately for RPC requests and replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NetworkOptions {
    /// The settings for requests.
    pub requests: LinkProfile,
    /// The settings for replies.
    pub replies: LinkProfile,
}

impl NetworkOptions {
    /// Uses the same settings for requests and replies.
    pub const fn both(profile: LinkProfile) -> Self {
        Self { requests: profile, replies: profile }
    }

    /// The reliable network of the MIT labs (`labrpc`), which neither delays nor drops messages.
    pub const LABRPC: Self = Self::both(LinkProfile::INSTANT);

    /// The unreliable network of the MIT labs. It delays requests by up to 26 ms and drops 10% of
    /// all messages.
    pub const LABRPC_UNRELIABLE: Self = Self {
        requests: LinkProfile {
            delay_max: Duration::from_millis(26),
            loss_ppm: 100_000,
            ..LinkProfile::INSTANT
        },
        replies: LinkProfile { loss_ppm: 100_000, ..LinkProfile::INSTANT },
    };

    /// The labs' unreliable network in its "long reordering" mode, which delays two thirds of the
    /// replies by an extra 200 to 2,200 ms.
    pub const LABRPC_LONG_REORDERING: Self = Self {
        replies: LinkProfile {
            late_ppm: 666_667,
            late_min: Duration::from_millis(200),
            late_max: Duration::from_millis(2_000),
            ..Self::LABRPC_UNRELIABLE.replies
        },
        ..Self::LABRPC_UNRELIABLE
    };
}

/// A fault that affects a single message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum MessageFaultKind {
    /// The message is dropped.
    Lost,
    /// The message is delivered twice.
    Doubled,
    /// The message has a long delay.
    Late,
}

/// A fault on the `nth` message sent over a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MessageFault {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message's one-based number on this link.
    pub nth: u64,
    /// The type of fault.
    pub fault_kind: MessageFaultKind,
}

/// A link's random streams.
#[derive(Clone, Debug)]
struct LinkRng {
    delays: Random,
    losses: Random,
    doubles: Random,
    late: Random,
}

/// A directed link between two servers.
#[derive(Debug)]
struct DirectedLink {
    rng: LinkRng,
    sent: u64,
    /// Whether the link drops all messages.
    cut: bool,
}

/// The simulated network.
#[derive(Debug)]
pub struct Network {
    /// The current delays and fault rates.
    pub options: NetworkOptions,
    nodes: u64,
    /// The links, indexed by sender and then by receiver. A link is created when it is first used,
    /// because a large cluster uses few of them.
    links: Vec<Option<Box<DirectedLink>>>,
    random: Random,
    /// If set, only these faults are injected.
    only: Option<BTreeSet<MessageFault>>,
    /// The faults injected so far, if recording is enabled.
    recorded: Option<Vec<MessageFault>>,
}

impl Network {
    /// Creates a fully connected network of servers 1 to `nodes`. Each link derives its streams from `random`.
    pub fn new(options: NetworkOptions, nodes: u64, random: &Random) -> Self {
        let links = (0..nodes * nodes).map(|_| None).collect();
        Self { options, nodes, links, random: random.clone(), only: None, recorded: None }
    }

    /// Restricts fault injection to the given faults. All other faults are suppressed.
    pub fn only(&mut self, faults: BTreeSet<MessageFault>) {
        self.only = Some(faults);
    }

    /// Starts recording faults.
    pub fn record(&mut self) {
        self.recorded.get_or_insert_default();
    }

    /// The recorded faults.
    pub fn recorded(&self) -> &[MessageFault] {
        self.recorded.as_deref().unwrap_or_default()
    }

    /// Cuts the link from `from` to `to`, leaving the reverse direction unchanged.
    pub fn cut_one_way(&mut self, from: NodeId, to: NodeId) {
        self.link(from, to).cut = true;
    }

    /// Cuts the link between two servers in both directions.
    pub fn cut(&mut self, a: NodeId, b: NodeId) {
        self.cut_one_way(a, b);
        self.cut_one_way(b, a);
    }

    /// Restores the link from `from` to `to`.
    pub fn join_one_way(&mut self, from: NodeId, to: NodeId) {
        self.link(from, to).cut = false;
    }

    /// Restores the link between two servers.
    pub fn join(&mut self, a: NodeId, b: NodeId) {
        self.join_one_way(a, b);
        self.join_one_way(b, a);
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.links.iter_mut().flatten().for_each(|link| link.cut = false);
    }

    /// Whether the link from `from` to `to` is cut.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.links[self.place(from, to)].as_ref().is_some_and(|link| link.cut)
    }

    fn place(&self, from: NodeId, to: NodeId) -> usize {
        let from = from.0 - 1;
        let to = to.0 - 1;
        assert!(from < self.nodes && to < self.nodes, "there are {} servers", self.nodes);
        (from * self.nodes + to) as usize
    }

    fn link(&mut self, from: NodeId, to: NodeId) -> &mut DirectedLink {
        let place = self.place(from, to);
        self.links[place].get_or_insert_with(|| {
            let rng = LinkRng::new(&self.random.derive(&format!("{} to {}", from.0, to.0)));
            Box::new(DirectedLink { rng, sent: 0, cut: false })
        })
    }

    /// Picks a random delay for each delivery of a message. A message may be lost, delivered once
    /// or delivered twice.
    pub fn arrivals(
        &mut self,
        from: NodeId,
        to: NodeId,
        is_request: bool,
    ) -> [Option<Duration>; 2] {
        let profile = if is_request { self.options.requests } else { self.options.replies };
        let link = self.link(from, to);
        link.sent += 1;
        let cut = link.cut;
        let nth = link.sent;
        let LinkRng { delays, losses, doubles, late } = &mut link.rng;
        let first = ordinary(&profile, delays);
        let lost = happens(profile.loss_ppm, losses);
        let doubled = happens(profile.duplicate_ppm, doubles).then(|| ordinary(&profile, doubles));
        let late = happens(profile.late_ppm, late).then(|| lateness(&profile, late));
        if cut {
            return [None, None];
        }
        let fault = |fault_kind| MessageFault { from, to, nth, fault_kind };
        if lost && self.should_inject(fault(MessageFaultKind::Lost)) {
            return [None, None];
        }
        let is_late = late.is_some() && self.should_inject(fault(MessageFaultKind::Late));
        let is_doubled = doubled.is_some() && self.should_inject(fault(MessageFaultKind::Doubled));
        let late = if is_late { late } else { None };
        let doubled = if is_doubled { doubled } else { None };
        [Some(first + late.unwrap_or_default()), doubled]
    }

    /// Returns whether a randomly generated fault should be injected. If so, the fault is also
    /// recorded.
    fn should_inject(&mut self, fault: MessageFault) -> bool {
        let should_inject = self.only.as_ref().is_none_or(|only| only.contains(&fault));
        if should_inject && let Some(recorded) = &mut self.recorded {
            recorded.push(fault);
        }
        should_inject
    }
}

impl LinkRng {
    fn new(random: &Random) -> Self {
        let [delays, losses, doubles, late] =
            ["delays", "losses", "doubles", "late"].map(|kind| random.derive(kind));
        Self { delays, losses, doubles, late }
    }
}

fn happens(ppm: u32, random: &mut Random) -> bool {
    ppm > 0 && random.chance_ppm(ppm)
}

fn ordinary(profile: &LinkProfile, random: &mut Random) -> Duration {
    let low = profile.delay_min.as_nanos();
    let high = profile.delay_max.as_nanos();
    Duration::from_nanos(random.between(low as u64, high as u64))
}

fn lateness(profile: &LinkProfile, random: &mut Random) -> Duration {
    let bound = 1 + random.below(profile.late_max.as_nanos() as u64);
    profile.late_min + Duration::from_nanos(random.below(bound))
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn network(options: NetworkOptions) -> Network {
        Network::new(options, 3, &Random::new(5))
    }

    fn arrivals(network: &mut Network, count: usize) -> Vec<[Option<Duration>; 2]> {
        (0..count).map(|_| network.arrivals(A, B, true)).collect()
    }

    /// Suppressing one fault must not change the others.
    #[test]
    fn omitting_one_message_fault_does_not_affect_other_messages() {
        let profile =
            LinkProfile { loss_ppm: 300_000, duplicate_ppm: 300_000, ..Default::default() };
        let mut all = network(NetworkOptions::both(profile));
        all.record();
        let with = arrivals(&mut all, 50);
        let mut kept: BTreeSet<MessageFault> = all.recorded().iter().copied().collect();
        let left_out = *kept
            .iter()
            .find(|f| f.fault_kind == MessageFaultKind::Lost)
            .expect("300 in a thousand");
        kept.remove(&left_out);
        let mut some = network(NetworkOptions::both(profile));
        some.only(kept);
        some.network_noise();
        let without = arrivals(&mut some, 50);
        for (nth, (a, b)) in with.iter().zip(&without).enumerate() {
            assert_eq!(a == b, nth as u64 + 1 != left_out.nth, "message {}", nth + 1);
        }
    }

    /// RAFT-25: enabling one fault type does not change the other faults that a seed produces.
    #[test]
    fn one_kind_of_fault_does_not_reshuffle_another() {
        let lossy = LinkProfile { loss_ppm: 300_000, ..Default::default() };
        let bad = LinkProfile { duplicate_ppm: 300_000, late_ppm: 300_000, ..lossy };
        let [calm, lossy, bad] = [LinkProfile::default(), lossy, bad]
            .map(|profile| arrivals(&mut network(NetworkOptions::both(profile)), 100));
        for ((calm, lossy), bad) in calm.iter().zip(&lossy).zip(&bad) {
            assert!(lossy == calm || lossy[0].is_none());
            assert_eq!(bad[0].is_some(), lossy[0].is_some());
            assert!(bad[0] >= lossy[0], "it may be late");
        }
    }

    /// As in the labs, 81% (0.9 x 0.9) of the calls succeed, and late replies are delayed by 200 to
    /// 2,200 ms.
    #[test]
    fn labrpc_loses_and_delays_as_the_labs_do() {
        let mut network = network(NetworkOptions::LABRPC_LONG_REORDERING);
        let mut ok = 0;
        let mut late = 0;
        let mut total = Duration::ZERO;
        for _ in 0..10_000 {
            let [request, _] = network.arrivals(A, B, true);
            let [reply, _] = network.arrivals(B, A, false);
            let (Some(request), Some(reply)) = (request, reply) else { continue };
            assert!(request < Duration::from_millis(26) && reply <= Duration::from_millis(2_200));
            ok += 1;
            late += u32::from(reply >= Duration::from_millis(200));
            total += reply;
        }
        assert!((7_900..8_300).contains(&ok), "{ok} of 10000 calls succeed");
        assert!((5_200..5_600).contains(&late), "{late} answers are late");
        let mean = total / late;
        assert!((650..750).contains(&mean.as_millis()), "late by {mean:?} on average");
    }

    impl Network {
        /// Sends unrelated traffic on other links.
        fn network_noise(&mut self) {
            for _ in 0..7 {
                self.arrivals(B, A, true);
                self.arrivals(NodeId(3), B, false);
            }
        }
    }
}
