//! The ledger's clients, which perform the plan's reads and writes, and their checks.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{GroupId, NodeId, Time};
use quorate_sim::{Cluster, Groups, Handle};

use super::recorder::Recorder;
use crate::Failure;
use crate::agreement::{agreed_state, newest_state};
use crate::faults::plan::{Action, HOST_AND_LINK_FAULTS};
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};
use crate::script::{Keep, Script};
use crate::simulation::{Awaited, Checked, PAUSE_MAX, Phases, Simulation, Workload};

pub(super) fn simulation(script: Script, keep: Keep) -> Simulation<LedgerClients> {
    let mut groups = Groups::default();
    let group = groups.add(GroupId(1), |node, seed| (Ledger::default(), Clerk::new(node, seed)));
    let mut cluster = script.cluster(keep, script.profile.world(keep.trace), groups);
    // A single server has no links.
    if script.profile.nodes > 1 {
        cluster.require_counts(HOST_AND_LINK_FAULTS);
    }
    let clients = LedgerClients {
        group,
        acknowledged: BTreeSet::new(),
        asked: BTreeSet::new(),
        acknowledged_length: 0,
        reads: BTreeMap::new(),
        refused: BTreeSet::new(),
        seen: Recorder::default(),
        last_values: Vec::new(),
        awake_at: Time::ZERO,
        checker_steps: script.checker_steps,
    };
    Simulation::new(script, Phases::USUAL, cluster, clients)
}

pub(super) struct LedgerClients {
    group: Handle<Clerk>,
    acknowledged: BTreeSet<u64>,
    /// All submitted values. The ledger must contain no others.
    asked: BTreeSet<u64>,
    /// The greatest ledger length in any reply.
    acknowledged_length: usize,
    /// Pending reads, each with the minimum length that it must observe.
    reads: BTreeMap<u64, usize>,
    /// The values that a clerk rejected.
    refused: BTreeSet<u64>,
    /// The history for the checker.
    seen: Recorder,
    /// The values that are written after the faults, to show progress.
    last_values: Vec<u64>,
    /// The time from which every server is awake, and can accept those values.
    awake_at: Time,
    checker_steps: u64,
}

impl LedgerClients {
    fn write(&mut self, cluster: &mut Cluster, node: NodeId, value: u64) -> Checked {
        cluster.annotate(Some(node), || format!("is asked to write {value}"));
        self.asked.insert(value);
        self.seen.writes(cluster.now(), node, value);
        cluster.request(&self.group, node, LedgerRequest::Write(value))?;
        Ok(())
    }

    fn read(&mut self, cluster: &mut Cluster, node: NodeId, read: u64) -> Checked {
        cluster.annotate(Some(node), || format!("is asked for read {read}"));
        self.reads.insert(read, self.acknowledged_length);
        self.seen.reads(cluster.now(), node, read);
        cluster.request(&self.group, node, LedgerRequest::Read(read))?;
        Ok(())
    }

    /// Checks a read for linearizability in O(1) (RAFT-21); `seen` checks the full history later.
    /// The ledger only grows, so a read must not return a smaller length than any that was reported
    /// before it began.
    fn check_read(&mut self, node: NodeId, read: u64, length: usize) -> Checked {
        let floor = self.reads.remove(&read).unwrap_or(0);
        self.acknowledged_length = self.acknowledged_length.max(length);
        if length >= floor {
            return Ok(());
        }
        let what = format!(
            "read {read} at {node} found {length} values, though {floor} had been acknowledged before it began"
        );
        Err(Failure::safety("reads are up to date", what))
    }

    /// Checks that each acknowledged value appears exactly once and that every value was submitted.
    fn nothing_is_lost(&self, ledger: &Ledger) -> Checked {
        let mut times = BTreeMap::new();
        for value in ledger.values() {
            *times.entry(*value).or_insert(0) += 1;
        }
        let acknowledged = &self.acknowledged;
        if let Some(lost) = acknowledged.iter().find(|value| !times.contains_key(value)) {
            let what = format!("value {lost} was acknowledged and is lost");
            return Err(Failure::safety("nothing acknowledged is lost", what));
        }
        if let Some((value, times)) = times.iter().find(|(_, times)| **times > 1) {
            let what = format!("value {value} was written {times} times");
            return Err(Failure::safety("exactly once", what));
        }
        if let Some(phantom) = times.keys().find(|value| !self.asked.contains(value)) {
            let what = format!("value {phantom} was never asked for");
            return Err(Failure::safety("no phantom writes", what));
        }
        Ok(())
    }
}

impl Workload for LedgerClients {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        let now = cluster.now();
        for (node, reply) in self.group.take_replies() {
            cluster.annotate(Some(node), || format!("replies {reply:?}"));
            match reply {
                LedgerReply::Written { value, length } => {
                    self.seen.written(now, value);
                    self.acknowledged.insert(value);
                    self.acknowledged_length = self.acknowledged_length.max(length);
                }
                LedgerReply::Read { read, length, newest } => {
                    self.seen.read(now, read, newest);
                    self.check_read(node, read, length)?;
                }
                LedgerReply::WriteRefused { value } => {
                    self.seen.write_refused(now, value);
                    self.refused.insert(value);
                }
                LedgerReply::ReadRefused { read } => {
                    self.seen.read_refused(now, read);
                    self.reads.remove(&read);
                }
            }
        }
        Ok(())
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        match *action {
            Action::Write { node, value } => self.write(cluster, node, value),
            Action::Read { node, read } => self.read(cluster, node, read),
            _ => Ok(()),
        }
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        let first = self.asked.last().map_or(1, |last| last + 1);
        self.last_values = (first..first + 3).collect();
        self.awake_at = cluster.now() + PAUSE_MAX;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        for value in self.last_values.clone() {
            let is_due = !self.asked.contains(&value) || self.refused.remove(&value);
            if is_due && cluster.now() >= self.awake_at {
                self.write(cluster, NodeId(1 + value % cluster.ids().len() as u64), value)?;
            }
        }
        if let Err(what) = agreed_state(cluster, &self.group) {
            return Ok(Some(Failure::liveness("agreement", what)));
        }
        let unwritten = self.last_values.iter().find(|value| !self.acknowledged.contains(value));
        Ok(unwritten.map(|it| Failure::liveness("progress", format!("{it} is never written"))))
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        self.nothing_is_lost(newest_state(cluster, &self.group).expect("the group has recovered"))?;
        self.seen.judge(self.checker_steps)
    }

    fn history(&self) -> Option<String> {
        Some(self.seen.lines())
    }
}
