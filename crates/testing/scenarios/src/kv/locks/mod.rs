//! Tests the server-side locks and elections under all fault types (KV-8). Clients queue up at random
//! servers, cancel and repeat their calls, and let their leases expire, while the history is compacted.
//!
//! - A lock is granted only to the oldest key of its queue.
//! - A holder with a living lease keeps its key, and nobody else holds the lock meanwhile.
//! - A call that has failed or was cancelled leaves no key, unless its outcome is unknown.
//! - An observer is told only of true leaders, and learns of the last one.
//! - Once the faults end, every waiter gets its turn, and the queues become empty.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `calls` | the driver of the production calls |
//! | `contender` | a client |
//! | `queues` | what the queues really hold |

mod calls;
mod contender;
mod queues;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Random, Time};
use quorate_etcd::locks::LockRequest;
use quorate_etcd::messages::{etcdserverpb as pb, v3electionpb as election};
use quorate_etcd::server::{Context, Request, Server};
use quorate_sim::{Cluster, World};

use crate::faults::fault_profile::FaultProfile;
use crate::faults::plan::{self, Planned};
use crate::raft::STORM;
use crate::script::{self, Keep, Script, Scripted};
use crate::{Failure, Report, RunOptions, Summary};
use calls::{Calls, Event, Ticket};
use contender::Contender;
use queues::{ELECTION, LOCK};

/// The scenario's name.
pub const NAME: &str = "kv-locks";

const TICK: Duration = Duration::from_millis(3);
/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(200);
/// The probability of a compaction in each tick, in parts per million.
const COMPACT_PPM: u32 = 5_000;

/// Runs the scenario with one seed. When a failure is shrunk, only Raft faults are removed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(script_of(seed), options, Run::new)
}

fn script_of(seed: u64) -> Script {
    let profile = FaultProfile::of_seed(seed);
    Script::draw(NAME.to_string(), seed, profile.without_ledger().with_room())
}

struct Run {
    script: Script,
    world: World<Server>,
    random: Random,
    calls: Calls,
    contenders: Vec<Contender>,
    /// The observer's call, and the last leader that it was told of.
    observer: Option<Ticket>,
    observed: Option<Bytes>,
    /// The keys that their clients know to be gone, each with the newest revision at that time.
    gone: BTreeMap<Bytes, i64>,
    /// The newest revision that has been checked.
    checked: i64,
    faults_have_ended: bool,
}

impl Run {
    fn new(script: Script, keep: Keep) -> Self {
        let options = script.profile.world(keep.trace);
        let mut world = World::new(script.seed, options, super::run::service(script.seed));
        script.prepare(keep, &mut world);
        let mut random = Random::new(script.seed).derive("contenders");
        let count = random.between(4, 9);
        let contender = |number: u64| {
            let name = if number.is_multiple_of(2) { LOCK } else { ELECTION };
            Contender::new(number, name, Random::new(random.next_u64()))
        };
        Self {
            contenders: (0..count).map(contender).collect(),
            script,
            world,
            random,
            calls: Calls::default(),
            observer: None,
            observed: None,
            gone: BTreeMap::new(),
            checked: 0,
            faults_have_ended: false,
        }
    }

    fn run_until(&mut self, end: Time) -> Result<(), Failure> {
        while self.world.now() < end {
            self.calls.exchange(&mut self.world)?;
            for (ticket, event) in std::mem::take(&mut self.calls.events) {
                self.receive(ticket, &event)?;
            }
            self.check_queues()?;
            self.act();
            let next = (self.world.now() + TICK).min(end);
            self.world.run_until(next)?;
        }
        Ok(())
    }

    fn act(&mut self) {
        for contender in &mut self.contenders {
            // The last leaders stay until the observer knows of them.
            let is_unobserved = contender.name == ELECTION
                && contender.held().is_some_and(|(key, _)| self.observed.as_ref() != Some(key));
            let may_release = !(self.faults_have_ended && is_unobserved);
            contender.act(&self.world, &mut self.calls, self.faults_have_ended, may_release);
        }
        let ids = self.world.ids();
        let node = ids[self.random.below(ids.len() as u64) as usize];
        if self.observer.is_none() && self.world.is_up(node) {
            let request = LockRequest::Observe(election::LeaderRequest { name: ELECTION.into() });
            self.observer = Some(self.calls.start(&self.world, node, &Context::default(), request));
        }
        if !self.faults_have_ended && self.random.chance_ppm(COMPACT_PPM) {
            let request = pb::CompactionRequest { revision: self.checked, physical: false };
            self.calls.ask(&self.world, node, Request::Compact(request));
        }
    }

    fn receive(&mut self, ticket: Ticket, event: &Event) -> Result<(), Failure> {
        let revision = queues::newest(&self.world).map_or(0, |store| store.revision().0);
        for contender in &mut self.contenders {
            let gone = contender.receive(&self.world, ticket, event)?;
            self.gone.extend(gone.map(|key| (key, revision.max(self.checked))));
        }
        match event {
            Event::Observed(election::LeaderResponse { header, kv }) => {
                let key = kv.clone().unwrap_or_default().key;
                queues::check_first(&self.world, ELECTION, &key, *header)?;
                self.observed = Some(key);
            }
            Event::Ended { .. } if self.observer == Some(ticket) => self.observer = None,
            _ => {}
        }
        Ok(())
    }

    /// Checks the holders, and the keys that must be gone, whenever the store has changed.
    fn check_queues(&mut self) -> Result<(), Failure> {
        let revision = queues::newest(&self.world).map_or(0, |store| store.revision().0);
        if revision > self.checked {
            self.checked = revision;
            self.check_queue(LOCK)?;
            self.check_queue(ELECTION)?;
        }
        Ok(())
    }

    fn check_queue(&self, name: &str) -> Result<(), Failure> {
        let Some(keys) = queues::at(&self.world, name, self.checked) else { return Ok(()) };
        let first = keys.first().map(|kv| &kv.key);
        let rivals = self.contenders.iter().filter(|contender| contender.name == name);
        for (key, since) in rivals.filter_map(Contender::held) {
            if since <= self.checked && first != Some(key) {
                let what = format!("{key:?} holds the lock, and the oldest key is {first:?}");
                return Err(Failure::safety("mutual exclusion", what));
            }
        }
        let is_gone = |key| self.gone.get(key).is_some_and(|since| *since < self.checked);
        match keys.iter().find(|kv| is_gone(&kv.key)) {
            Some(kv) => {
                let what = format!("{:?} exists at revision {}", kv.key, self.checked);
                Err(Failure::safety("a finished call leaves no key", what))
            }
            None => Ok(()),
        }
    }

    /// Stops the faults, and waits until all clients have finished.
    fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.world.stop_faults();
        self.faults_have_ended = true;
        let end = self.world.now() + RECOVERY_TIMEOUT;
        loop {
            self.world.restore_refused();
            self.world.restart_all();
            self.run_until(self.world.now() + Duration::from_millis(100))?;
            let all_vote = plan::everybody_votes(&mut self.world)?;
            let busy = self.contenders.iter().filter(|contender| !contender.is_idle());
            let busy: Vec<String> = busy.map(Contender::describe).collect();
            let keys = [LOCK, ELECTION].map(|name| queues::at(&self.world, name, self.checked));
            let are_empty = keys.iter().all(|keys| keys.as_ref().is_some_and(Vec::is_empty));
            // The observer's call never ends.
            if all_vote && busy.is_empty() && are_empty && self.calls.len() <= 1 {
                return Ok(());
            }
            if self.world.now() >= end {
                let what = format!("{busy:?}; {} calls; the queues: {keys:?}", self.calls.len());
                return Err(Failure::liveness("no waiter hangs", what));
            }
        }
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.run_until(at)?;
            action.inject_fault(&mut self.world, &self.script.profile)?;
        }
        self.run_until(Time::ZERO + STORM)?;
        self.heal_and_recover()
    }

    fn cluster(&self) -> &Cluster {
        &self.world
    }

    fn setting(&self, profile: String) -> String {
        let grants: u64 = self.contenders.iter().map(|contender| contender.grants).sum();
        format!("{profile}; {} clients, {grants} grants", self.contenders.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: runs a sample of seeds. Use `quorate sim` to run thousands.
    #[test]
    fn locks_are_exclusive_and_fair_under_random_faults() {
        let mut grants = 0;
        let mut gone = 0;
        for seed in 1..=5 {
            let mut run = Run::new(script_of(seed), Keep::default());
            run.run().unwrap_or_else(|it| panic!("\n{}", run.script.report(&run, it)));
            grants += run.contenders.iter().map(|contender| contender.grants).sum::<u64>();
            gone += run.gone.len();
        }
        assert!(grants >= 50 && gone >= 50, "{grants} grants, {gone} keys known to be gone");
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || run(7, &RunOptions::default()).map(|summary| summary.trace_hash);
        assert_eq!(hash(), hash());
    }
}
