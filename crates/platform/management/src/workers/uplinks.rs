//! A worker's links to the voters. The worker stores the roster, so it finds the voters after a
//! restart even if none of those in its configuration is left.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{LOWEST_LEVEL, NodeId, Random, WireFormat};
use quorate_roster::{Placement, Registration, Roster, RosterVersion};
use quorate_runtime::disk::DataDir;
use quorate_runtime::members::{Connection, Connector, KnownMembers, Links, Rejection};
use quorate_runtime::threads::tasks::spawn_essential;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Control;

/// The first and the longest pause between two attempts to connect, in milliseconds.
const REDIAL_MS: u64 = 40;
const REDIAL_MS_MAX: u64 = 1_000;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a worker connected to the voters.
pub(crate) struct Uplinks {
    pub(crate) registration: watch::Receiver<Registration>,
    pub(crate) connector: Connector,
    pub(crate) known: KnownMembers,
    pub(crate) links: Links,
    pub(crate) data_dir: Rc<DataDir>,
    /// Why each voter refuses this worker.
    pub(crate) refusals: Rc<RefCell<BTreeMap<NodeId, String>>>,
}

impl Uplinks {
    /// Dials each voter of the newest known roster.
    pub(crate) async fn run(self) {
        let uplinks = Rc::new(self);
        let mut dialled = BTreeMap::<_, JoinHandle<()>>::new();
        let mut changes = uplinks.known.watch();
        loop {
            let roster = uplinks.known.roster();
            uplinks.known.allow(roster.members.keys().copied());
            let own = uplinks.connector.identity().node;
            let voters = roster.members.into_iter().filter(|(id, it)| it.votes && *id != own);
            let voters: Vec<_> = voters.map(|(id, member)| (id, member.address)).collect();
            for ((id, _), task) in dialled.extract_if(.., |voter, _| !voters.contains(voter)) {
                task.abort();
                uplinks.refusals.borrow_mut().remove(&id);
            }
            for voter in voters {
                let (id, address) = voter.clone();
                let dial = uplinks.clone().keep_dialling(id, address);
                dialled.entry(voter).or_insert_with(|| spawn_essential("link to a voter", dial));
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn keep_dialling(self: Rc<Self>, voter: NodeId, address: String) {
        let mut own = self.registration.clone();
        let mut random = Random::new(own.borrow().incarnation.0 ^ voter.0);
        let mut pause_ms = REDIAL_MS;
        loop {
            if let Some(connection) = self.connect(voter, &address).await {
                let registration = Box::new(own.borrow_and_update().clone());
                let version = self.known.placement().table.version;
                connection.send(&Control::Register { registration, version });
                let receive = |body| self.receive(&connection, &body);
                let mut link = std::pin::pin!(self.links.run(&connection, &receive));
                tokio::select! {
                    () = &mut link => {}
                    // Only a link's first message registers a worker.
                    Ok(()) = own.changed() => {
                        connection.close();
                        link.await;
                    }
                }
                if !self.refusals.borrow().contains_key(&voter) {
                    tracing::info!(%voter, "lost the connection to a voter");
                    pause_ms = REDIAL_MS;
                }
            }
            tokio::time::sleep(Duration::from_millis(random.between(pause_ms / 2, pause_ms))).await;
            pause_ms = (pause_ms * 3 / 2).min(REDIAL_MS_MAX);
        }
    }

    async fn connect(&self, voter: NodeId, address: &str) -> Option<Rc<Connection>> {
        let channel = match self.connector.connect(voter, address).await {
            Ok(channel) => channel,
            Err(error) => {
                if error.kind() == std::io::ErrorKind::InvalidData {
                    self.record_refusal(voter, error.to_string());
                }
                return None;
            }
        };
        let mut answer = [0];
        let read = tokio::time::timeout(ANSWER_TIMEOUT, channel.read_exact(&mut answer)).await;
        let reason = match (read.ok()?, Rejection::decode(answer[0])) {
            (Ok(()), None) => return Some(Connection::new(voter, channel)),
            (Ok(()), Some(rejection)) => rejection.to_string(),
            (Err(_), _) => "it closes the connection. Check that it runs the same release, and that both nodes have \
                            the same `member_secret_file` and `member_tls`"
                .to_owned(),
        };
        self.record_refusal(voter, reason);
        None
    }

    fn record_refusal(&self, voter: NodeId, reason: String) {
        if self.refusals.borrow_mut().insert(voter, reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!(%voter, %reason, "a voter does not admit this worker");
        }
    }

    fn receive(&self, connection: &Rc<Connection>, body: &Bytes) {
        match Control::from_bytes(body) {
            Ok(Control::Update { roster, table: update }) => {
                let Placement { roster: known, table } = self.known.placement();
                let updated = table.updated(*update);
                let row = updated.as_ref().unwrap_or(&table).nodes.get(&connection.peer);
                if row.is_some_and(|row| row.registration.level() < LOWEST_LEVEL) {
                    let reason = "it runs a release before 0.2.0; migrate the cluster first";
                    self.record_refusal(connection.peer, reason.to_owned());
                    return connection.close();
                }
                self.take_roster(known, roster);
                if let Some(table) = updated {
                    self.known.place(Arc::new(table));
                }
                self.refusals.borrow_mut().remove(&connection.peer);
                self.links.admit(connection);
            }
            Ok(Control::Records(update)) => {
                if let Some(records) = self.known.records().updated(update) {
                    self.known.offer_records(Arc::new(records));
                }
                self.known.use_records();
            }
            Ok(Control::Refused(reason)) => self.record_refusal(connection.peer, reason),
            Ok(_) | Err(_) => connection.close(),
        }
    }

    fn take_roster(&self, known: Roster, mut new: Roster) {
        // Until the first change, each node has the roster of its own configuration. A voter may
        // list itself under an address that only it can use.
        if new.version == RosterVersion(0) {
            new.members.extend(known.members.clone());
        }
        if new.version < known.version || new == known {
            return;
        }
        self.known.list(&new);
        if new.version > RosterVersion(0)
            && let Err(error) = self.data_dir.remember_roster(&new)
        {
            tracing::warn!(%error, "cannot write members.json; a restart uses an older list of voters");
        }
    }
}
