//! A voter's side of the workers' links. Registrations that arrive together share one log entry, and
//! changes of the table share one message to each worker.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Feature, Incarnation, LOWEST_LEVEL, LogIndex, NodeId, WireFormat};
use quorate_roster::{Placement, Registration, TableEdit};
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::members::{Connection, KnownMembers, Links};
use quorate_runtime::net::Channel;
use quorate_runtime::threads::tasks::{keep_running, spawn_essential, spawn_local};
use tokio::sync::Notify;

use super::Control;

/// The shortest interval between two registrations in the log, and between two updates.
const INTERVAL: Duration = Duration::from_millis(50);
/// Each worker adds this much to the interval between updates, which bounds their rate.
const INTERVAL_PER_WORKER: Duration = Duration::from_millis(1);
/// The maximum number of workers in one log entry.
const BATCH_MAX: usize = 256;
const REGISTRATION_BYTES_MAX: usize = 8 << 10;

/// A worker that has sent its registration.
struct Worker {
    connection: Rc<Connection>,
    registration: Registration,
    /// The version of its table.
    version: LogIndex,
    /// The version of the records that this link has carried.
    records: u64,
}

/// Admits workers to a member's links.
pub(crate) struct Admission {
    known: KnownMembers,
    links: Links,
    /// The lowest level that a worker's build must know.
    level_min: u32,
    membership: MembershipHandle,
    /// The workers whose rows the table lacks.
    waiting: RefCell<Vec<Worker>>,
    admitted: RefCell<BTreeMap<NodeId, Worker>>,
    has_waiting: Notify,
}

impl Admission {
    pub(crate) fn start(
        known: KnownMembers,
        links: Links,
        is_migrated: bool,
        membership: MembershipHandle,
    ) -> Rc<Self> {
        // Earlier releases refuse the connections of a migrated node.
        let level_min = if is_migrated { Feature::SixthRelease.level() } else { LOWEST_LEVEL };
        let (waiting, admitted, has_waiting) = Default::default();
        let admission =
            Rc::new(Self { known, links, level_min, membership, waiting, admitted, has_waiting });
        let own = admission.clone();
        keep_running("worker registration", move || own.clone().register_waiting());
        spawn_essential("worker admission", admission.clone().follow_table());
        let own = admission.clone();
        keep_running("workers' records", move || own.clone().follow_records());
        admission
    }

    /// Serves a worker's link until it ends.
    pub(crate) async fn serve(self: Rc<Self>, worker: NodeId, channel: Channel) {
        let connection = Connection::new(worker, channel);
        self.links.run(&connection, &|body| self.receive(&connection, &body)).await;
        let is_other = |worker: &Worker| !Rc::ptr_eq(&worker.connection, &connection);
        self.waiting.borrow_mut().retain(is_other);
        self.admitted.borrow_mut().retain(|_, worker| is_other(worker));
    }

    fn receive(self: &Rc<Self>, connection: &Rc<Connection>, body: &Bytes) {
        match Control::from_bytes(body) {
            _ if body.len() > REGISTRATION_BYTES_MAX => {
                refuse(connection, "its addresses and rack are longer than 8 KiB");
            }
            Ok(Control::AskRelease(directory)) => {
                spawn_local(self.clone().release(connection.clone(), directory));
            }
            Ok(Control::Register { registration, .. }) if registration.level() < self.level_min => {
                let reason = "its build is too old; stop it, install the voters' build, and run `quorate migrate`";
                refuse(connection, reason);
            }
            Ok(Control::Register { registration, version }) => {
                let connection = connection.clone();
                let registration = *registration;
                let worker = Worker { connection, registration, version, records: 0 };
                self.decide(worker, &self.known.placement());
            }
            _ => refuse(connection, "its first message is not a registration"),
        }
    }

    /// Tells a former member if it may become a worker.
    async fn release(self: Rc<Self>, connection: Rc<Connection>, directory: Incarnation) {
        let found = self.membership.has_converged().await;
        let placement = self.known.placement();
        let has_converged = found == Some((placement.roster.version, true));
        if placement.releases(connection.peer, directory, has_converged) {
            connection.send(&Control::Released(placement.roster));
        }
        connection.close();
    }

    /// Refuses a worker, lets it wait for its row, or sends it what it lacks.
    fn decide(&self, mut worker: Worker, Placement { roster, table }: &Placement) {
        let connection = worker.connection.clone();
        let node = worker.connection.peer;
        let row = table.nodes.get(&node);
        if row.is_some_and(|row| row.registration == worker.registration) {
            self.send_records(&mut worker);
            let roster = roster.clone();
            let update = Box::new(table.since(worker.version));
            connection.send(&Control::Update { roster, table: update });
            worker.version = worker.version.max(table.version);
            self.admitted.borrow_mut().insert(node, worker);
            return self.links.admit(&connection);
        }
        // A table that this member has not replayed yet is no reason for a refusal.
        match table.admits(&roster.members, node, &worker.registration) {
            Err(reason) if table.version > LogIndex(0) => refuse(&connection, reason),
            _ => {
                self.waiting.borrow_mut().push(worker);
                self.has_waiting.notify_one();
            }
        }
    }

    fn send_records(&self, worker: &mut Worker) {
        let records = self.known.records();
        if records.version() > worker.records {
            worker.connection.send(&Control::Records(records.since(worker.records)));
            worker.records = records.version();
        }
    }

    async fn follow_records(self: Rc<Self>) {
        let mut changes = self.known.watch_records();
        while changes.changed().await.is_ok() {
            self.admitted.borrow_mut().values_mut().for_each(|worker| self.send_records(worker));
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn register_waiting(self: Rc<Self>) {
        loop {
            let row = |it: &Worker| (it.connection.peer, it.registration.clone());
            let rows: BTreeMap<_, _> =
                self.waiting.borrow().iter().take(BATCH_MAX).map(row).collect();
            if rows.is_empty() {
                self.has_waiting.notified().await;
                continue;
            }
            _ = self.membership.edit_table(TableEdit::RegisterWorkers(rows)).await;
            self.decide_waiting(&self.known.placement());
            tokio::time::sleep(INTERVAL).await;
        }
    }

    fn decide_waiting(&self, placement: &Placement) {
        self.waiting.take().into_iter().for_each(|worker| self.decide(worker, placement));
    }

    async fn follow_table(self: Rc<Self>) {
        let mut changes = self.known.watch();
        while changes.changed().await.is_ok() {
            let placement = self.known.placement();
            let admitted = self.admitted.take();
            let pause = INTERVAL + INTERVAL_PER_WORKER * admitted.len() as u32;
            for (node, worker) in admitted {
                // A worker whose row was removed or replaced must not register by its old message.
                match placement.table.nodes.get(&node) {
                    Some(row) if row.registration == worker.registration => {
                        self.decide(worker, &placement);
                    }
                    _ => worker.connection.close(),
                }
            }
            self.decide_waiting(&placement);
            tokio::time::sleep(pause).await;
        }
    }
}

fn refuse(connection: &Connection, reason: &str) {
    connection.send(&Control::Refused(reason.to_owned()));
    connection.close();
}
