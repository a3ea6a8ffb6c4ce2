//! The checks that run once the faults have stopped.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Term};
use quorate_sim::Cluster;
use quorate_storage::Disk;

use super::fragile::Place;
use super::{FRAGILE, Isolation, NEIGHBOUR, PHASES, QUIET, REBUILT};
use crate::Failure;
use crate::ledger::LedgerRequest;
use crate::report::ensure;
use crate::simulation::{Checked, Simulation};

const STALL: Duration = Duration::from_secs(10);
/// The time limit for a leadership handover: a second until the node has input for the group, half a second
/// to detect the stall, and an election.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
/// The neighbour writes until the log has begun this many new segments.
const SEGMENTS_WRITTEN: u64 = 16;

type Run = Simulation<Isolation>;
type Missing = Result<Option<String>, Failure>;

pub(super) fn epilogue(run: &mut Run) -> Checked {
    if run.workload.unsettled(&run.cluster).is_some() {
        check_parked(run)?;
        deploy_fix(run)?;
    }
    check_writes(run)?;
    check_lone_failure(run)?;
    check_stall(run)?;
    check_writes(run)
}

/// Lets time pass, and restarts the servers that stop.
fn pass(run: &mut Run, duration: Duration) -> Checked {
    let end = run.cluster.now() + duration;
    until(run, "time passes", |_, cluster| Ok((cluster.now() < end).then(String::new)))
}

fn until(
    run: &mut Run,
    property: &'static str,
    missing: impl FnMut(&mut Isolation, &mut Cluster) -> Missing,
) -> Checked {
    within(run, PHASES.recovery, property, missing)
}

fn within(
    run: &mut Run,
    limit: Duration,
    property: &'static str,
    mut missing: impl FnMut(&mut Isolation, &mut Cluster) -> Missing,
) -> Checked {
    run.wait(limit, PHASES.tick, |it| {
        let missing = missing(&mut it.workload, &mut it.cluster)?;
        Ok(missing.map(|what| Failure::liveness(property, what)))
    })
}

/// Checks that the neighbouring group keeps working and the log is truncated while a group is parked, even
/// across a restart of all servers.
fn check_parked(run: &mut Run) -> Checked {
    let first = segments(&run.cluster, NodeId(1)).last().copied();
    let from = run.workload.last_value;
    let last = run.cluster.leading(FRAGILE).map(|it| it.last());
    until(run, "a parked group pins no log", |workload, cluster| {
        for _ in 0..5 {
            let node = workload.any_node();
            let value = workload.new_value();
            cluster.request(&workload.neighbour, node, LedgerRequest::Write(value))?;
        }
        let Some(first) = first else { return Ok(None) };
        let all = cluster.ids().into_iter().map(|node| (node, segments(cluster, node)));
        let has_grown = segments(cluster, NodeId(1)).last() >= Some(&(first + SEGMENTS_WRITTEN));
        let mut pinned =
            all.filter(|(_, it)| !has_grown || it.len() as u64 >= SEGMENTS_WRITTEN / 2);
        Ok(pinned.next().map(|it| format!("{it:?}")))
    })?;
    until(run, "the neighbour continues", |workload, _| {
        Ok((workload.written[&NEIGHBOUR].last() <= Some(&from)).then(|| "no write is done".into()))
    })?;
    let raft = run.cluster.leading(FRAGILE);
    if last.zip(raft).is_some_and(|(last, it)| it.term() == last.term && it.last() != last) {
        return Err(Failure::safety("a parked group takes no writes", format!("after {last:?}")));
    }
    if run.workload.random.chance_ppm(500_000) {
        run.cluster.ids().into_iter().for_each(|id| run.cluster.crash(id, true));
    }
    Ok(())
}

/// The numbers of a server's segments, if it runs the real storage.
fn segments(cluster: &Cluster, node: NodeId) -> Vec<u64> {
    let files = cluster.disk(node).and_then(|disk| disk.list().ok()).unwrap_or_default();
    let mut numbers: Vec<u64> =
        files.iter().filter_map(|it| it.name.strip_suffix(".log")?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

/// One corrected build is enough, because the other replicas get its state.
fn deploy_fix(run: &mut Run) -> Checked {
    if run.workload.random.chance_ppm(300_000) {
        let node = run.workload.any_node();
        run.workload.install_fix(&mut run.cluster, node);
        return until(run, "a corrected build ends the parking", |workload, cluster| {
            Ok(workload.unsettled(cluster))
        });
    }
    until(run, "a skip ends the parking", |workload, cluster| {
        if workload.random.chance_ppm(50_000) {
            let node = workload.any_node();
            workload.propose_skip(cluster, node)?;
        }
        Ok(workload.unsettled(cluster))
    })
}

fn check_writes(run: &mut Run) -> Checked {
    let value = run.workload.new_value();
    until(run, "the group serves again", |workload, cluster| {
        if workload.random.chance_ppm(50_000) {
            let node = workload.any_node();
            workload.write_fragile(cluster, node, value)?;
            // A client may have repeated the value that cannot be applied.
            workload.propose_skip(cluster, node)?;
        }
        let is_written = workload.written[&FRAGILE].contains(&value);
        Ok(workload.unsettled(cluster).or((!is_written).then(|| "no write is done".into())))
    })?;
    for replica in run.cluster.replicas(&run.workload.fragile) {
        let values = replica.machine().ledger.values();
        if let Some(lost) = run.workload.written[&FRAGILE].iter().find(|it| !values.contains(it)) {
            let what = format!("{} lacks {lost}", replica.raft().node());
            return Err(Failure::safety("nothing acknowledged is lost", what));
        }
    }
    Ok(())
}

/// Checks that a failed leader hands over leadership. It does not if it has just tried to, so the test first
/// waits.
fn check_lone_failure(run: &mut Run) -> Checked {
    pass(run, QUIET)?;
    let Some(leader) = run.cluster.leader_of(FRAGILE) else { return Ok(()) };
    let value = run.workload.new_value();
    let bugs = run.workload.bugs[&leader].clone();
    let other = NodeId(leader.0 % run.workload.bugs.len() as u64 + 1);
    run.workload.write_fragile(&mut run.cluster, other, value)?;
    bugs.next_panic.set(Some(Place::Apply));
    within(run, QUIET, "a failed leader hands over", |_, cluster| {
        bugs.next_panic.set(Some(Place::Apply));
        let is_replaced = cluster.leader_of(FRAGILE).is_some_and(|it| it != leader);
        Ok((!is_replaced).then(|| format!("{leader} still leads")))
    })?;
    bugs.next_panic.set(None);
    until(run, REBUILT, |workload, cluster| Ok(workload.unsettled(cluster)))
}

fn check_stall(run: &mut Run) -> Checked {
    pass(run, QUIET)?;
    let terms = |cluster: &Cluster| -> [Option<Term>; 2] {
        [GroupId::SYSTEM, NEIGHBOUR].map(|group| cluster.leading(group).map(|it| it.term()))
    };
    let before = terms(&run.cluster);
    let Some(leader) = run.cluster.leader_of(FRAGILE) else { return Ok(()) };
    run.cluster.stall(FRAGILE, leader, STALL);
    within(run, HAND_OVER_MAX, "a stalled leader is replaced", |_, cluster| {
        Ok((cluster.leader_of(FRAGILE) == Some(leader)).then(|| format!("{leader} still leads")))
    })?;
    pass(run, STALL)?;
    let after = terms(&run.cluster);
    ensure(after == before, "a stall causes no election elsewhere", || {
        format!("{before:?}, {after:?}")
    })
}
