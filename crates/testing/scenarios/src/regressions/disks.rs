//! Tests based on data loss bugs and snapshot bugs in other Raft implementations.

use quorate_contracts::NodeId;
use quorate_sim::DiskFaults;

use super::{fall_behind, last};
use crate::labs::tester::{Checked, ELECTION, Lab, check};

/// Restarts a server after deleting its latest entries.
fn restart_without(lab: &mut Lab, server: NodeId, entries: usize, noticed: bool) {
    lab.crash(server);
    lab.world.forget(server, entries, noticed);
    lab.world.restart(server);
    lab.connect([server]);
}

/// In the original bug, a follower lost entries that it had acknowledged. Its replies then made the
/// leader panic, or its vote helped elect a leader that lacked committed entries.
pub(super) fn tail_gone(lab: &mut Lab) -> Checked {
    for noticed in [true, false, true, false] {
        lab.one_any(3)?;
        let leader = lab.leader()?;
        let [forgetful, other] = [1, 2].map(|by| lab.after(leader, by));
        lab.disconnect([other]);
        lab.one_any(2)?;
        lab.one_any(2)?;
        restart_without(lab, forgetful, 2, noticed);
        // If the server is unaware that it lost entries, give the leader time to discover the loss.
        // A server that is aware of the loss stops voting immediately.
        if !noticed {
            lab.sleep(ELECTION / 2)?;
        }
        lab.crash(leader);
        lab.connect([other]);
        lab.sleep(ELECTION)?;
        lab.world.restart(leader);
        lab.connect([leader]);
        lab.one_any(3)?;
    }
    Ok(())
}

/// In the original bug, the leader panicked or stopped replicating to a follower that had restarted
/// with an older log.
pub(super) fn log_reverted(lab: &mut Lab) -> Checked {
    for _ in 0..5 {
        lab.agree_on_many(12, 3)?;
        let leader = lab.leader()?;
        let reverted = lab.after(leader, 1);
        restart_without(lab, reverted, usize::MAX, false);
        lab.one_any(3)?;
    }
    Ok(())
}

/// A follower restarts with an older log in an idle cluster. Heartbeats alone must trigger the repair.
pub(super) fn only_heartbeats(lab: &mut Lab) -> Checked {
    for _ in 0..5 {
        let index = lab.one_any(3)?;
        let leader = lab.leader()?;
        let reverted = lab.after(leader, 1);
        restart_without(lab, reverted, 1, false);
        lab.sleep(ELECTION)?;
        lab.check_committed(index, 3)?;
        let whole = lab.world.replica(reverted).is_some_and(|replica| replica.raft().is_whole());
        check(whole, || format!("{reverted} still lacks something"))?;
    }
    Ok(())
}

/// In the original bug, a storage error on one follower stopped replication to all followers. In
/// Quorate, the affected follower exits and the others continue.
pub(super) fn storage_error(lab: &mut Lab) -> Checked {
    for _ in 0..5 {
        lab.one_any(3)?;
        let leader = lab.leader()?;
        let broken = lab.after(leader, 1);
        let fails = |lab: &Lab, sync_failure_ppm| {
            if let Some(disk) = lab.world.disk(broken) {
                disk.set_faults(DiskFaults { sync_failure_ppm, ..DiskFaults::default() });
            }
        };
        fails(lab, 1_000_000);
        lab.one_any(2)?;
        lab.sleep_ms(100)?;
        check(!lab.world.is_up(broken), || format!("{broken} goes on with a disk that failed"))?;
        fails(lab, 0);
        lab.world.restart(broken);
        lab.one_any(3)?;
    }
    Ok(())
}

/// In the original bug, a snapshot was skipped if it became due while another was being written.
/// The log then grew without bound.
pub(super) fn snapshot_due_again(lab: &mut Lab) -> Checked {
    // This limit allows about ten entries. Without a second snapshot, the log would have about
    // fifty.
    const STATE_BYTES_MAX: usize = 1_500;
    for _ in 0..3 {
        let leader = lab.leader()?;
        for _ in 0..50 {
            lab.start_any(leader)?;
            lab.sleep_ms(4)?;
        }
        lab.one_any(3)?;
        lab.sleep(4 * ELECTION)?;
        for server in lab.servers() {
            let bytes = lab.world.store(server).map_or(0, quorate_sim::MemoryStore::state_bytes);
            check(bytes <= STATE_BYTES_MAX, || format!("{server}: a log of {bytes} bytes"))?;
        }
    }
    Ok(())
}

/// In the original bug, snapshot pieces from two leaders were combined into a state that never
/// existed.
pub(super) fn two_senders(lab: &mut Lab) -> Checked {
    lab.one_any(3)?;
    for _ in 0..8 {
        let behind = fall_behind(lab)?;
        let millis = 1 + lab.random.below(40);
        lab.sleep_ms(millis)?;
        if let Some(leader) = lab.world.leader() {
            let next = lab.servers().into_iter().find(|id| ![leader, behind].contains(id));
            lab.world.transfer(leader, next)?;
        }
        lab.one_any(3)?;
    }
    Ok(())
}

/// In the original bug, a majority of the servers lost their data and elected a leader with an
/// empty log. That leader then overwrote the only intact copy. In Quorate, no leader is elected,
/// and the damaged servers report that they are stranded (they need repair but have no leader).
pub(super) fn majority_without_data(lab: &mut Lab) -> Checked {
    let mut index = 0;
    for _ in 0..5 {
        index = lab.one_any(3)?;
    }
    let whole = lab.any_server();
    let others = [1, 2].map(|by| lab.after(whole, by));
    let before = last(lab, whole);
    lab.servers().into_iter().for_each(|server| lab.crash(server));
    for other in others {
        restart_without(lab, other, 3, true);
    }
    lab.world.restart(whole);
    lab.connect([whole]);
    lab.sleep(10 * ELECTION)?;
    lab.check_no_leader()?;
    check(last(lab, whole) == before, || format!("{whole} lost something of {index} commands"))?;
    let stranded = |s: &NodeId| lab.world.replica(*s).is_some_and(|r| r.raft().is_stranded());
    check(others.iter().all(stranded), || "not all say that they are stranded".to_string())
}
