//! What must hold once the faults have stopped.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Term};
use quorate_raft::{Outage, Replica};
use quorate_storage::Disk;

use super::fragile::{FragileClerk, Place};
use super::{FRAGILE, NEIGHBOUR, Run};
use crate::Failure;
use crate::ledger::LedgerRequest;

/// A replica that has failed many times pauses for 30 s before each rebuild.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(400);
/// Stalls, pauses and late messages end within this time.
const QUIET: Duration = Duration::from_secs(12);
const STALL: Duration = Duration::from_secs(10);
/// A second until the node has something for the group, half a second to notice, and an election.
const HAND_OVER_MAX: Duration = Duration::from_secs(4);
/// The neighbour writes until the log has begun this many new segments.
const SEGMENTS_WRITTEN: u64 = 16;

type Missing = Result<Option<String>, Failure>;

impl Run {
    pub(super) fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.cluster.stop_faults();
        self.bugs.values().for_each(|bugs| bugs.next_panic.set(None));
        self.pass(QUIET)?;
        self.until("a failed replica is rebuilt, or its group is parked", |run| {
            let is_parked = run.replicas().all(|it| matches!(it.outage(), Some(Outage::Parked(_))));
            Ok(run.unsettled().filter(|_| !is_parked))
        })?;
        if self.unsettled().is_some() {
            self.check_parked()?;
            self.deploy_fix()?;
        }
        self.check_writes()?;
        self.check_lone_failure()?;
        self.check_stall()?;
        self.check_writes()
    }

    fn replicas(&self) -> impl Iterator<Item = &Replica<FragileClerk>> {
        self.cluster.ids().into_iter().filter_map(|id| self.cluster.replica(&self.fragile, id))
    }

    fn pass(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.cluster.now() + duration;
        self.until("time passes", |run| Ok((run.cluster.now() < end).then(String::new)))
    }

    fn until(
        &mut self,
        property: &'static str,
        missing: impl FnMut(&mut Self) -> Missing,
    ) -> Result<(), Failure> {
        self.within(RECOVERY_TIMEOUT, property, missing)
    }

    fn within(
        &mut self,
        limit: Duration,
        property: &'static str,
        mut missing: impl FnMut(&mut Self) -> Missing,
    ) -> Result<(), Failure> {
        let end = self.cluster.now() + limit;
        loop {
            self.cluster.restart_all();
            match missing(self)? {
                None => return Ok(()),
                Some(what) if self.cluster.now() >= end => {
                    return Err(Failure::liveness(property, what));
                }
                Some(_) => self.tick()?,
            }
        }
    }

    /// Describes the replicas, unless all serve and have applied the whole log.
    fn unsettled(&self) -> Option<String> {
        let last = self.cluster.leading(FRAGILE).map(|raft| raft.last());
        let is_settled = self.replicas().all(|it| it.is_serving() && Some(it.applied()) == last);
        let describe = |it: &Replica<_>| {
            format!("{}: {:?} at {}", it.raft().node(), it.outage(), it.applied())
        };
        (!is_settled)
            .then(|| format!("{last:?}; {:?}", self.replicas().map(describe).collect::<Vec<_>>()))
    }

    /// The neighbour continues, and the log shrinks, also across a restart of all servers.
    fn check_parked(&mut self) -> Result<(), Failure> {
        let first = self.segments(NodeId(1)).last().copied();
        let from = self.last_value;
        let last = self.cluster.leading(FRAGILE).map(|it| it.last());
        self.until("a parked group pins no log", |run| {
            for _ in 0..5 {
                let node = run.any_node();
                let value = run.new_value();
                run.cluster.request(&run.neighbour, node, LedgerRequest::Write(value))?;
            }
            let Some(first) = first else { return Ok(None) };
            let all = run.cluster.ids().into_iter().map(|node| (node, run.segments(node)));
            let has_grown = run.segments(NodeId(1)).last() >= Some(&(first + SEGMENTS_WRITTEN));
            let mut pinned =
                all.filter(|(_, it)| !has_grown || it.len() as u64 >= SEGMENTS_WRITTEN / 2);
            Ok(pinned.next().map(|it| format!("{it:?}")))
        })?;
        self.until("the neighbour continues", |run| {
            Ok((run.written[&NEIGHBOUR].last() <= Some(&from)).then(|| "no write is done".into()))
        })?;
        let raft = self.cluster.leading(FRAGILE);
        if last.zip(raft).is_some_and(|(last, it)| it.term() == last.term && it.last() != last) {
            return Err(Failure::safety(
                "a parked group takes no writes",
                format!("after {last:?}"),
            ));
        }
        if self.random.chance_ppm(500_000) {
            self.cluster.ids().into_iter().for_each(|id| self.cluster.crash(id, true));
        }
        Ok(())
    }

    /// The numbers of a server's segments, if it runs the real storage.
    fn segments(&self, node: NodeId) -> Vec<u64> {
        let files = self.cluster.disk(node).and_then(|disk| disk.list().ok()).unwrap_or_default();
        let mut numbers: Vec<u64> =
            files.iter().filter_map(|it| it.name.strip_suffix(".log")?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    }

    /// One corrected build is enough, because the other replicas get its state.
    fn deploy_fix(&mut self) -> Result<(), Failure> {
        if self.random.chance_ppm(300_000) {
            let node = self.any_node();
            self.install_fix(node);
            return self.until("a corrected build ends the parking", |run| Ok(run.unsettled()));
        }
        self.until("a skip ends the parking", |run| {
            if run.random.chance_ppm(50_000) {
                let node = run.any_node();
                run.propose_skip(node)?;
            }
            Ok(run.unsettled())
        })
    }

    fn check_writes(&mut self) -> Result<(), Failure> {
        let value = self.new_value();
        self.until("the group serves again", |run| {
            if run.random.chance_ppm(50_000) {
                let node = run.any_node();
                run.write_fragile(node, value)?;
                // A client may have repeated the value that cannot be applied.
                run.propose_skip(node)?;
            }
            let is_written = run.written[&FRAGILE].contains(&value);
            Ok(run.unsettled().or((!is_written).then(|| "no write is done".into())))
        })?;
        for replica in self.replicas() {
            let values = replica.machine().ledger.values();
            if let Some(lost) = self.written[&FRAGILE].iter().find(|it| !values.contains(it)) {
                let what = format!("{} lacks {lost}", replica.raft().node());
                return Err(Failure::safety("nothing acknowledged is lost", what));
            }
        }
        Ok(())
    }

    /// A leader that fails hands over, unless it has just tried to.
    fn check_lone_failure(&mut self) -> Result<(), Failure> {
        self.pass(QUIET)?;
        let Some(leader) = self.cluster.leader_of(FRAGILE) else { return Ok(()) };
        let value = self.new_value();
        let bugs = self.bugs[&leader].clone();
        let other = NodeId(leader.0 % self.bugs.len() as u64 + 1);
        self.write_fragile(other, value)?;
        self.within(QUIET, "a failed leader hands over", |run| {
            bugs.next_panic.set(Some(Place::Apply));
            let is_replaced = run.cluster.leader_of(FRAGILE).is_some_and(|it| it != leader);
            Ok((!is_replaced).then(|| format!("{leader} still leads")))
        })?;
        bugs.next_panic.set(None);
        self.until("a failed replica is rebuilt, or its group is parked", |run| Ok(run.unsettled()))
    }

    fn check_stall(&mut self) -> Result<(), Failure> {
        self.pass(QUIET)?;
        let terms = |run: &Self| -> [Option<Term>; 2] {
            [GroupId::SYSTEM, NEIGHBOUR].map(|group| run.cluster.leading(group).map(|it| it.term()))
        };
        let (before, Some(leader)) = (terms(self), self.cluster.leader_of(FRAGILE)) else {
            return Ok(());
        };
        self.cluster.stall(FRAGILE, leader, STALL);
        self.within(HAND_OVER_MAX, "a stalled leader is replaced", |run| {
            Ok((run.cluster.leader_of(FRAGILE) == Some(leader))
                .then(|| format!("{leader} still leads")))
        })?;
        self.pass(STALL)?;
        match terms(self) {
            after if after == before => Ok(()),
            after => Err(Failure::safety(
                "a stall causes no election elsewhere",
                format!("{before:?}, {after:?}"),
            )),
        }
    }
}
