//! Executes the planned actions, waits for the cluster to recover, and performs the final checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, StateMachine, Time};
use quorate_sim::{Cluster, World};

use super::STORM;
use super::recorder::Recorder;
use crate::Failure;
use crate::faults::plan::{self, Action, Planned, TICK};
use crate::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};
use crate::script::{Keep, Script, Scripted};

/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(150);

pub(super) struct Run {
    script: Script,
    world: World<Clerk>,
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
}

impl Run {
    pub(super) fn new(script: Script, keep: Keep) -> Self {
        let make = |node, seed| (Ledger::default(), Clerk::new(node, seed));
        let mut world = World::new(script.seed, script.profile.world(keep.trace), make);
        script.prepare(keep, &mut world);
        Self {
            script,
            world,
            acknowledged: BTreeSet::new(),
            asked: BTreeSet::new(),
            acknowledged_length: 0,
            reads: BTreeMap::new(),
            refused: BTreeSet::new(),
            seen: Recorder::default(),
        }
    }

    /// Runs the planned faults and client operations.
    fn storm(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.world.run_until(at)?;
            self.collect()?;
            self.perform(&action)?;
        }
        self.world.run_until(Time::ZERO + STORM)?;
        self.collect()
    }

    fn perform(&mut self, action: &Action) -> Result<(), Failure> {
        match action {
            Action::Write { node, value } => self.write(*node, *value),
            Action::Read { node, read } => self.read(*node, *read),
            harm => Ok(harm.inject_fault(&mut self.world, &self.script.profile)?),
        }
    }

    fn write(&mut self, node: NodeId, value: u64) -> Result<(), Failure> {
        self.world.annotate(Some(node), || format!("is asked to write {value}"));
        self.asked.insert(value);
        self.seen.writes(self.world.now(), node, value);
        self.world.request(node, LedgerRequest::Write(value))?;
        Ok(())
    }

    fn read(&mut self, node: NodeId, read: u64) -> Result<(), Failure> {
        self.world.annotate(Some(node), || format!("is asked for read {read}"));
        self.reads.insert(read, self.acknowledged_length);
        self.seen.reads(self.world.now(), node, read);
        self.world.request(node, LedgerRequest::Read(read))?;
        Ok(())
    }

    fn collect(&mut self) -> Result<(), Failure> {
        for (node, reply) in self.world.take_replies() {
            self.world.annotate(Some(node), || format!("tells {reply:?}"));
            let now = self.world.now();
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

    /// Checks a read for linearizability in O(1) (RAFT-21); `seen` checks the full history later.
    /// The ledger only grows, so a read must not return a smaller length than any that was reported
    /// before it began.
    fn check_read(&mut self, node: NodeId, read: u64, length: usize) -> Result<(), Failure> {
        let floor = self.reads.remove(&read).unwrap_or(0);
        self.acknowledged_length = self.acknowledged_length.max(length);
        if length >= floor {
            return Ok(());
        }
        let what = format!(
            "read {read} at {node} found {length} values, though {floor} had been told of before it began"
        );
        Err(Failure::safety("reads are up to date", what))
    }

    /// Stops the faults and waits for full recovery.
    fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.world.annotate(None, || "the faults stop".to_string());
        self.world.stop_faults();
        self.world.restore_refused();
        self.world.restart_all();
        // Restore the damaged files of any server that refused to start.
        self.world.restore_refused();
        self.world.restart_all();
        let end = self.world.now() + RECOVERY_TIMEOUT;
        let first = self.asked.last().copied().unwrap_or(0) + 1;
        // Wait for pauses to end, so that every server can accept the final writes.
        self.world.run_for(Duration::from_secs(5))?;
        for value in first..first + 3 {
            self.write(NodeId(1 + value % self.script.profile.nodes), value)?;
        }
        let mut all_vote = false;
        loop {
            self.world.run_for(TICK)?;
            self.collect()?;
            for value in std::mem::take(&mut self.refused).range(first..) {
                self.write(NodeId(1 + value % self.script.profile.nodes), *value)?;
            }
            let written = (first..first + 3).all(|value| self.acknowledged.contains(&value));
            // Retry at a rate that is realistic for an operator.
            if self.world.now().as_nanos() % 200_000_000 < TICK.as_nanos() as u64 {
                all_vote = plan::everybody_votes(&mut self.world)?;
            }
            if !all_vote && self.world.now() < end {
                continue;
            }
            match self.disagreement() {
                _ if !all_vote => {
                    let what = "the members are not what was asked for".to_string();
                    return Err(Failure::liveness("changes of members come about", what));
                }
                None if written => return self.nothing_is_lost(),
                _ if self.world.now() < end => {}
                Some(what) => return Err(Failure::liveness("agreement", what)),
                None => {
                    let what = "the last values were never written".to_string();
                    return Err(Failure::liveness("progress", what));
                }
            }
        }
    }

    /// Describes any remaining difference between the servers.
    fn disagreement(&self) -> Option<String> {
        let leader = self.world.leader().and_then(|id| self.world.replica(id));
        let Some(leader) = leader else { return Some("nobody leads".to_string()) };
        let expected = (leader.raft().last(), leader.raft().commit(), leader.machine().digest());
        for replica in self.world.up() {
            let raft = replica.raft();
            let found = (raft.last(), raft.commit(), replica.machine().digest());
            if found != expected || replica.applied().index != raft.commit() {
                return Some(format!(
                    "{} has last {}, commit {}, applied {}; the leader {} {} {}",
                    raft.node(),
                    found.0,
                    found.1,
                    replica.applied(),
                    leader.raft().node(),
                    expected.0,
                    expected.1
                ));
            }
        }
        None
    }

    /// Checks that each acknowledged value appears exactly once and that every value was submitted.
    fn nothing_is_lost(&self) -> Result<(), Failure> {
        let Some(replica) = self.world.up().next() else { return Ok(()) };
        let mut times = BTreeMap::new();
        for value in replica.machine().values() {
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
            return Err(Failure::safety("nothing out of the air", what));
        }
        Ok(())
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        self.storm()?;
        self.heal_and_recover()?;
        self.seen.judge(self.script.checker_steps)
    }

    fn cluster(&self) -> &Cluster {
        &self.world
    }

    fn history(&self) -> Option<String> {
        Some(self.seen.lines())
    }
}
