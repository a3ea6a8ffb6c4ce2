//! Tests the server-side locks and elections under all fault types (KV-8). Clients queue up at random
//! servers, cancel and repeat their calls, and let their leases expire, while the history is compacted.
//!
//! - A lock is granted only to the oldest key of its queue.
//! - A holder with a live lease keeps its key, and no other client holds the lock meanwhile.
//! - A call that has failed or was cancelled leaves no key, unless its outcome is unknown.
//! - An observer is told only of true leaders, and learns of the last one.
//! - Once the faults end, every waiter gets its turn, and the queues become empty.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `calls` | the driver of the production calls |
//! | `contender` | a client |
//! | `queues` | the true contents of the queues |

mod calls;
mod contender;
mod queues;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::Random;
use quorate_etcd::locks::LockRequest;
use quorate_etcd::messages::{etcdserverpb as pb, v3electionpb as election};
use quorate_etcd::server::{Context, Request};
use quorate_etcd::store::Store;
use quorate_sim::{Cluster, Groups};

use crate::agreement::newest_state;
use crate::faults::fault_profile::FaultProfile;
use crate::script::{self, Keep, Script};
use crate::simulation::{Awaited, Checked, Phases, Simulation, Workload};
use crate::{Failure, Report, RunOptions, Summary};
use calls::{Calls, Event, Ticket};
use contender::Contender;
use queues::{ELECTION, LOCK};

/// The scenario's name.
pub const NAME: &str = "kv-locks";

const PHASES: Phases = Phases { tick: Duration::from_millis(3), ..super::run::PHASES };
/// The probability of a compaction in each tick, in parts per million.
const COMPACT_PPM: u32 = 5_000;

/// Runs the scenario with one seed. Shrinking keeps the clients' own actions.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    script::run(script_of(seed), options, simulation)
}

fn script_of(seed: u64) -> Script {
    let profile = FaultProfile::of_seed(seed);
    Script::draw(NAME.to_string(), seed, profile.without_ledger().with_room())
}

fn simulation(script: Script, keep: Keep) -> Simulation<Locks> {
    let mut groups = Groups::default();
    let group = super::for_cluster::add_groups(&mut groups, script.seed);
    let cluster = script.cluster(keep, script.profile.world(keep.trace), groups);
    let locks = Locks::new(Calls::new(group), script.seed);
    Simulation::new(script, PHASES, cluster, locks)
}

struct Locks {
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

impl Locks {
    fn new(calls: Calls, seed: u64) -> Self {
        let mut random = Random::new(seed).derive("contenders");
        let count = random.between(4, 9);
        let contender = |number: u64| {
            let name = if number.is_multiple_of(2) { LOCK } else { ELECTION };
            Contender::new(number, name, Random::new(random.next_u64()))
        };
        Self {
            contenders: (0..count).map(contender).collect(),
            random,
            calls,
            observer: None,
            observed: None,
            gone: BTreeMap::new(),
            checked: 0,
            faults_have_ended: false,
        }
    }

    fn act(&mut self, cluster: &Cluster) {
        for contender in &mut self.contenders {
            // After the faults, a leader keeps its leadership until the observer has seen it.
            let is_unobserved = contender.name == ELECTION
                && contender.held().is_some_and(|(key, _)| self.observed.as_ref() != Some(key));
            let may_release = !(self.faults_have_ended && is_unobserved);
            contender.act(cluster, &mut self.calls, self.faults_have_ended, may_release);
        }
        let node = cluster.any_member(&mut self.random);
        if self.observer.is_none() && cluster.is_up(node) {
            let request = LockRequest::Observe(election::LeaderRequest { name: ELECTION.into() });
            self.observer = Some(self.calls.start(cluster, node, &Context::default(), request));
        }
        if !self.faults_have_ended && self.random.chance_ppm(COMPACT_PPM) {
            let request = pb::CompactionRequest { revision: self.checked, physical: false };
            self.calls.ask(cluster, node, Request::Compact(request));
        }
    }

    fn receive(&mut self, newest: Option<&Store>, ticket: Ticket, event: &Event) -> Checked {
        let revision = newest.map_or(0, |store| store.revision().0);
        for contender in &mut self.contenders {
            let gone = contender.receive(newest, ticket, event)?;
            self.gone.extend(gone.map(|key| (key, revision.max(self.checked))));
        }
        match event {
            Event::Observed(election::LeaderResponse { header, kv }) => {
                let key = kv.clone().unwrap_or_default().key;
                queues::check_first(newest, ELECTION, &key, *header)?;
                self.observed = Some(key);
            }
            Event::Ended { .. } if self.observer == Some(ticket) => self.observer = None,
            _ => {}
        }
        Ok(())
    }

    /// Checks the holders, and the keys that must be gone, whenever the store has changed.
    fn check_queues(&mut self, newest: Option<&Store>) -> Checked {
        let revision = newest.map_or(0, |store| store.revision().0);
        if revision > self.checked {
            self.checked = revision;
            self.check_queue(newest, LOCK)?;
            self.check_queue(newest, ELECTION)?;
        }
        Ok(())
    }

    fn check_queue(&self, newest: Option<&Store>, name: &str) -> Checked {
        let Some(keys) = queues::at(newest, name, self.checked) else { return Ok(()) };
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
}

impl Workload for Locks {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        self.calls.exchange(cluster)?;
        let newest = newest_state(cluster, &self.calls.group);
        for (ticket, event) in std::mem::take(&mut self.calls.events) {
            self.receive(newest, ticket, &event)?;
        }
        self.check_queues(newest)?;
        self.act(cluster);
        Ok(())
    }

    fn stop_faults(&mut self, _: &mut Cluster) {
        self.faults_have_ended = true;
    }

    /// Waits until all clients have finished.
    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        let busy = self.contenders.iter().filter(|contender| !contender.is_idle());
        let busy: Vec<String> = busy.map(Contender::describe).collect();
        let newest = newest_state(cluster, &self.calls.group);
        let keys = [LOCK, ELECTION].map(|name| queues::at(newest, name, self.checked));
        let are_empty = keys.iter().all(|keys| keys.as_ref().is_some_and(Vec::is_empty));
        // The observer's call never ends.
        if busy.is_empty() && are_empty && self.calls.len() <= 1 {
            return Ok(None);
        }
        let what = format!("{busy:?}; {} calls; the queues: {keys:?}", self.calls.len());
        Ok(Some(Failure::liveness("no waiter hangs", what)))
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
            let mut run = simulation(script_of(seed), Keep::default());
            run.run().unwrap_or_else(|it| panic!("\n{}", run.script.report(&run, it)));
            grants += run.workload.contenders.iter().map(|contender| contender.grants).sum::<u64>();
            gone += run.workload.gone.len();
        }
        assert!(grants >= 50 && gone >= 50, "{grants} grants, {gone} keys known to be gone");
    }

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let hash = || run(7, &RunOptions::default()).map(|summary| summary.trace_hash);
        assert_eq!(hash(), hash());
    }
}
