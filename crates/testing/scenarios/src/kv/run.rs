//! Runs the workloads under the planned faults, waits for the cluster to recover, and performs the
//! final checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;
use quorate_contracts::{NodeId, Random, RequestId, StateMachine, Time};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{Server, ServerConfig};
use quorate_etcd::store::{EagerArchive, Store};
use quorate_sim::{Cluster, World};

use super::Planted;
use super::clients::Clients;
use super::lease_owners::LeaseOwners;
use super::progress_watchers::Readers;
use super::requests::{self, get, get_prefix};
use super::stock::StockClients;
use super::watchers::Watchers;
use super::work::{Work, log_key};
use super::writers::Writers;
use crate::faults::plan::{self, Action, Planned};
use crate::raft::STORM;
use crate::script::{Keep, Script, Scripted};
use crate::{Failure, check_history};

/// How long recovery may take once faults have stopped.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(200);
/// The clients' tick interval.
pub(crate) const CLIENT_TICK: Duration = Duration::from_millis(2);
/// An idle timeout longer than any run, so that no client expires.
const QUIET_MS_MAX: u64 = 3_600_000;

/// Picks a random idle timeout for clients. Short timeouts test what happens when a client retries
/// after its id has expired.
fn client_idle_ms(seed: u64) -> u64 {
    let mut idle = Random::new(seed).derive("idle clients");
    if idle.chance_ppm(300_000) { idle.between(500, 4_000) } else { QUIET_MS_MAX }
}

/// Whether the servers wait for longer than any fault lasts, so that no call times out.
fn servers_outwait_faults(seed: u64) -> bool {
    Random::new(seed).derive("patient servers").chance_ppm(500_000)
}

/// Returns the factory for each server's initial store and service.
pub(crate) fn service(seed: u64) -> impl FnMut(NodeId, u64) -> (Store, Server) + 'static {
    let client_idle_ms = client_idle_ms(seed);
    let has_long_timeouts = servers_outwait_faults(seed);
    move |node, seed| {
        let mut config = ServerConfig::new(node, RequestId::first(seed));
        config.client_idle_ms = client_idle_ms;
        if has_long_timeouts {
            config.call_timeout_ms = QUIET_MS_MAX;
        }
        // On half of the servers, each deleted key takes a step of its own.
        let slice_keys = if seed.is_multiple_of(2) { 1 } else { 100 };
        (
            Store::with_archive(Arc::new(EagerArchive)).with_slices_of(slice_keys),
            Server::new(config, seed),
        )
    }
}

pub(crate) struct Run {
    script: Script,
    pub(crate) world: World<Server>,
    clients: Clients,
    watchers: Watchers,
    readers: Readers,
    owners: LeaseOwners,
    work: Work,
    writers: Writers,
    stock: StockClients,
    /// The servers that were up at the last client tick.
    up: BTreeSet<NodeId>,
}

impl Run {
    pub(super) fn new(script: Script, keep: Keep) -> Self {
        let options = script.profile.world(keep.trace);
        let mut world = World::new(script.seed, options, service(script.seed));
        script.prepare(keep, &mut world);
        Self::over(script, world)
    }

    /// Creates a run on servers that were built with [`service`].
    pub(crate) fn over(script: Script, world: World<Server>) -> Self {
        let random = Random::new(script.seed);
        let client_idle_ms = client_idle_ms(script.seed);
        let mut draws = random.derive("clients");
        let count = draws.between(2, 8) as usize;
        let loss_ppm = if draws.chance_ppm(500_000) { draws.below(100_000) as u32 } else { 0 };
        let ids: Vec<NodeId> = (1..=script.profile.nodes).map(NodeId).collect();
        let mut clients = Clients::new(count, &ids, random.derive("clerks"), loss_ppm);
        // Enable message duplication only if client ids never expire. The store rejects a duplicate
        // that arrives after the id has expired. A Clerk that sent the write only once would then
        // wrongly conclude that the write had no effect.
        let mut doubled = random.derive("doubled");
        if client_idle_ms == QUIET_MS_MAX && doubled.chance_ppm(500_000) {
            clients.doubled_ppm = doubled.below(200_000) as u32;
        }
        let watchers = Watchers::new(3, script.profile.nodes, random.derive("watchers"));
        let mut work = Work::new(random.derive("work"));
        work.clients_expire = client_idle_ms < QUIET_MS_MAX;
        let readers = Readers::new(script.profile.nodes, random.derive("bookmarks"));
        let owners = LeaseOwners::new(count, script.profile.nodes, random.derive("keepers"));
        let writers = Writers::new(count, random.derive("writers"));
        let stock = StockClients::new(random.derive("stock"), servers_outwait_faults(script.seed));
        let up = BTreeSet::new();
        Self { script, world, clients, watchers, readers, owners, work, writers, stock, up }
    }

    pub(super) fn plant(&mut self, planted: Planted) {
        self.clients.untagged = planted == Planted::Unnumbered;
        self.clients.scattered = planted == Planted::Stale;
        self.work.serializable = planted == Planted::Stale;
    }

    fn perform(&mut self, action: &Action) -> Result<(), Failure> {
        if let Action::Crash { node, noticed } = action {
            self.lost(*node, *noticed);
        }
        Ok(action.inject_fault(&mut self.world, &self.script.profile)?)
    }

    /// Notifies the clients of a crash, unless the server was already down.
    fn lost(&mut self, node: NodeId, noticed: bool) {
        if self.up.remove(&node) {
            self.clients.crashed(self.world.now(), node, noticed);
            self.watchers.crashed(node);
            self.readers.crashed(node);
        }
    }

    /// Detects servers that have restarted or have crashed during a write.
    fn detect_restarts(&mut self) {
        for node in self.world.ids() {
            if self.world.is_up(node) {
                self.up.insert(node);
            } else {
                self.lost(node, true);
            }
        }
    }

    fn run_until(&mut self, end: Time, working: bool) -> Result<(), Failure> {
        while self.world.now() < end {
            self.tick_clients(working)?;
            let next = (self.world.now() + CLIENT_TICK).min(end);
            self.world.run_until(next)?;
        }
        Ok(())
    }

    /// Runs one client tick.
    pub(crate) fn tick_clients(&mut self, working: bool) -> Result<(), Failure> {
        let now = self.world.now();
        self.detect_restarts();
        self.clients.run(&mut self.world)?;
        self.watchers.run(&mut self.world)?;
        self.readers.run(&mut self.world)?;
        self.owners.run(&mut self.world)?;
        for (node, reply) in self.world.take_replies() {
            if !self.stock.replied(&reply)? && !self.clients.replied(now, node, &reply) {
                self.watchers.replied(&reply)?;
                self.readers.replied(&reply)?;
                self.owners.replied(now, &reply)?;
            }
        }
        self.stock.forget_crashed(&self.world);
        for (clerk_index, clerk_reply) in self.clients.take_clerk_replies() {
            let is_theirs = self.writers.handle_reply(&clerk_reply, self.work.clients_expire)?
                || self.owners.handle_reply(now, &clerk_reply, &mut self.clients);
            if !is_theirs {
                self.work.handle_reply(now, clerk_index, clerk_reply, &mut self.clients)?;
            }
        }
        if working {
            self.work.begin(now, &mut self.clients);
            self.writers.begin(now, &mut self.clients);
            self.owners.begin(now, &mut self.clients);
            self.stock.begin(&mut self.world)?;
        }
        Ok(())
    }

    /// Stops the faults and waits for full recovery.
    pub(crate) fn heal_and_recover(&mut self) -> Result<(), Failure> {
        self.world.stop_faults();
        self.clients.loss_ppm = 0;
        self.clients.doubled_ppm = 0;
        self.watchers.leaves_ppm = 0;
        self.readers.leaves_ppm = 0;
        self.owners.renews_ppm = 0;
        let end = self.world.now() + RECOVERY_TIMEOUT;
        loop {
            self.world.restore_refused();
            self.world.restart_all();
            self.run_until(self.world.now() + Duration::from_millis(100), false)?;
            let all_vote = plan::everybody_votes(&mut self.world)?;
            let unchanged = || "the members are not what was asked for".to_string();
            match self.unsettled().or_else(|| (!all_vote).then(unchanged)) {
                None => return Ok(()),
                Some(what) if self.world.now() >= end => {
                    return Err(Failure::liveness("calm", what));
                }
                Some(_) => {}
            }
        }
    }

    /// Describes anything that has not recovered yet.
    fn unsettled(&self) -> Option<String> {
        let open = self.clients.open_questions() + self.stock.open_calls();
        if open > 0 {
            return Some(format!("{open} questions are not answered"));
        }
        let Some(leader) = self.world.leader().and_then(|id| self.world.replica(id)) else {
            return Some("nobody leads".to_string());
        };
        let store = leader.machine();
        let up = self.world.up().count();
        let equal =
            self.world.up().filter(|replica| replica.machine().digest() == store.digest()).count();
        if equal < up || up < self.world.ids().len() {
            return Some(format!("{equal} of {up} replicas are equal"));
        }
        if store.leases().len() > 0 {
            return Some(format!("{} leases have not expired", store.leases().len()));
        }
        let revision = store.revision().0;
        let behind = self.watchers.behind(revision);
        behind
            .map(|index| format!("watcher {index} is behind revision {revision}"))
            .or_else(|| self.readers.behind(revision))
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        let Some(store) = self.world.up().next().map(|replica| replica.machine()) else {
            return Ok(());
        };
        self.check_appends(store)?;
        self.check_leased(store)?;
        self.check_event_log(store)?;
        self.readers.check(&self.watchers.event_log)?;
        self.writers.check(store)?;
        self.stock.check(store)?;
        let steps_max = self.script.checker_steps;
        check_history::both(
            check_history::linearizable(&Kv::default(), &self.work.history, steps_max),
            || self.work.accounts.judge(steps_max),
        )
    }

    /// Checks that each append was applied exactly once and in order.
    ///
    /// A key's version is the number of times it was written, and its value is the sequence number
    /// of the last append. Appends from expired clients may be missing, but they must never be
    /// duplicated.
    fn check_appends(&self, store: &Store) -> Result<(), Failure> {
        for (clerk_index, appended) in &self.work.appended {
            let found = read(store, &get(&log_key(*clerk_index)));
            let found = found.first().map_or((0, String::new()), |kv| (kv.0, kv.1.clone()));
            let writes = u64::try_from(found.0).unwrap_or(0);
            let last = found.1.parse().unwrap_or(0);
            if !appended.fits(writes, last) {
                let what = format!(
                    "clerk {clerk_index} appended {appended}; there are {writes} writes, the last is {last}"
                );
                return Err(Failure::safety("exactly once", what));
            }
            let key = log_key(*clerk_index).into_bytes();
            let changes =
                self.watchers.event_log.values().flatten().filter(|(found, _)| *found == key);
            let numbers: Vec<u64> = changes
                .filter_map(|(_, value)| String::from_utf8_lossy(value.as_ref()?).parse().ok())
                .collect();
            if !numbers.is_sorted_by(|a, b| a < b) {
                return Err(Failure::safety(
                    "exactly once",
                    format!("clerk {clerk_index}'s appends came as {numbers:?}"),
                ));
            }
        }
        Ok(())
    }

    fn check_leased(&self, store: &Store) -> Result<(), Failure> {
        let left = read(store, &get_prefix("leased/"));
        if left.is_empty() {
            Ok(())
        } else {
            Err(Failure::safety("leased keys go", format!("{left:?}")))
        }
    }

    /// Checks that replaying the watch events reproduces the store's content. The check is skipped
    /// if any revision is missing.
    fn check_event_log(&self, store: &Store) -> Result<(), Failure> {
        let event_log = &self.watchers.event_log;
        let is_whole = event_log.len() as i64 == store.revision().0 - 1;
        if !is_whole {
            return Ok(());
        }
        let mut replayed = BTreeMap::new();
        for (key, value) in event_log.values().flatten() {
            match value {
                Some(value) => replayed.insert(key.clone(), value.clone()),
                None => replayed.remove(key),
            };
        }
        let all = pb::RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            ..Default::default()
        };
        let found = requests::read(store, &all);
        let found: BTreeMap<Vec<u8>, Vec<u8>> =
            found.iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec())).collect();
        if replayed == found {
            return Ok(());
        }
        Err(Failure::safety("watch, complete", format!("told {replayed:?}, found {found:?}")))
    }
}

impl Scripted for Run {
    fn run(&mut self) -> Result<(), Failure> {
        for Planned { at, action } in std::mem::take(&mut self.script.plan) {
            self.run_until(at, true)?;
            self.perform(&action)?;
        }
        self.run_until(Time::ZERO + STORM, true)?;
        self.heal_and_recover()?;
        self.check()
    }

    fn cluster(&self) -> &Cluster {
        &self.world
    }

    /// The history of register operations.
    fn history(&self) -> Option<String> {
        Some(json_lines::write(&Kv::default(), &self.work.history))
    }

    fn setting(&self, profile: String) -> String {
        format!("{profile}; {} clerks", self.clients.count())
    }
}

/// Returns the version and value of each key in a range.
fn read(store: &Store, request: &pb::RangeRequest) -> Vec<(i64, String)> {
    let found = requests::read(store, request);
    found.iter().map(|kv| (kv.version, String::from_utf8_lossy(&kv.value).into_owned())).collect()
}
