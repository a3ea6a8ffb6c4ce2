//! Combines all clients into one workload, waits for their recovery, and performs the final checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_checker::formats::json_lines;
use quorate_checker::models::Kv;
use quorate_contracts::{NodeId, Random, RequestId};
use quorate_etcd::clerk::Answer;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{Server, ServerConfig};
use quorate_etcd::store::{EagerArchive, Store};
use quorate_sim::{Cluster, Handle};

use super::Planted;
use super::clients::Clients;
use super::lease_owners::LeaseOwners;
use super::progress_watchers::Readers;
use super::requests::{self, get, get_prefix};
use super::stock::StockClients;
use super::watchers::Watchers;
use super::work::{Work, log_key};
use super::writers::Writers;
use crate::agreement::{agreed_state, newest_state};
use crate::faults::plan::Action;
use crate::raft::STORM;
use crate::simulation::{Awaited, Checked, Phases, Workload};
use crate::{Failure, check_history};

pub(crate) const PHASES: Phases =
    Phases { tick: Duration::from_millis(2), storm: STORM, recovery: Duration::from_secs(200) };
/// The counter of the Clerks' calls that succeeded.
pub(super) const OPERATION: &str = "etcd operation";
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

/// The intensity of the workload.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(super) clerks_max: u64,
    /// The share of the ticks in which clients may begin operations, in parts per million.
    pub(super) busy_ppm: u32,
}

impl Load {
    pub(crate) const BUSY: Self = Self { clerks_max: 8, busy_ppm: 1_000_000 };
}

/// etcd's clients, which act at each tick.
pub(crate) struct KvWorkload {
    group: Handle<Server>,
    load: Load,
    pace: Random,
    clients: Clients,
    watchers: Watchers,
    readers: Readers,
    owners: LeaseOwners,
    work: Work,
    writers: Writers,
    stock: StockClients,
    /// The listed members that were up at the last tick, each with its process generation.
    serving: BTreeMap<NodeId, u64>,
    checker_steps: u64,
}

impl KvWorkload {
    /// Creates the clients of a group that was built with [`service`] and the same seed.
    pub(crate) fn new(
        group: Handle<Server>,
        cluster: &Cluster,
        load: Load,
        seed: u64,
        checker_steps: u64,
    ) -> Self {
        let random = Random::new(seed);
        let client_idle_ms = client_idle_ms(seed);
        let mut draws = random.derive("clients");
        let count = draws.between(2, 8).min(load.clerks_max) as usize;
        let loss_ppm = if draws.chance_ppm(500_000) { draws.below(100_000) as u32 } else { 0 };
        let mut clients =
            Clients::new(group.clone(), count, &cluster.ids(), random.derive("clerks"), loss_ppm);
        // Enable message duplication only if client ids never expire. The store rejects a duplicate
        // that arrives after the id has expired. A Clerk that sent the write only once would then
        // wrongly conclude that the write had no effect.
        let mut doubled = random.derive("doubled");
        if client_idle_ms == QUIET_MS_MAX && doubled.chance_ppm(500_000) {
            clients.doubled_ppm = doubled.below(200_000) as u32;
        }
        let mut work = Work::new(random.derive("work"));
        work.clients_expire = client_idle_ms < QUIET_MS_MAX;
        Self {
            load,
            pace: random.derive("key/value pace"),
            clients,
            watchers: Watchers::new(3, group.clone(), random.derive("watchers")),
            readers: Readers::new(group.clone(), random.derive("bookmarks")),
            owners: LeaseOwners::new(count, group.clone(), random.derive("keepers")),
            work,
            writers: Writers::new(count, random.derive("writers")),
            stock: StockClients::new(
                group.clone(),
                random.derive("stock"),
                servers_outwait_faults(seed),
            ),
            serving: BTreeMap::new(),
            checker_steps,
            group,
        }
    }

    pub(super) fn plant(&mut self, planted: Planted) {
        self.clients.untagged = planted == Planted::Unnumbered;
        self.clients.scattered = planted == Planted::Stale;
        self.work.serializable = planted == Planted::Stale;
    }

    /// Tells the clients that a server is gone, unless they know it already.
    fn lost(&mut self, cluster: &Cluster, node: NodeId, noticed: bool) {
        if self.serving.remove(&node).is_some() {
            self.clients.crashed(cluster.now(), node, noticed);
            self.watchers.crashed(node);
            self.readers.crashed(node);
        }
    }

    /// Finds the servers that have crashed, restarted, joined or left.
    fn follow_servers(&mut self, cluster: &Cluster) {
        let members = cluster.listed_members();
        for node in cluster.ids() {
            let generation = cluster.generation(node);
            let serves = members.contains(&node) && cluster.is_up(node);
            if !serves || self.serving.get(&node) != Some(&generation) {
                self.lost(cluster, node, true);
            }
            if serves {
                self.serving.insert(node, generation);
            }
        }
    }

    /// Describes anything that has not recovered yet.
    fn unsettled(&self, cluster: &Cluster) -> Option<String> {
        let open = self.clients.pending_requests() + self.stock.open_calls();
        if open > 0 {
            return Some(format!("{open} calls have no reply"));
        }
        let store = match agreed_state(cluster, &self.group) {
            Ok(store) => store,
            Err(difference) => return Some(difference),
        };
        if store.leases().len() > 0 {
            return Some(format!("{} leases have not expired", store.leases().len()));
        }
        let revision = store.revision().0;
        let behind = self.watchers.behind(revision);
        behind
            .map(|index| format!("watcher {index} is behind revision {revision}"))
            .or_else(|| self.readers.behind(revision))
    }

    /// Checks that each append was applied exactly once and in order.
    ///
    /// A key's version is the number of times it was written, and its value is the sequence number
    /// of the last append. Appends from expired clients may be missing, but they must never be
    /// duplicated.
    fn check_appends(&self, store: &Store) -> Checked {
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

    fn check_leased(&self, store: &Store) -> Checked {
        let left = read(store, &get_prefix("leased/"));
        if left.is_empty() {
            Ok(())
        } else {
            Err(Failure::safety("leased keys go", format!("{left:?}")))
        }
    }

    /// Checks that replaying the watch events reproduces the store's content. The check is skipped
    /// if any revision is missing.
    fn check_event_log(&self, store: &Store) -> Checked {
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
        Err(Failure::safety(
            "watch, complete",
            format!("the events give {replayed:?}, the store has {found:?}"),
        ))
    }
}

impl Workload for KvWorkload {
    fn tick(&mut self, cluster: &mut Cluster) -> Checked {
        let now = cluster.now();
        self.follow_servers(cluster);
        self.clients.run(cluster)?;
        self.watchers.run(cluster)?;
        self.readers.run(cluster)?;
        self.owners.run(cluster)?;
        for (node, reply) in self.group.take_replies() {
            if !self.stock.replied(&reply)? && !self.clients.replied(now, node, &reply) {
                self.watchers.replied(&reply)?;
                self.readers.replied(&reply)?;
                self.owners.replied(now, &reply)?;
            }
        }
        self.stock.forget_lost(&self.serving);
        for (clerk_index, clerk_reply) in self.clients.take_clerk_replies() {
            if matches!(clerk_reply.answer, Answer::Done(_)) {
                cluster.count(OPERATION);
            }
            let is_theirs = self.writers.handle_reply(&clerk_reply, self.work.clients_expire)?
                || self.owners.handle_reply(now, &clerk_reply, &mut self.clients);
            if !is_theirs {
                self.work.handle_reply(now, clerk_index, clerk_reply, &mut self.clients)?;
            }
        }
        if self.pace.chance_ppm(self.load.busy_ppm) {
            self.work.begin(now, &mut self.clients);
            self.writers.begin(now, &mut self.clients);
            self.owners.begin(now, &mut self.clients);
            self.stock.begin(cluster)?;
        }
        self.clients.flush(cluster);
        Ok(())
    }

    fn perform(&mut self, cluster: &mut Cluster, action: &Action) -> Checked {
        if let Action::Crash { node, noticed } = *action {
            self.lost(cluster, node, noticed);
        }
        Ok(())
    }

    fn stop_faults(&mut self, _: &mut Cluster) {
        self.load.busy_ppm = 0;
        self.clients.loss_ppm = 0;
        self.clients.doubled_ppm = 0;
        self.watchers.leaves_ppm = 0;
        self.readers.leaves_ppm = 0;
        self.owners.renews_ppm = 0;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        Ok(self.unsettled(cluster).map(|what| Failure::liveness("the service recovers", what)))
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        let store = newest_state(cluster, &self.group).expect("the group has recovered");
        self.check_appends(store)?;
        self.check_leased(store)?;
        self.check_event_log(store)?;
        self.readers.check(&self.watchers.event_log)?;
        self.writers.check(store)?;
        self.stock.check(store)?;
        check_history::both(
            check_history::linearizable(&Kv::default(), &self.work.history, self.checker_steps),
            || self.work.accounts.judge(self.checker_steps),
        )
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
