//! A voter's side of the workers' links. Registrations that arrive together share one log entry, and
//! changes of the table share one message to each worker.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{Incarnation, LogIndex, NodeId, WireFormat};
use quorate_roster::{Placement, Registration, Table, TableEdit};

use super::connection::Connection;
use super::{ConnectionId, Control};
use crate::Node;
use crate::waiting::first;

/// The shortest interval between two registrations in the log, and between two updates.
const INTERVAL: Duration = Duration::from_millis(50);
/// Each worker adds this much to the interval between updates, which bounds their rate.
const INTERVAL_PER_WORKER: Duration = Duration::from_millis(1);
/// The maximum number of workers in one log entry.
const BATCH_MAX: usize = 256;
const REGISTRATION_BYTES_MAX: usize = 8 << 10;

/// The workers that wait for their rows to be committed to the placement table.
pub(crate) type Admissions = RefCell<BTreeMap<ConnectionId, (NodeId, Registration)>>;

/// A guard that removes a worker from the [`Admissions`] when it is dropped.
struct Waiting<'a>(&'a Admissions, ConnectionId);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.borrow_mut().remove(&self.1);
    }
}

impl Node {
    /// Serves a link that a worker or a former member has opened, until it ends.
    pub async fn serve_link(&self, id: ConnectionId, peer: NodeId) {
        let connection = Connection::new(self, id, peer);
        let Some(body) = connection.next().await else { return };
        if self.config.is_worker {
            return connection.send(&Control::Redirect(self.placement().roster));
        }
        let served = match Control::from_bytes(&body) {
            _ if body.len() > REGISTRATION_BYTES_MAX => {
                Err("its addresses and rack are longer than 8 KiB")
            }
            Ok(Control::AskRelease(directory)) => {
                return self.release(&connection, directory).await;
            }
            Ok(Control::Register { registration, .. })
                if registration.level() < self.config.worker_level_min =>
            {
                Err(
                    "its build is too old; stop it, install the voters' build, and run `quorate migrate`",
                )
            }
            Ok(Control::Register { registration, version }) => {
                let ended = async { drop(connection.next().await) };
                let served = self.serve_worker(&connection, &registration, version);
                self.unless(ended, served).await.unwrap_or(Ok(()))
            }
            _ => Err("its first message is not a registration"),
        };
        if let Err(reason) = served {
            connection.send(&Control::Refused(reason.to_owned()));
        }
    }

    /// Tells a former member if it may become a worker.
    async fn release(&self, connection: &Connection<'_>, directory: Incarnation) {
        let progress = self.group_progress().await;
        let placement = self.placement();
        let has_converged =
            progress.is_some_and(|it| it.has_converged && it.version == placement.roster.version);
        if placement.releases(connection.peer, directory, has_converged) {
            connection.send(&Control::Released(placement.roster));
        }
    }

    /// Waits until the worker's row is in the table, and then streams the changes of the table and the
    /// records to it. The error is the reason for a refusal.
    async fn serve_worker(
        &self,
        connection: &Connection<'_>,
        registration: &Registration,
        mut version: LogIndex,
    ) -> Result<(), &'static str> {
        let worker = connection.peer;
        let is_listed = |table: &Table| {
            table.nodes.get(&worker).is_some_and(|row| row.registration == *registration)
        };
        loop {
            let Placement { roster, table } = self.placement();
            if is_listed(&table) {
                break;
            }
            // Do not refuse a worker while this member has not replayed the table yet.
            if table.version > LogIndex(0) {
                table.admits(&roster.members, worker, registration)?;
            }
            self.admissions.borrow_mut().insert(connection.id, (worker, registration.clone()));
            let _waiting = Waiting(&self.admissions, connection.id);
            self.placement_change().await;
        }
        let follow_table = async {
            loop {
                let changed = self.placement_change();
                let Placement { roster, table } = self.placement();
                // If the worker's row was removed or replaced, end the link, so that its stale registration
                // is not used again.
                if !is_listed(&table) {
                    return;
                }
                connection.send(&Control::Update { roster, table: Box::new(table.since(version)) });
                version = version.max(table.version);
                connection.admit();
                let workers = self.observed().linked.len() as u32;
                self.sleep(INTERVAL + INTERVAL_PER_WORKER * workers).await;
                changed.await;
            }
        };
        // The records go first, so that the worker's services begin with them.
        first(self.send_records(connection), follow_table).await;
        Ok(())
    }

    async fn send_records(&self, connection: &Connection<'_>) {
        let mut sent = 0;
        loop {
            self.until(|| self.records().version() > sent).await;
            let records = self.records();
            connection.send(&Control::Records(records.since(sent)));
            sent = records.version();
            self.sleep(INTERVAL).await;
        }
    }

    pub(crate) async fn register_waiting_workers(&self) {
        loop {
            self.until(|| !self.admissions.borrow().is_empty()).await;
            let rows = self.admissions.borrow().values().take(BATCH_MAX).cloned().collect();
            _ = self.edit_table(TableEdit::RegisterWorkers(rows)).await;
            self.sleep(INTERVAL).await;
        }
    }
}
