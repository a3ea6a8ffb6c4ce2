//! Handles slow links by their progress instead of a fixed timeout. While a long message is arriving, the
//! receiver reports that to the members, which extend their timeouts. If the message arrives slowly, a third
//! member times an echo to each end of the link. An end is removed only if the other end proves to be much
//! faster.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{ChainService, NodeId, Output, Time};

use crate::{Body, Replica};

/// How often a driver reports a message that is still arriving.
pub const ARRIVAL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of consecutive slow reports after which the ends of a link are tested. Reports are counted
/// instead of time, because one stall of the receiver would look like a slow link.
const REPORTS_PER_TEST: u64 = 12;
/// How many times as fast as the slow link an end must be to count as fast.
const FAST_FACTOR: u64 = 4;
/// How many consecutive tests must blame the same end.
const BLAMES_MIN: u32 = 2;
/// The maximum size of an echo. Below it, an echo has the size that the slowest healthy link transfers in
/// 1/32 s.
const ECHO_BYTES_MAX: u64 = 256 << 10;
/// The maximum pause between tests. Echoes add load to the links, so the pause doubles after each test that
/// blames neither end.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// What this replica knows of the slow links between other members, in this epoch.
#[derive(Debug, Default)]
pub(crate) struct SlowLinks {
    /// The slow links, keyed by the sorted ids of their two ends.
    links: BTreeMap<[NodeId; 2], SlowLink>,
    /// The last echo to each member.
    echoes: BTreeMap<NodeId, Echo>,
}

#[derive(Debug, Default)]
struct SlowLink {
    reported_at: Time,
    /// The reports since the last test began, and the sum of their speeds.
    reports: u64,
    speeds: u64,
    is_under_test: bool,
    next_test_at: Time,
    pause: Duration,
    /// The end that the last tests have blamed, and the number of those tests.
    blamed: Option<(NodeId, u32)>,
}

#[derive(Debug)]
struct Echo {
    sent_at: Time,
    took: Option<Duration>,
}

impl SlowLinks {
    /// Whether the tests have shown that this member alone slows the chain down.
    pub(crate) fn blames(&self, member: NodeId) -> bool {
        let mut blamed = self.links.values().filter_map(|link| link.blamed);
        blamed.any(|(end, tests)| end == member && tests >= BLAMES_MIN)
    }
}

impl SlowLink {
    /// Ends a test. `slow_end` is set if exactly one end was fast.
    fn record_test(&mut self, now: Time, slow_end: Option<NodeId>) {
        let earlier = self.blamed.filter(|(end, _)| Some(*end) == slow_end);
        self.blamed = slow_end.map(|end| (end, earlier.map_or(1, |(_, tests)| tests + 1)));
        self.is_under_test = false;
        if slow_end.is_none() {
            self.pause = (2 * self.pause).clamp(Duration::from_secs(1), PAUSE_MAX);
            self.next_test_at = now + self.pause;
        }
    }
}

impl<S: ChainService> Replica<S> {
    /// Handles the driver's report that a member's message is still arriving.
    pub(crate) fn message_is_arriving(
        &mut self,
        now: Time,
        sender: NodeId,
        bytes_per_second: u64,
        out: &mut Vec<Output<Self>>,
    ) {
        // The sender's other messages are queued behind the long one.
        self.wait_for_transfer(now, sender, true);
        // Only the tail waits for a newcomer, so a newcomer reports only to the sender.
        let serving = self.view().serving().map(|member| member.node);
        let waiting = serving.filter(|to| *to == sender || self.is_serving());
        for to in waiting.filter(|to| *to != self.config.node) {
            self.send(to, Body::Receiving { sender, bytes_per_second }, out);
        }
    }

    /// Handles another replica's report that a message from `sender` is still arriving.
    pub(crate) fn member_is_receiving(
        &mut self,
        now: Time,
        receiver: NodeId,
        sender: NodeId,
        bytes_per_second: u64,
        out: &mut Vec<Output<Self>>,
    ) {
        self.wait_for_transfer(now, receiver, sender == self.config.node);
        let ends = [sender.min(receiver), sender.max(receiver)];
        if !self.judges(ends) {
            return;
        }
        let link = self.slow_links.links.entry(ends).or_default();
        let is_healthy = bytes_per_second >= self.config.bytes_per_second_min;
        if is_healthy || now.since(link.reported_at) >= self.config.successor_timeout {
            let SlowLink { next_test_at, pause, .. } = *link;
            *link = SlowLink { next_test_at, pause, ..SlowLink::default() };
        }
        if !is_healthy {
            link.reported_at = now;
            link.reports += 1;
            link.speeds = link.speeds.saturating_add(bytes_per_second);
        }
        if link.reports >= REPORTS_PER_TEST {
            self.test_ends(now, ends, out);
        }
    }

    /// Replies to an echo, or records the round-trip time of one that this replica has sent.
    pub(crate) fn take_echo(
        &mut self,
        now: Time,
        from: NodeId,
        is_reply: bool,
        padding: Bytes,
        out: &mut Vec<Output<Self>>,
    ) {
        if !is_reply {
            self.send(from, Body::Echo { is_reply: true, padding }, out);
        } else if let Some(echo) = self.slow_links.echoes.get_mut(&from) {
            echo.took.get_or_insert(now.since(echo.sent_at));
        }
    }

    /// Restarts the timeouts that wait for a member. A probe waits too if it or its answer would
    /// queue behind the transfer, because the answer causes a resend.
    fn wait_for_transfer(&mut self, now: Time, member: NodeId, involves_this_replica: bool) {
        self.member_is_busy(now, member);
        if let Some(link) = &mut self.successor
            && link.to == member
            && involves_this_replica
        {
            link.record_flow(now, self.config.successor_timeout);
        }
    }

    /// Whether this replica tests the link. The tester is the first serving member that is not one of its
    /// ends, and it tests only if the chain has enough replicas to remove an end.
    fn judges(&self, ends: [NodeId; 2]) -> bool {
        let serving = || self.view().serving().map(|member| member.node);
        self.is_serving()
            && serving().count() > self.config.replicas_min
            && serving().filter(|node| ends.contains(node)).count() == ends.len()
            && serving().find(|node| !ends.contains(node)) == Some(self.config.node)
    }

    /// Ends the running test, and begins the next one if it is due.
    fn test_ends(&mut self, now: Time, ends: [NodeId; 2], out: &mut Vec<Output<Self>>) {
        let SlowLinks { links, echoes } = &mut self.slow_links;
        let Some(link) = links.get_mut(&ends) else { return };
        let speed = std::mem::take(&mut link.speeds) / std::mem::take(&mut link.reports);
        let fast = self.config.bytes_per_second_min.max(speed.saturating_mul(FAST_FACTOR));
        let echo_bytes = ECHO_BYTES_MAX.min(self.config.bytes_per_second_min / 32);
        let limit = Duration::from_micros(2 * echo_bytes * 1_000_000 / fast);
        if link.is_under_test {
            let is_fast =
                |end| echoes.get(&end).and_then(|it| it.took).is_some_and(|it| it <= limit);
            let slow_end = match ends.map(is_fast) {
                [false, true] => Some(ends[0]),
                [true, false] => Some(ends[1]),
                _ => None,
            };
            link.record_test(now, slow_end);
        }
        if now < link.next_test_at {
            return;
        }
        link.is_under_test = true;
        for end in ends {
            // Do not send another echo to an end that has not replied yet, unless the echo is old enough to
            // count as lost. That end counts as slow.
            let owes = |echo: &Echo| echo.took.is_none() && now.since(echo.sent_at) < PAUSE_MAX;
            if !self.slow_links.echoes.get(&end).is_some_and(owes) {
                self.slow_links.echoes.insert(end, Echo { sent_at: now, took: None });
                let padding = vec![0; echo_bytes as usize].into();
                self.send(end, Body::Echo { is_reply: false, padding }, out);
            }
        }
    }
}
