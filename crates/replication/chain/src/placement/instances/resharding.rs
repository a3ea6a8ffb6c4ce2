//! Replaces all chains of an instance by new ones, with another number of shards.
//!
//! The new chains and the retired ones have records of their own, beside the instance's. So they are placed, counted
//! and deleted like those of any instance.
//!
//! | key | its chains |
//! | --- | --- |
//! | `shop` | serve the clients |
//! | `shop.next` | are being filled |
//! | `shop.old-ID` | are retired. They still hand back late requests, and hold the replies that gateways have missed |
//!
//! One node, the *mover*, fills the new chains in a numbered *attempt*. Each attempt ends once, by a
//! compare-and-set on the instance's record: it is switched or cancelled. Neither a timeout nor another
//! node's suspicion ends it without that write.

use quorate_contracts::{NodeId, wire_format};

use super::{Cluster, Instance, Instances, NoRoom, Shard};

/// A resharding is given up after this many failed attempts.
const FAILURES_MAX: u32 = 20;

/// The state and history of an instance's resharding.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Resharding {
    /// The instance's original id, if a resharding has given it another.
    pub first_id: Option<u32>,
    /// How often its chains have been replaced.
    pub switches: u32,
    /// Whether a resharding is in progress.
    pub is_changing: bool,
    /// The number of the latest attempt.
    pub attempts: u32,
    /// The node that runs the latest attempt, or `None` once that has ended.
    pub mover: Option<NodeId>,
    /// How many attempts of the last change have failed.
    pub failures: u32,
    /// Why the last of them failed.
    pub failure: String,
}

wire_format!(struct Resharding { first_id, switches, is_changing, attempts, mover, failures, failure });

/// The role of a record's chains in a resharding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChainsRole {
    /// They serve clients.
    Current,
    /// They are being filled.
    Next,
    /// They have been replaced.
    Retired,
}

impl ChainsRole {
    /// Splits a record's key into the instance's name and the role. No name has a dot.
    pub fn of(key: &str) -> (&str, Self) {
        match key.split_once('.') {
            Some((name, "next")) => (name, Self::Next),
            Some((name, _)) => (name, Self::Retired),
            None => (key, Self::Current),
        }
    }
}

/// A node's next action in a resharding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Duty {
    /// Call [`Instances::begin_attempt`].
    Begin,
    /// Run the mover of this attempt.
    Move(u32),
    /// Fail this attempt, because its mover's node is gone.
    Abandon(u32),
    /// Call [`Instances::fail_attempt`] before the attempt begins, because a new chain has lost the replicas that
    /// the others would join. It has no data yet, so another chain can take its place.
    Replace,
}

impl Instance {
    /// An id that stays the same when the chains are replaced.
    pub fn identity(&self) -> u32 {
        self.resharding.first_id.unwrap_or(self.id)
    }

    /// The highest attempt number up to which all attempts to replace these chains are cancelled.
    pub fn cancelled_attempts(&self) -> u32 {
        self.resharding.attempts - u32::from(self.resharding.mover.is_some())
    }
}

fn next_key(name: &str) -> String {
    format!("{name}.next")
}

impl Instances {
    /// The records whose chains serve clients, by instance name.
    pub fn current(&self) -> impl Iterator<Item = (&String, &Instance)> {
        self.live.iter().filter(|(key, _)| ChainsRole::of(key).1 == ChainsRole::Current)
    }

    /// All records of an instance, with their keys.
    pub fn records_of<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a Instance)> {
        self.live.iter().filter(move |(key, _)| ChainsRole::of(key).0 == name)
    }

    /// The chains that will replace an instance's.
    pub fn next(&self, name: &str) -> Option<&Instance> {
        self.live.get(&next_key(name))
    }

    /// Begins to reshard an instance that is not being resharded yet. The shards of `next` have no nodes yet.
    pub fn begin_change(
        &mut self,
        name: &str,
        next: Instance,
        cluster: &Cluster<'_>,
    ) -> Result<(), NoRoom> {
        self.admit(
            &next_key(name),
            Instance { resharding: Resharding::default(), ..next },
            cluster,
        )?;
        if let Some(Instance { resharding, .. }) = self.live.get_mut(name) {
            *resharding = Resharding {
                is_changing: true,
                failures: 0,
                failure: String::new(),
                ..*resharding
            };
        }
        Ok(())
    }

    /// A node's next action in an instance's resharding, if it has one.
    pub fn duty(&self, name: &str, node: NodeId, cluster: &Cluster<'_>) -> Option<Duty> {
        let old = self.live.get(name)?;
        let Resharding { attempts, mover, .. } = old.resharding;
        let next = self.next(name)?;
        // The keys must not move to fewer replicas than a write currently needs.
        let needed = old.shards.iter().map(|it| it.writes_min as usize).max().unwrap_or(0);
        let has_started = |shard: &Shard| {
            let is_missing =
                |it: &NodeId| cluster.reachable.contains(it) && !shard.serving.contains(it);
            shard.serving.len() >= shard.writes_min.max(1) as usize
                && shard.serving.len() >= needed.min(next.replicas as usize)
                && !shard.nodes.iter().any(is_missing)
        };
        let is_down = |shard: &Shard| {
            !shard.serving.is_empty()
                && !shard.serving.iter().any(|it| cluster.reachable.contains(it))
        };
        match mover {
            Some(mover) if mover == node => Some(Duty::Move(attempts)),
            _ if cluster.planner() != Some(node) => None,
            Some(mover) if cluster.reachable.contains(&mover) => None,
            Some(_) => Some(Duty::Abandon(attempts)),
            None if next.shards.iter().any(is_down) => Some(Duty::Replace),
            None if old.shards.iter().any(|it| it.serving.is_empty()) => None,
            None => next.shards.iter().all(has_started).then_some(Duty::Begin),
        }
    }

    /// Makes a node the mover of the next attempt, unless one is running.
    pub fn begin_attempt(&mut self, name: &str, node: NodeId) {
        let resharding = self.live.get_mut(name).map(|instance| &mut instance.resharding);
        if let Some(resharding) = resharding.filter(|it| it.is_changing && it.mover.is_none()) {
            resharding.attempts += 1;
            resharding.mover = Some(node);
        }
    }

    /// Whether this attempt to replace the chains with this id has not ended.
    pub fn is_running(&self, name: &str, id: u32, attempt: u32) -> bool {
        let is_it = |it: &Instance| (it.id, it.resharding.attempts) == (id, attempt);
        self.live.get(name).is_some_and(|it| is_it(it) && it.resharding.mover.is_some())
    }

    /// Makes the new chains current, and retires the old ones. The attempt must still be running, and its mover
    /// must have reached the step `Ready`.
    pub fn switch(&mut self, name: &str) {
        let Some(mut new) = self.live.remove(&next_key(name)) else { return };
        let Some(old) = self.live.remove(name) else { return };
        new.resharding = Resharding {
            first_id: Some(old.identity()),
            switches: old.resharding.switches + 1,
            attempts: old.resharding.attempts,
            ..Resharding::default()
        };
        self.live.insert(format!("{name}.old-{:08x}", old.id), old);
        self.live.insert(name.into(), new);
    }

    /// Cancels the running attempt. With `retry_id`, the next one gets new chains with that id.
    pub fn fail_attempt(
        &mut self,
        name: &str,
        cause: &str,
        retry_id: Option<u32>,
        cluster: &Cluster<'_>,
    ) {
        let Some(failed) = self.cancel_change(name) else { return };
        let Some(Instance { resharding, .. }) = self.live.get(name) else { return };
        let failures = resharding.failures + 1;
        if let Some(id) = retry_id
            && failures < FAILURES_MAX
        {
            let shards = vec![Shard::default(); failed.shards.len()];
            // If the new chains do not fit, the resharding ends.
            _ = self.begin_change(name, Instance { id, shards, ..failed }, cluster);
        }
        if let Some(Instance { resharding, .. }) = self.live.get_mut(name) {
            (resharding.failures, resharding.failure) = (failures, cause.into());
        }
    }

    /// Ends a resharding, and deletes its new chains. Returns their record.
    pub fn cancel_change(&mut self, name: &str) -> Option<Instance> {
        let Instance { resharding, .. } = self.live.get_mut(name)?;
        (resharding.is_changing, resharding.mover) = (false, None);
        self.delete_record(&next_key(name))
    }
}
