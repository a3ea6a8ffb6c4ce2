//! Tests that writers wait for a snapshot or a copy only while a replica is short of memory.

use quorate_contracts::Memory;

use super::super::node::Hold;
use super::*;

/// Longer than an ordinary write takes.
const DELAY: Duration = Duration::from_millis(20);

impl Fixture {
    /// Starts a chain with tiny snapshot pieces, so that a snapshot takes long.
    fn with_slow_snapshots() -> Self {
        let mut setting = Setting::quiet(3);
        setting.config.piece_bytes = 8;
        let mut fixture = Self::start(1, setting);
        let head = fixture.line()[0];
        (0..3_000).for_each(|_| _ = fixture.write(head));
        fixture.until("the writes", LEASE, |fixture| fixture.is_answered(fixture.ticket));
        fixture.line().into_iter().for_each(|node| fixture.set_used(node, 0));
        fixture
    }

    /// Reports a node's memory usage. The limit is zero, so any nonzero usage exceeds it.
    fn set_used(&mut self, node: NodeId, used_bytes: u64) {
        self.order(node, Command::Measured(Memory { used_bytes, limit_bytes: 0 }));
    }

    fn order(&mut self, node: NodeId, command: Command<(Ticket, RegisterRequest)>) {
        self.command(node, command);
        self.pass(TICK);
    }

    fn time_of_a_write(&mut self) -> Duration {
        let write = self.write(self.line()[0]);
        self.until("the write", LEASE + MORE, |fixture| fixture.is_answered(write))
    }

    /// Lets the tail's successor begin a copy, and returns both.
    fn begin_copy(&mut self) -> [NodeId; 2] {
        let newcomer = self.lose_tail();
        self.volume(newcomer).wipe();
        self.volume(newcomer).transfers.clear();
        self.start_joining(newcomer);
        self.until("the copy begins", LEASE, |it| !it.volume(newcomer).transfers.is_empty());
        self.pass(DELAY);
        [self.line()[1], newcomer]
    }
}

#[test]
fn a_write_waits_for_any_replica_s_snapshot_if_its_memory_is_short() {
    for place in 0..3 {
        for used_bytes in [0, 1] {
            let mut fixture = Fixture::with_slow_snapshots();
            let node = fixture.line()[place];
            fixture.order(node, Command::BackUp);
            fixture.set_used(node, used_bytes);
            let took = fixture.time_of_a_write();
            assert_eq!(took > DELAY, used_bytes > 0, "place {place}: {took:?}");
            assert_eq!(fixture.line().len(), 3);
        }
    }
}

#[test]
fn a_write_waits_for_a_copy_until_the_tail_has_memory_again() {
    let mut fixture = Fixture::with_slow_snapshots();
    let [tail, newcomer] = fixture.begin_copy();
    assert!(fixture.time_of_a_write() < DELAY);
    fixture.set_used(tail, 1);
    assert!(fixture.time_of_a_write() > DELAY);
    fixture.set_used(tail, 0);
    assert!(fixture.time_of_a_write() < DELAY);
    fixture.until("it serves", 100 * LEASE, |fixture| fixture.line().contains(&newcomer));
}

#[test]
fn writes_continue_after_a_newcomer_has_stopped_in_a_copy() {
    let mut fixture = Fixture::with_slow_snapshots();
    let [tail, newcomer] = fixture.begin_copy();
    fixture.set_used(tail, 1);
    fixture.order(newcomer, Command::Hold(Hold::Everything));
    fixture.time_of_a_write();
    fixture.until("it is removed", 2 * LEASE, |fixture| fixture.view(MAIN).members.len() == 2);
    fixture.time_of_a_write();
    assert!(fixture.time_of_a_write() < DELAY);
}
