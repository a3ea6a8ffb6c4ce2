//! Injects one failure at a time into a healthy chain and measures the resulting outage in virtual
//! time. The results are listed in `docs/internals/chain.md`.

mod blackouts;
mod joins;
mod large_writes;
mod memory;
mod rejoins;
mod short_leases;
mod slow_links;

use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use super::fixture::{Fixture, LEASE, TICK};
use super::node::Command;
use super::register::{Key, Op, RegisterRequest, Ticket};
use super::setting::{MAIN, Setting, VIEW_SERVER};

/// The time allowed for recovery in addition to one lease period.
const MORE: Duration = Duration::from_millis(500);
/// A key that is never written.
const QUIET: Key = 9;

impl Fixture {
    fn new(seed: u64) -> Self {
        Self::start(seed, Setting::quiet(3))
    }

    fn start(seed: u64, setting: Setting) -> Self {
        let mut fixture = Self::of(seed, setting, false);
        fixture.open();
        fixture
    }

    /// Injects a failure under load and returns two durations. The first is how long writes were
    /// unavailable. The second is the longest time that a surviving node took to read an object
    /// that is never written.
    fn outage(&mut self, fail: impl Fn(&mut Self, NodeId), victim: NodeId) -> (Duration, Duration) {
        let others: Vec<NodeId> = self.line().into_iter().filter(|node| *node != victim).collect();
        fail(self, victim);
        let began = self.now();
        let mut reads = Vec::new();
        let write = self.write(others[0]);
        let wrote = loop {
            reads.extend(
                others.iter().map(|node| (self.now(), self.read(*node, QUIET))).collect::<Vec<_>>(),
            );
            self.pass(Duration::from_millis(5));
            if let Some((at, _)) = self.answers.get(&write) {
                break at.since(began);
            }
            assert!(self.now().since(began) < 5 * LEASE, "{victim} fails, and writes never resume");
        };
        self.pass(Duration::from_millis(50));
        let took = |(asked, read): &(Time, Ticket)| {
            self.answers.get(read).map_or(Duration::MAX, |(at, _)| at.since(*asked))
        };
        (wrote, reads.iter().map(took).max().unwrap_or_default())
    }
}

/// If the tail misses an entry, the entry is resent even though version queries keep the link busy.
#[test]
fn lost_entries_are_sent_again_while_reads_keep_the_link_busy() {
    let mut fixture = Fixture::new(1);
    let [head, middle, tail] = fixture.line()[..] else { panic!("three replicas serve") };
    fixture.network().cut_one_way(middle, tail);
    let write = fixture.write(head);
    fixture.pass(20 * TICK);
    fixture.network().heal();
    for _ in 0..50 {
        fixture.read(middle, 1);
        fixture.pass(5 * TICK);
    }
    assert!(fixture.is_answered(write));
}

/// CR-3: after any replica dies, writes resume within one lease period plus half a second, and
/// nothing is lost. CR-6: during the outage, the surviving replicas serve reads of clean objects
/// without delay.
#[test]
fn writes_resume_after_the_death_of_the_head_the_middle_or_the_tail() {
    for seed in 1..=20 {
        for place in 0..3 {
            let mut fixture = Fixture::new(seed);
            let victim = fixture.line()[place];
            let (writes, reads) = fixture.outage(Fixture::crash, victim);
            assert!(writes <= LEASE + MORE, "seed {seed}, place {place}: {writes:?}");
            assert!(reads <= 2 * TICK, "seed {seed}, place {place}: a clean read took {reads:?}");
            let left = fixture.line()[0];
            assert_eq!(fixture.list(left), [1], "seed {seed}, place {place}");
        }
    }
}

/// CR-5, rules 1 and 2: an isolated replica serves reads of clean objects only until its lease
/// expires. The other replicas commit nothing until then.
#[test]
fn a_partitioned_replica_stops_serving_reads_before_writes_resume() {
    for place in 0..3 {
        let mut fixture = Fixture::new(7);
        let victim = fixture.line()[place];
        let cut_off = |it: &mut Fixture, victim: NodeId| {
            let others = (1..=4).map(NodeId).filter(|node| *node != victim);
            others.for_each(|node| it.network().cut(victim, node));
        };
        let before = fixture.read(victim, QUIET);
        let (writes, _) = fixture.outage(cut_off, victim);
        assert!(writes <= LEASE + MORE, "place {place}: {writes:?}");
        let after = fixture.read(victim, QUIET);
        fixture.pass(3 * LEASE);
        assert!(fixture.is_answered(before) && !fixture.is_answered(after), "place {place}");
    }
}

/// If two neighbours lose contact but can both still reach the configuration service, the
/// downstream replica leaves the chain.
#[test]
fn writes_resume_after_the_link_between_two_neighbours_fails() {
    for place in 0..2 {
        let mut fixture = Fixture::new(3);
        let line = fixture.line();
        let above = line[place];
        let cut = |it: &mut Fixture, below: NodeId| it.network().cut_one_way(above, below);
        let (writes, _) = fixture.outage(cut, line[place + 1]);
        assert!(writes <= LEASE + MORE, "place {place}: {writes:?}");
    }
}

/// Rule 9: if the configuration service is unavailable, the chain serves reads and writes until its
/// leases expire. The chain resumes once the service is available again.
#[test]
fn without_the_configuration_service_the_chain_stops_with_its_leases() {
    let mut fixture = Fixture::new(4);
    let line = fixture.line();
    fixture.crash(VIEW_SERVER);
    let write = fixture.write(line[1]);
    let read = fixture.read(line[1], QUIET);
    fixture.pass(LEASE / 2);
    assert!(fixture.is_answered(write) && fixture.is_answered(read));
    fixture.pass(LEASE);
    let write = fixture.write(line[1]);
    let read = fixture.read(line[1], QUIET);
    fixture.pass(LEASE);
    assert!(!fixture.is_answered(write) && !fixture.is_answered(read));
    fixture.restart(VIEW_SERVER);
    fixture.until("writes resume", LEASE, |fixture| fixture.is_answered(write));
    assert_eq!(fixture.line(), line, "nobody was removed");
}

/// Rule 10: a replica with a slow disk leaves the chain, because it would slow down all the others.
/// It does so only if enough other replicas are serving.
#[test]
fn a_replica_with_a_slow_disk_leaves() {
    for place in 0..3 {
        let mut fixture = Fixture::new(5);
        let victim = fixture.line()[place];
        let slow = |it: &mut Fixture, node| it.volume(node).slower_by = Duration::from_secs(20);
        let (writes, _) = fixture.outage(slow, victim);
        assert!(writes <= LEASE + MORE, "place {place}: {writes:?}");
        let left = fixture.line();
        assert!(left.len() == 2 && !left.contains(&victim), "place {place}: {left:?}");
    }
}

/// Rule 10: a burst of writes can slow all disks at once. No replica leaves then, because a shorter chain
/// would be no faster.
#[test]
fn no_replica_leaves_if_all_disks_are_slow() {
    let one_sync = LEASE / 10;
    let all_syncs = 30 * LEASE;
    for (syncs_ms, slow_for) in [
        ([900, 900, 900], one_sync),
        ([400, 700, 400], one_sync),
        ([2_000, 2_000, 2_300], one_sync),
        ([2_000, 2_000, 2_000], all_syncs),
    ] {
        let mut fixture = Fixture::new(5);
        let line = fixture.line();
        for (node, ms) in line.iter().zip(syncs_ms) {
            fixture.volume(*node).slower_by = Duration::from_millis(ms);
        }
        let epoch = fixture.view(MAIN).epoch;
        fixture.write(line[0]);
        fixture.pass(slow_for);
        line.iter().for_each(|node| fixture.volume(*node).slower_by = Duration::ZERO);
        fixture.pass(5 * LEASE);
        assert_eq!(fixture.view(MAIN).epoch, epoch, "syncs of {syncs_ms:?} ms");
        assert_eq!(fixture.list(line[2]), [1], "syncs of {syncs_ms:?} ms");
    }
}

/// Rule 10: a replica with a hanging disk leaves even if the others are slow, because a hang is worse.
#[test]
fn a_replica_whose_disk_hangs_leaves_although_the_others_stay_slow() {
    for place in 0..3 {
        let mut fixture = Fixture::new(5);
        let mut others = fixture.line();
        let victim = others.remove(place);
        fixture.volume(victim).slower_by = 20 * LEASE;
        others.iter().for_each(|node| fixture.volume(*node).slower_by = LEASE);
        for _ in 0..30 {
            fixture.write(others[0]);
            fixture.pass(LEASE / 10);
        }
        assert_eq!(fixture.line(), others, "place {place}");
    }
}

/// Rule 10: a slow replica leaves only if the others confirm that they are serving.
#[test]
fn a_replica_with_a_slow_disk_stays_if_all_other_replicas_are_down() {
    let mut fixture = Fixture::new(12);
    let line = fixture.line();
    fixture.volume(line[0]).slower_by = Duration::from_secs(3);
    fixture.write(line[0]);
    line[1..].iter().for_each(|node| fixture.crash(*node));
    fixture.pass(2 * LEASE);
    assert_eq!(fixture.line(), line[..1]);
}

/// Rule 8, CR-5: a chain of n replicas survives the loss of n - 1 of them. If all replicas crash,
/// any member of the last view can restore the chain, but a previously removed replica cannot.
#[test]
fn any_replica_of_the_last_view_brings_the_chain_back() {
    for place in 0..2 {
        let mut fixture = Fixture::new(6);
        let removed = fixture.line()[2];
        let (writes, _) = fixture.outage(Fixture::crash, removed);
        assert!(writes <= LEASE + MORE);
        let last_view = fixture.line();
        last_view.iter().for_each(|node| fixture.crash(*node));
        fixture.restart(removed);
        fixture.pass(5 * LEASE);
        assert_eq!(fixture.line(), last_view, "{removed} misses what was written");
        fixture.restart(last_view[place]);
        let limit = fixture.setting().config.restore_wait + MORE;
        fixture.until("the chain serves", limit, |fixture| fixture.line() == [last_view[place]]);
        fixture.pass(LEASE);
        assert_eq!(fixture.list(last_view[place]), [1]);
    }
}

/// CR-4: a joining node copies the state and becomes the tail while writes continue.
#[test]
fn a_newcomer_joins_without_stopping_writes() {
    let mut fixture = Fixture::new(8);
    let victim = fixture.line()[0];
    fixture.outage(Fixture::crash, victim);
    fixture.restart(victim);
    let mut longest = Duration::ZERO;
    let began = fixture.now();
    while fixture.line().len() < 3 || fixture.now().since(began) < LEASE {
        let head = fixture.line()[0];
        let write = fixture.write(head);
        let took = fixture.until("a write", LEASE, |fixture| fixture.is_answered(write));
        longest = longest.max(took);
    }
    assert_eq!(fixture.line().last(), Some(&victim));
    assert!(longest < Duration::from_millis(100), "a write took {longest:?}");
}

/// Rule 14: writes are pipelined, so a thousand writes do not need a thousand sequential round
/// trips.
#[test]
fn a_thousand_writes_are_a_thousand_updates_in_flight() {
    let mut fixture = Fixture::new(9);
    let head = fixture.line()[0];
    let writes: Vec<Ticket> = (0..1_000).map(|_| fixture.write(head)).collect();
    let last = *writes.last().expect("there are some");
    let took = fixture.until("the last write", LEASE, |fixture| fixture.is_answered(last));
    assert!(writes.iter().all(|write| fixture.is_answered(*write)));
    assert!(took < Duration::from_millis(50), "{took:?}");
    assert_eq!(fixture.list(head), (1..=1_000).collect::<Vec<_>>(), "rule 13: in order");
}

/// Rule 12: the head resolves time-dependent values once, so all replicas agree.
#[test]
fn the_head_decides_what_depends_on_time() {
    let mut fixture = Fixture::new(11);
    let line = fixture.line();
    let client = fixture.clients[MAIN];
    let stamp = fixture.ask(
        MAIN,
        line[2],
        RegisterRequest::Do { client, number: 1, key: 1, op: Op::Stamp(0) },
    );
    fixture.until("the stamp", LEASE, |fixture| fixture.is_answered(stamp));
    let seen: Vec<_> = line.iter().map(|node| fixture.list(*node)).collect();
    assert!(seen[0][0] > 0 && seen.iter().all(|values| *values == seen[0]), "{seen:?}");
}

/// Rule 2: if a replica acknowledges its removal, the chain does not wait for that replica's lease
/// to expire.
#[test]
fn an_orderly_removal_stops_writes_for_milliseconds() {
    for place in 0..3 {
        let mut fixture = Fixture::new(10);
        let victim = fixture.line()[place];
        let remove = |it: &mut Fixture, node| it.command(node, Command::Remove(node));
        let (writes, _) = fixture.outage(remove, victim);
        assert!(writes < Duration::from_millis(300), "place {place}: {writes:?}");
    }
}

/// A replica with a damaged log copies the state from the others, unless the chain accepts writes
/// that only one replica has.
#[test]
fn a_damaged_log_is_set_aside_only_if_other_replicas_have_its_writes() {
    for writes_min in [1, 2] {
        let mut setting = Setting::quiet(3);
        setting.config.writes_min = writes_min;
        let mut fixture = Fixture::start(13, setting);
        let victim = fixture.line()[0];
        for _ in 0..5 {
            fixture.write(victim);
            fixture.pass(20 * TICK);
        }
        fixture.outage(Fixture::crash, victim);
        let disk = fixture.volume(victim).disk.clone();
        let (file, batches) = disk.batches().remove(0);
        assert!(disk.rot(&file, batches[batches.len() - 3] + 8, 0));
        fixture.restart(victim);
        let error = fixture.hosts().node(victim).and_then(|node| node.error(MAIN));
        assert_eq!(error.is_some(), writes_min == 1, "{error:?}");
        if writes_min == 2 {
            fixture.until("it serves", 2 * LEASE, |fixture| fixture.is_whole(MAIN));
            assert_eq!(fixture.list(victim), [1, 2, 3, 4, 5, 6]);
        }
    }
}
