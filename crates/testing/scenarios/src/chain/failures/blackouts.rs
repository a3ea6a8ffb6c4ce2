//! All replicas crash at once, and return at different times.

use std::time::Duration;

use quorate_contracts::NodeId;

use super::{Fixture, LEASE, MORE, VIEW_SERVER};

/// Crashes all servers right after an acknowledged write, and restarts only the view server.
/// Returns the replicas from head to tail.
fn black_out(fixture: &mut Fixture) -> [NodeId; 3] {
    let line: [NodeId; 3] = fixture.line().try_into().expect("three replicas serve");
    let write = fixture.write(line[0]);
    fixture.until("the write", LEASE, |fixture| fixture.is_answered(write));
    line.iter().for_each(|node| fixture.run.crash(*node));
    fixture.run.crash(VIEW_SERVER);
    fixture.run.restart(VIEW_SERVER);
    line
}

/// Damage in a log's last batch looks like a torn write, so its replica does not know what it lacks.
#[test]
fn the_only_replica_with_the_last_write_may_return_seconds_late() {
    for late in [2 * LEASE, 9 * LEASE] {
        let mut fixture = Fixture::new(1);
        let [head, middle, tail] = black_out(&mut fixture);
        fixture.run.volume(head).wipe();
        let disk = fixture.run.volume(middle).disk.clone();
        let (file, batches) = disk.batches().remove(0);
        assert!(disk.rot(&file, batches[batches.len() - 1] + 8, 0));
        fixture.run.restart(head);
        fixture.run.restart(middle);
        fixture.pass(late);
        fixture.run.restart(tail);
        fixture.until("the chain heals", 3 * LEASE, |fixture| fixture.run.is_whole());
        assert_eq!(fixture.list(middle), [1], "the tail is {late:?} late");
    }
}

#[test]
fn the_chain_is_restored_as_soon_as_all_members_have_returned() {
    for wipes_head in [false, true] {
        let mut fixture = Fixture::new(2);
        let line = black_out(&mut fixture);
        if wipes_head {
            fixture.run.volume(line[0]).wipe();
        }
        line.iter().for_each(|node| fixture.run.restart(*node));
        fixture.until("the chain is restored", MORE, is_restored);
    }
}

/// The wait begins with the first view, because hosts that boot slowly also delay the views.
#[test]
fn the_chain_is_restored_without_a_member_that_stays_down() {
    for views_late in [Duration::ZERO, 20 * LEASE] {
        let mut fixture = Fixture::new(3);
        let [head, middle, _] = black_out(&mut fixture);
        fixture.run.crash(VIEW_SERVER);
        fixture.run.restart(head);
        fixture.run.restart(middle);
        fixture.pass(views_late);
        fixture.run.restart(VIEW_SERVER);
        let wait = fixture.run.setting.config.restore_wait;
        let took = fixture.until("the chain is restored", wait + LEASE, is_restored);
        assert!(took >= wait, "{took:?}");
        fixture.until("both serve", 3 * LEASE, |fixture| fixture.line().len() == 2);
        assert_eq!(fixture.list(fixture.line()[0]), [1]);
    }
}

fn is_restored(fixture: &Fixture) -> bool {
    fixture.run.setting.members().filter_map(|id| fixture.run.status(id)).any(|it| it.serving)
}
