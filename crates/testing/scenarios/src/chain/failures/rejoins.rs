//! Tests how a replica that has been a member returns: with its own log where that is possible, and
//! with a copy otherwise.

use quorate_chain::{CopyCause, Durability, Reason, Transfer};
use quorate_contracts::{LogIndex, StateMachine};

use super::*;

impl Fixture {
    /// Starts a chain whose replicas keep few entries in memory, and compact their logs often.
    fn compacting(durability: Durability) -> Self {
        let mut setting = Setting::quiet(3);
        setting.durability = durability;
        setting.config.snapshot_log_bytes = 20_000;
        Self::start(1, setting)
    }

    fn write_many(&mut self, count: usize) {
        for _ in 0..count / 10 {
            let head = self.line()[0];
            (0..10).for_each(|_| _ = self.write(head));
            self.until("the writes", 2 * LEASE, |fixture| fixture.is_answered(fixture.ticket));
        }
    }

    /// Restarts a node, and returns how it got its data.
    fn bring_back(&mut self, node: NodeId) -> Transfer {
        self.volume(node).transfers.clear();
        self.restart(node);
        self.until("it serves", LEASE, |fixture| fixture.is_whole(MAIN));
        let head = self.line()[0];
        assert_eq!(self.list(node), self.list(head));
        let digest = |node| self.replica(node).map(|replica| replica.machine().digest());
        assert_eq!(digest(node), digest(head));
        let transfers = self.volume(node).transfers.clone();
        let [transfer] = transfers[..] else { panic!("{transfers:?}") };
        transfer
    }

    fn copy_cause(&self, tail: NodeId) -> Option<CopyCause> {
        self.volume(tail).transfers.iter().rev().find_map(|transfer| match transfer {
            Transfer::SendsCopy(_, cause) => Some(*cause),
            _ => None,
        })
    }

    /// Writes until a node's log has used up the space that it had allocated.
    fn fill_log(&mut self, node: NodeId) {
        self.volume(node).fill(true);
        for _ in 0..200 {
            let head = self.line()[0];
            (0..10).for_each(|_| _ = self.write(head));
            self.pass(20 * TICK);
        }
    }
}

/// The tail has the missing entries only on its disk, and has taken snapshots beyond them.
#[test]
fn a_restarted_replica_fetches_only_what_it_lacks() {
    for durability in [Durability::Always, Durability::Everysec] {
        for place in 0..3 {
            let mut fixture = Fixture::compacting(durability);
            fixture.write_many(350);
            fixture.pass(2 * LEASE);
            let victim = fixture.line()[place];
            let last = fixture.status(victim).expect("it is up").last;
            fixture.crash(victim);
            fixture.until("it is removed", 2 * LEASE, |fixture| fixture.line().len() == 2);
            fixture.write_many(500);
            let tail = fixture.replica(fixture.line()[1]).expect("the tail is up");
            assert!(tail.status().snapshot > Some(last));
            assert_eq!(tail.entry_at(last.index.next()), None);
            assert_eq!(fixture.bring_back(victim), Transfer::Resumes(last));
        }
    }
}

#[test]
fn a_restarted_head_discards_the_entries_that_no_other_replica_got() {
    let mut fixture = Fixture::new(1);
    fixture.write_many(10);
    let [head, middle, _] = fixture.line()[..] else { panic!("three replicas serve") };
    let shared = fixture.status(head).expect("it is up").last;
    fixture.network().cut_one_way(head, middle);
    (0..30).for_each(|_| _ = fixture.write(head));
    fixture.pass(20 * TICK);
    assert_eq!(fixture.replica(head).map(|it| it.durable().0), Some(shared.index.0 + 30));
    fixture.crash(head);
    fixture.network().heal();
    fixture.until("it is removed", 2 * LEASE, |fixture| fixture.line().len() == 2);
    fixture.number -= 30;
    fixture.write_many(10);
    assert_eq!(fixture.bring_back(head), Transfer::Resumes(shared));
}

#[test]
fn a_replica_gets_a_copy_once_the_entries_that_it_lacks_are_gone() {
    for durability in [Durability::Always, Durability::Memory] {
        let mut fixture = Fixture::compacting(durability);
        fixture.write_many(10);
        let victim = fixture.line()[0];
        fixture.command(victim, Command::BackUp);
        fixture.pass(100 * TICK);
        fixture.outage(Fixture::crash, victim);
        fixture.write_many(500);
        fixture.pass(fixture.setting().config.absence_max + LEASE);
        assert!(matches!(fixture.bring_back(victim), Transfer::ReceivesCopy(_)));
        assert_eq!(fixture.copy_cause(fixture.line()[1]), Some(CopyCause::EntriesGone));
    }
}

/// In `everysec` mode, a snapshot can reach the disk although the chain loses its entries.
#[test]
fn a_replica_whose_state_has_lost_entries_gets_a_copy() {
    let mut fixture = Fixture::compacting(Durability::Everysec);
    fixture.pass(2 * LEASE);
    let line = fixture.line();
    fixture.write_many(10);
    fixture.command(line[2], Command::BackUp);
    fixture.until("the snapshot", LEASE, |fixture| fixture.hosts().backup.is_some());
    line.iter().for_each(|node| fixture.crash(*node));
    line[..2].iter().for_each(|node| fixture.restart(*node));
    fixture.pass(fixture.setting().config.restore_wait);
    let serves = |fixture: &Fixture, node| fixture.status(node).is_some_and(|it| it.serving);
    fixture.until("two serve", 5 * LEASE, |it| line[..2].iter().all(|node| serves(it, *node)));
    assert!(fixture.list(line[0]).is_empty());
    fixture.write_many(20);
    assert!(matches!(fixture.bring_back(line[2]), Transfer::ReceivesCopy(_)));
    assert_eq!(fixture.copy_cause(fixture.line()[1]), Some(CopyCause::StateDiffers));
}

#[test]
fn recovery_leaves_a_long_log_on_the_disk_and_replays_it_from_there() {
    let mut fixture = Fixture::compacting(Durability::Always);
    fixture.write_many(150);
    let line = fixture.line();
    line.iter().for_each(|node| fixture.crash(*node));
    line.iter().for_each(|node| fixture.restart(*node));
    let replica = fixture.replica(line[0]).expect("it is up");
    assert_eq!((replica.status().snapshot, replica.entry_at(LogIndex(10))), (None, None));
    fixture.until("all serve", 5 * LEASE, |fixture| fixture.is_whole(MAIN));
    for node in line {
        assert_eq!(fixture.list(node), (1..=150).collect::<Vec<_>>());
    }
}

/// The tail can write neither a snapshot nor the entries in flight. It leaves once two others serve.
#[test]
fn a_tail_with_a_full_disk_lets_another_replica_join() {
    for becomes_tail_later in [false, true] {
        let mut fixture = Fixture::compacting(Durability::Always);
        let [head, full, victim] = fixture.line()[..] else { panic!("three replicas serve") };
        if becomes_tail_later {
            // A slow disk prevents the replica from committing the entries that it inherits, just as a full
            // disk does.
            fixture.volume(full).slower_by = 60 * LEASE;
            fixture.write(head);
            fixture.crash(victim);
            fixture.until("it is removed", 2 * LEASE, |fixture| fixture.line().len() == 2);
        } else {
            fixture.outage(Fixture::crash, victim);
            fixture.fill_log(full);
        }
        fixture.volume(victim).wipe();
        fixture.restart(victim);
        fixture.until("it leaves", 2 * LEASE, |fixture| fixture.line() == [head, victim]);
        let read = fixture.read(victim, 1);
        fixture.until("a read", LEASE, |fixture| fixture.is_answered(read));
        let reason = if becomes_tail_later { Reason::SlowDisk } else { Reason::FullDisk };
        assert_eq!(fixture.volume(full).reasons.last(), Some(&reason));
        assert!(fixture.volume(full).disk_notices <= 2);
    }
}

#[test]
fn a_newcomer_whose_disk_fills_up_while_it_catches_up_does_not_stop_writes() {
    let mut fixture = Fixture::new(1);
    let victim = fixture.line()[2];
    fixture.outage(Fixture::crash, victim);
    fixture.write_many(1_500);
    fixture.volume(victim).transfers.clear();
    fixture.restart(victim);
    fixture.until("it resumes", LEASE, |it| !it.volume(victim).transfers.is_empty());
    fixture.volume(victim).fill(true);
    let has_left = |it: &Fixture| it.volume(victim).reasons.contains(&Reason::FullDisk);
    fixture.until("it gives up", LEASE, has_left);
    fixture.write_many(10);
    fixture.volume(victim).fill(false);
    fixture.until("it serves", 10 * LEASE, |fixture| fixture.is_whole(MAIN));
}

/// The tail keeps the entries for a slow newcomer on its disk. Without a log, it gives up instead.
#[test]
fn a_slow_newcomer_does_not_fill_the_memory_of_the_tail() {
    for durability in [Durability::Always, Durability::Memory] {
        let mut fixture = Fixture::compacting(durability);
        let [_, tail, victim] = fixture.line()[..] else { panic!("three replicas serve") };
        fixture.outage(Fixture::crash, victim);
        fixture.volume(victim).wipe();
        fixture.volume(victim).transfers.clear();
        fixture.restart(victim);
        fixture.until("it copies", LEASE, |it| !it.volume(victim).transfers.is_empty());
        fixture.volume(victim).slower_by = 2 * LEASE;
        let next = fixture.status(tail).expect("it is up").last.index.next();
        fixture.write_many(1_500);
        assert_eq!(fixture.replica(tail).expect("it is up").entry_at(next), None);
        let gave_up = fixture.volume(tail).reasons.contains(&Reason::NewcomerTooSlow(victim));
        assert_eq!(gave_up, durability == Durability::Memory);
        fixture.volume(victim).slower_by = Duration::ZERO;
        fixture.until("it serves", 10 * LEASE, |fixture| fixture.is_whole(MAIN));
        assert_eq!(fixture.list(victim).len(), 1_501);
    }
}

#[test]
fn a_removal_is_explained_once() {
    let mut fixture = Fixture::new(1);
    let [head, middle, _] = fixture.line()[..] else { panic!("three replicas serve") };
    fixture.volume(head).reasons.clear();
    fixture.network().cut_one_way(head, middle);
    fixture.write(head);
    fixture.pass(LEASE / 2);
    // The proposal is repeated while it cannot arrive.
    fixture.network().cut_one_way(head, VIEW_SERVER);
    fixture.pass(LEASE * 2 / 5);
    assert_eq!(fixture.volume(head).reasons, [Reason::Unresponsive(middle)]);
}
