//! Chains on three voters whose leases last 100 ms.

use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use super::super::fixture::{Fixture, LEASE, TICK};
use super::super::setting::{Layout, MAIN, Setting};
use super::QUIET;

const SHORT: Duration = Duration::from_millis(100);

/// Starts a chain with short leases, and waits for the initial long leases to expire.
fn start(seed: u64, setting: Setting) -> Fixture {
    let setting = Setting { layout: Layout::Voters, short_leases_at: Some(Time::ZERO), ..setting };
    let mut fixture = Fixture::start(seed, setting);
    fixture.pass(3 * LEASE);
    fixture
}

/// One of the three victims is also the leader of the `views` group.
#[test]
fn writes_resume_soon_after_any_node_is_killed() {
    for seed in 1..=20 {
        for place in 0..3 {
            let mut fixture = start(seed, Setting::quiet(3));
            let victim = fixture.line()[place];
            fixture.list(victim);
            let (writes, _) = fixture.outage(Fixture::kill, victim);
            assert!(writes <= 5 * SHORT / 2, "seed {seed}, place {place}: {writes:?}");
            let left = fixture.line()[0];
            assert_eq!(fixture.list(left), [1], "seed {seed}, place {place}");
        }
    }
}

#[test]
fn a_node_that_only_seems_dead_serves_no_stale_read() {
    for place in 0..3 {
        let mut fixture = start(1, Setting::quiet(3));
        let victim = fixture.line()[place];
        let other = fixture.line()[(place + 1) % 3];
        fixture.list(victim);
        for node in (1..=3).map(NodeId).filter(|node| *node != victim) {
            fixture.network().cut(victim, node);
        }
        fixture.disconnect(victim);
        let write = fixture.write(other);
        fixture.until("the write commits", 2 * LEASE, |it| it.is_answered(write));
        let read = fixture.read(victim, QUIET);
        fixture.pass(3 * LEASE);
        assert!(!fixture.is_answered(read), "place {place}");
    }
}

#[test]
fn an_idle_chain_keeps_its_members_and_serves_after_one_renewal() {
    let mut fixture = start(1, Setting::quiet(3));
    let epoch = fixture.view(MAIN).epoch;
    for node in fixture.line() {
        fixture.pass(LEASE + 2 * SHORT);
        let read = fixture.read(node, QUIET);
        fixture.until("a read is answered", 5 * TICK, |it| it.is_answered(read));
        fixture.pass(LEASE + 2 * SHORT);
        let write = fixture.write(node);
        fixture.until("a write commits", 20 * TICK, |it| it.is_answered(write));
    }
    assert_eq!(fixture.view(MAIN).epoch, epoch);
}

/// Killing the nodes one after another must not leave the data on a single disk.
#[test]
fn the_last_two_members_stay_until_one_is_silent() {
    let mut fixture = start(1, Setting::quiet(5));
    fixture.line().into_iter().for_each(|node| fixture.disconnect(node));
    let mut fewest = usize::MAX;
    for _ in 0..500 {
        fixture.pass(TICK);
        fewest = fewest.min(fixture.line().len());
    }
    assert_eq!(fewest, 2);
}

/// A follower's lease request takes four messages, so on this network every short lease expires before its
/// grant arrives.
#[test]
fn a_chain_serves_on_a_network_that_is_slower_than_its_leases() {
    for seed in 1..=5 {
        let mut fixture = start(seed, Setting { delay: 2 * SHORT / 5, ..Setting::quiet(3) });
        for (node, count) in fixture.line().into_iter().zip(1..) {
            let write = fixture.write(node);
            fixture.until("a write commits", LEASE, |it| it.is_answered(write));
            assert_eq!(fixture.list(node).len(), count, "seed {seed}");
        }
    }
}
