//! Lab 2D: servers take a snapshot after every tenth command, and the log must stay short.

use super::tester::{Checked, Lab, check};

/// The size limit for a server's term, vote and log (`MAXLOGSIZE`).
const LOG_BYTES_MAX: usize = 2_000;

/// The fault that makes one server fall behind in each round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LagFault {
    None,
    Disconnect,
    Crash,
}

/// This test must pass without any InstallSnapshot RPC.
pub(super) fn snapshot_basic(lab: &mut Lab) -> Checked {
    snapshots(lab, LagFault::None)?;
    let sent = lab.world.traffic().sent("InstallSnapshot");
    check(sent == 0, || format!("{sent} InstallSnapshot, though nobody was far behind"))
}

pub(super) fn snapshot_install(lab: &mut Lab) -> Checked {
    snapshots(lab, LagFault::Disconnect)?;
    let sent = lab.world.traffic().sent("InstallSnapshot");
    check(sent > 0, || "nobody needed a snapshot".to_string())
}

pub(super) fn snapshot_install_crash(lab: &mut Lab) -> Checked {
    snapshots(lab, LagFault::Crash)
}

/// `snapcommon`: thirty rounds in which one server falls behind.
fn snapshots(lab: &mut Lab, harm: LagFault) -> Checked {
    lab.one_any(3)?;
    let mut leader = lab.leader()?;
    for round in 0..30 {
        let mut sender = leader;
        let mut victim = lab.after(leader, 1);
        if round % 3 == 1 {
            (sender, victim) = (victim, sender);
        }
        match harm {
            LagFault::None => {}
            LagFault::Disconnect => lab.disconnect([victim]),
            LagFault::Crash => lab.crash(victim),
        }
        let followers = if harm == LagFault::None { 3 } else { 2 };
        if harm != LagFault::None {
            lab.one_any(2)?;
        }
        let count = 5 + lab.random.below(10);
        lab.start_many(sender, count)?;
        lab.one_any(followers)?;
        check_log_size(lab)?;
        match harm {
            LagFault::None => continue,
            LagFault::Disconnect => lab.connect([victim]),
            LagFault::Crash => lab.revive(victim),
        }
        lab.one_any(3)?;
        leader = lab.leader()?;
    }
    Ok(())
}

/// RAFT-18: entries covered by a snapshot are discarded.
fn check_log_size(lab: &Lab) -> Checked {
    let sizes = lab.servers().into_iter().filter_map(|node| lab.world.store(node));
    let bytes = sizes.map(|store| store.state_bytes()).max().unwrap_or(0);
    check(bytes < LOG_BYTES_MAX, || format!("the log takes {bytes} bytes"))
}

/// RAFT-17: a restart loads the snapshot and replays the later entries.
pub(super) fn snapshot_all_crash(lab: &mut Lab) -> Checked {
    lab.one_any(3)?;
    for _ in 0..5 {
        let count = 5 + lab.random.below(10);
        lab.agree_on_many(count, 3)?;
        let before = lab.one_any(3)?;
        crash_and_revive_all(lab);
        let after = lab.one_any(3)?;
        check(after > before, || format!("index {after} after {before}"))?;
    }
    Ok(())
}

pub(super) fn snapshot_init(lab: &mut Lab) -> Checked {
    lab.one_any(3)?;
    lab.agree_on_many(11, 3)?;
    crash_and_revive_all(lab);
    let first = lab.one_any(3)?;
    crash_and_revive_all(lab);
    let second = lab.one_any(3)?;
    check((first, second) == (13, 14), || format!("indexes {first} and {second}, not 13 and 14"))
}

fn crash_and_revive_all(lab: &mut Lab) {
    lab.servers().into_iter().for_each(|node| lab.crash(node));
    lab.servers().into_iter().for_each(|node| lab.revive(node));
}
