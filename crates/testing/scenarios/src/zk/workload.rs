//! Runs the clients over their connections, waits for their recovery, and checks the final tree.

use std::time::Duration;

use quorate_contracts::{Random, Time};
use quorate_sim::{Cluster, Handle, HostEvent, Mailbox};
use quorate_zookeeper::server::Server;
use quorate_zookeeper::tree::Tree;

use super::client::{COUNTER, Client, ClientAction, Operations};
use super::connections::{Arrived, Connections};
use super::history::{ClientId, History};
use crate::Failure;
use crate::agreement::{agreed_state, newest_state};
use crate::faults::plan::Action;
use crate::simulation::{Awaited, Checked, Workload};

/// How long the clients continue after the faults, to show that new requests are served too.
const CALM: Duration = Duration::from_secs(12);

/// The counter of the requests that were answered.
pub(super) const OPERATION: &str = "ZooKeeper operation";

/// What the clients do, and how often.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(super) operations: Operations,
    pub(super) clients: usize,
    /// The shortest and the longest time between two steps of a client.
    pub(super) pause_ms: (u64, u64),
}

impl Load {
    pub(crate) const BUSY: Self =
        Self { operations: Operations::All, clients: 6, pause_ms: (1, 40) };
}

/// ZooKeeper's clients. The cluster must have `wall_clock`.
pub(crate) struct ZkWorkload {
    group: Handle<Server>,
    load: Load,
    connections: Connections,
    clients: Vec<Client>,
    /// The clients whose next step is due.
    timers: Mailbox<ClientId>,
    hosts: Mailbox<HostEvent>,
    pace: Random,
    pub(super) history: History,
    /// When the clients stop sending new requests.
    quiet_at: Time,
    answers_during_faults: u64,
    checker_steps: u64,
}

impl ZkWorkload {
    pub(crate) fn new(
        group: Handle<Server>,
        cluster: &mut Cluster,
        load: Load,
        seed: u64,
        checker_steps: u64,
    ) -> Self {
        let random = Random::new(seed);
        let mut connections = Connections::new(group.clone(), random.derive("cables"));
        let timers = Mailbox::default();
        let mut clients = Vec::new();
        for id in (0..load.clients).map(ClientId) {
            let random = random.derive(&format!("client {}", id.0));
            clients.push(Client::new(id, load.operations, random));
            connections.want(cluster, id);
            cluster.post_to_client(cluster.now(), &timers, id);
        }
        Self {
            group,
            load,
            connections,
            clients,
            timers,
            hosts: cluster.watch_hosts(),
            pace: random.derive("pace"),
            history: History::default(),
            quiet_at: Time::ZERO,
            answers_during_faults: 0,
            checker_steps,
        }
    }

    fn act(&mut self, cluster: &mut Cluster, id: ClientId) {
        let (shortest, longest) = self.load.pause_ms;
        let pause = Duration::from_millis(self.pace.between(shortest, longest));
        cluster.post_to_client(cluster.now() + pause, &self.timers, id);
        self.clients[id.0].act(cluster.now(), &mut self.history);
        self.perform_actions(cluster, id);
    }

    fn arrived(&mut self, cluster: &mut Cluster, id: ClientId, arrived: Arrived) -> Checked {
        let now = cluster.now();
        let client = &mut self.clients[id.0];
        match arrived {
            Arrived::Wanted => self.connections.connect(cluster, id),
            Arrived::Made(server) => client.connected(now, server),
            Arrived::Gone => client.lost(&mut self.history),
            Arrived::Packet(packet) => {
                let answers = self.history.answers;
                client.received(now, &packet, &mut self.history)?;
                if self.history.answers > answers {
                    cluster.count(OPERATION);
                }
            }
        }
        self.perform_actions(cluster, id);
        Ok(())
    }

    fn perform_actions(&mut self, cluster: &mut Cluster, id: ClientId) {
        for action in std::mem::take(&mut self.clients[id.0].actions) {
            match action {
                ClientAction::Connect => self.connections.want(cluster, id),
                ClientAction::Send(packet) => self.connections.send(cluster, id, packet),
                ClientAction::HangUp => self.connections.hang_up(cluster, id),
            }
        }
    }

    fn why_not_idle(&self, cluster: &Cluster) -> Option<String> {
        if let Some(client) = self.clients.iter().find(|it| !it.quiet || !it.is_at_rest()) {
            return Some(format!("{:?} is not idle", client.id));
        }
        if self.history.answers == self.answers_during_faults {
            return Some("nothing was answered".to_string());
        }
        agreed_state(cluster, &self.group).err()
    }

    /// ZK-11: checks that every ephemeral znode on every server belongs to an existing session.
    fn ephemerals_have_owners(&self, cluster: &Cluster) -> Checked {
        for replica in cluster.replicas(&self.group) {
            let tree = replica.machine();
            let owned: usize =
                tree.sessions().map(|(id, _)| tree.ephemerals_of(id, "/").len()).sum();
            if owned as u64 != tree.ephemerals() {
                let node = replica.raft().node();
                let all = tree.ephemerals();
                let what =
                    format!("{node} has {all} ephemeral znodes, of which sessions own {owned}");
                return Err(Failure::safety("ZK-11: ephemeral znodes have owners", what));
            }
        }
        Ok(())
    }

    /// ZK-11: checks that live sessions still have all their acknowledged ephemeral znodes, and
    /// that sessions that have ended left none behind.
    fn sessions_and_ephemerals(&self, tree: &Tree) -> Checked {
        let broken = |what: String| {
            Err(Failure::safety("ZK-11: ephemeral znodes live as long as their session", what))
        };
        for client in &self.clients {
            if let Some(lost) = client.ephemerals.iter().find(|path| tree.znode(path).is_none()) {
                return broken(format!("{:?} lives, and {lost} is gone", client.id));
            }
            if let Some(left) = client.gone.iter().find(|path| tree.znode(path).is_some()) {
                return broken(format!(
                    "a session of {:?} is over, and {left} is there",
                    client.id
                ));
            }
        }
        Ok(())
    }

    /// ZK-12: checks that, once the servers have caught up, clients have been notified of every
    /// triggered watch.
    fn check_watches_fired(&self) -> Checked {
        for client in self.clients.iter().filter(|client| client.session().is_some()) {
            for (path, watch) in client.watches() {
                if let Some(change) = self.history.written_between(path, watch.set_at, i64::MAX) {
                    let what = format!(
                        "{:?} watches {path} since {:#x} and was never notified of {change:#x}",
                        client.id, watch.set_at
                    );
                    return Err(Failure::safety("ZK-12: no watch is lost", what));
                }
            }
        }
        Ok(())
    }

    /// ZK-3: conditional writes are neither lost nor duplicated.
    fn counter_adds_up(&self, tree: &Tree) -> Checked {
        let Some(counter) = tree.znode(COUNTER) else { return Ok(()) };
        let version = counter.stat().version;
        let sure = self.history.incremented;
        let at_most = sure + self.history.perhaps_incremented;
        if (sure..=at_most).contains(&version) {
            return Ok(());
        }
        let what =
            format!("{sure} to {at_most} increments were acknowledged; the version is {version}");
        Err(Failure::safety("ZK-3: conditional writes lose nothing", what))
    }
}

impl Workload for ZkWorkload {
    fn poll(&mut self, cluster: &mut Cluster) -> Checked {
        self.history.seen.clock(cluster.now());
        for (_, reply) in self.group.take_replies() {
            self.connections.reply(cluster, reply);
        }
        while self.hosts.pop().is_some() {
            self.connections.close_dead_connections(cluster);
        }
        while let Some((id, arrived)) = self.connections.arrive(cluster)? {
            self.arrived(cluster, id, arrived)?;
        }
        while let Some((_, id)) = self.timers.pop() {
            self.act(cluster, id);
        }
        Ok(())
    }

    fn perform(&mut self, cluster: &mut Cluster, _: &Action) -> Checked {
        self.ephemerals_have_owners(cluster)
    }

    fn stop_faults(&mut self, cluster: &mut Cluster) {
        self.quiet_at = cluster.now() + CALM;
        self.answers_during_faults = self.history.answers;
    }

    fn recover(&mut self, cluster: &mut Cluster) -> Awaited {
        self.clients.iter_mut().for_each(|client| client.quiet = cluster.now() >= self.quiet_at);
        let why_not = self.why_not_idle(cluster);
        Ok(why_not.map(|what| Failure::liveness("all clients are served again", what)))
    }

    fn check(&mut self, cluster: &mut Cluster) -> Checked {
        let tree = newest_state(cluster, &self.group).expect("the group has recovered");
        self.ephemerals_have_owners(cluster)?;
        self.sessions_and_ephemerals(tree)?;
        self.check_watches_fired()?;
        self.counter_adds_up(tree)?;
        self.history.check_kept(tree)?;
        self.history.check_complete_history(self.checker_steps)
    }

    fn history(&self) -> Option<String> {
        Some(self.history.seen.lines())
    }

    fn setting(&self, profile: String) -> String {
        format!("{profile}; {} ZooKeeper clients", self.clients.len())
    }
}
