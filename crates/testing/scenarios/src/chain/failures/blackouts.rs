//! All replicas crash at once, and return at different times.

use std::time::Duration;

use quorate_chain::Recovery;
use quorate_contracts::NodeId;

use super::{Command, Fixture, LEASE, MAIN, MORE, VIEW_SERVER};

/// Crashes all servers right after an acknowledged write, and restarts only the view server.
/// Returns the replicas from head to tail.
fn black_out(fixture: &mut Fixture) -> [NodeId; 3] {
    let line: [NodeId; 3] = fixture.line().try_into().expect("three replicas serve");
    let write = fixture.write(line[0]);
    fixture.until("the write", LEASE, |fixture| fixture.is_answered(write));
    line.iter().for_each(|node| fixture.crash(*node));
    fixture.crash(VIEW_SERVER);
    fixture.restart(VIEW_SERVER);
    line
}

/// Damage in a log's last batch looks like a torn write, so the replica does not know that it has lost
/// entries.
#[test]
fn the_only_replica_with_the_last_write_may_return_however_late() {
    for late in [2 * LEASE, 9 * LEASE, 30 * LEASE] {
        let mut fixture = Fixture::new(1);
        let [head, middle, tail] = black_out(&mut fixture);
        fixture.volume(head).wipe();
        fixture.volume(middle).damage_last_batch(true);
        fixture.restart(head);
        fixture.restart(middle);
        fixture.pass(late);
        fixture.restart(tail);
        fixture.until("the chain heals", 3 * LEASE, |fixture| fixture.is_whole(MAIN));
        assert_eq!(fixture.list(middle), [1], "the tail is {late:?} late");
    }
}

#[test]
fn the_chain_is_restored_as_soon_as_all_members_have_returned() {
    for wipes_head in [false, true] {
        let mut fixture = Fixture::new(2);
        let line = black_out(&mut fixture);
        if wipes_head {
            fixture.volume(line[0]).wipe();
        }
        line.iter().for_each(|node| fixture.restart(*node));
        fixture.until("the chain is restored", MORE, Fixture::serves);
    }
}

/// The timeout starts with the first view, because hosts that boot slowly also delay the `views` group.
#[test]
fn the_chain_is_restored_without_a_member_that_stays_down() {
    for views_late in [Duration::ZERO, 20 * LEASE] {
        let mut fixture = Fixture::new(3);
        let [head, middle, _] = black_out(&mut fixture);
        fixture.crash(VIEW_SERVER);
        fixture.restart(head);
        fixture.restart(middle);
        fixture.pass(views_late);
        fixture.restart(VIEW_SERVER);
        let wait = fixture.setting().config.restore_wait;
        let took = fixture.until("the chain is restored", wait + LEASE, Fixture::serves);
        assert!(took >= wait, "{took:?}");
        fixture.until("both serve", 3 * LEASE, |fixture| fixture.line().len() == 2);
        assert_eq!(fixture.list(fixture.line()[0]), [1]);
    }
}

/// The chain is restored only from the longest log. Here that log is torn, so the intact member must confirm
/// that it is complete enough.
#[test]
fn a_torn_replica_with_the_longest_log_restores_beside_an_intact_one() {
    let mut fixture = Fixture::new(4);
    let [head, middle, tail]: [NodeId; 3] = fixture.line().try_into().expect("three serve");
    fixture.crash(middle);
    fixture.crash(tail);
    for _ in 0..2 {
        fixture.write(head);
        fixture.pass(LEASE / 50);
    }
    fixture.crash(head);
    fixture.volume(head).damage_last_batch(true);
    fixture.restart(head);
    fixture.restart(middle);
    let wait = fixture.setting().config.restore_wait;
    fixture.until("the chain is restored", wait + LEASE, Fixture::serves);
    assert_eq!(fixture.line(), [head]);
}

#[test]
fn a_former_member_restarts_the_chain_only_on_an_operators_order() {
    let mut fixture = Fixture::new(5);
    let [head, middle, former] = black_out(&mut fixture);
    fixture.restart(head);
    fixture.restart(middle);
    fixture.until("two serve", 15 * LEASE, |it| it.serves() && it.line().len() == 2);
    fixture.crash(head);
    fixture.crash(middle);
    fixture.restart(former);
    fixture.pass(15 * LEASE);
    assert!(!fixture.serves());
    fixture.recover();
    fixture.until("the chain is recovered", LEASE, Fixture::serves);
    fixture.pass(2 * LEASE);
    assert_eq!(fixture.list(former), [1]);
}

/// An operator may order a recovery because the serving member is unreachable from the operator's machine.
#[test]
fn an_order_to_recover_does_not_displace_a_member_that_serves() {
    let mut fixture = Fixture::new(6);
    let [head, middle, tail]: [NodeId; 3] = fixture.line().try_into().expect("three serve");
    fixture.command(head, Command::Remove(tail));
    fixture.until("the tail leaves", LEASE, |it| it.line() == [head, middle]);
    let epoch = fixture.hosts().invariants.epoch(MAIN);
    fixture.command(tail, Command::Recover(Recovery { epoch, idle: [tail].into() }));
    fixture.until("the chain heals", 3 * LEASE, |fixture| fixture.is_whole(MAIN));
    assert_eq!(fixture.line(), [head, middle, tail]);
}
