//! A worker's links to the voters. The worker stores the roster, so it finds the voters after a
//! restart even if none of those in its configuration is left.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use quorate_contracts::{LOWEST_LEVEL, NodeId, Random, WireFormat};
use quorate_roster::{Placement, Roster, RosterVersion, TableUpdate};

use super::Control;
use super::connection::Connection;
use crate::Node;
use crate::effects::{DialError, File, Update};
use crate::waiting::{LocalFuture, first};

/// The first and the longest pause between two attempts to connect, in milliseconds.
const REDIAL_MS: u64 = 40;
const REDIAL_MS_MAX: u64 = 1_000;

impl Node {
    /// Dials each voter of the newest known roster.
    pub(crate) async fn keep_linked(&self) {
        let mut dialled = BTreeMap::<(NodeId, String), LocalFuture<'_>>::new();
        loop {
            let members = self.placement().roster.members.into_iter();
            let voters = members.filter(|(id, it)| it.votes && *id != self.id);
            let voters = Vec::from_iter(voters.map(|(id, member)| (id, member.address)));
            for ((id, _), _) in dialled.extract_if(.., |voter, _| !voters.contains(voter)) {
                self.record_refusal(id, None);
            }
            for voter in voters {
                dialled.entry(voter).or_insert_with_key(|(id, address)| {
                    Box::pin(self.keep_dialling(*id, address.clone()))
                });
            }
            let serve_all = poll_fn(|context| {
                dialled.values_mut().for_each(|link| _ = link.as_mut().poll(context));
                Poll::Pending
            });
            first(self.placement_change(), serve_all).await;
        }
    }

    /// Stores each newer roster.
    pub(crate) async fn keep_roster_stored(&self) {
        let mut stored = self.placement().roster;
        loop {
            self.until(|| self.observed().placement.roster != stored).await;
            stored = self.placement().roster;
            if stored.version > RosterVersion(0)
                && let Err(error) = self.write(File::Roster(stored.clone())).await
            {
                tracing::warn!(%error, "cannot write members.json; a restart uses an older list of voters");
            }
        }
    }

    async fn keep_dialling(&self, voter: NodeId, address: String) {
        let mut random = Random::new(self.observed().registration.incarnation.0 ^ voter.0);
        let mut pause_ms = REDIAL_MS;
        loop {
            match Connection::dial(self, voter, &address).await {
                Ok(connection) => {
                    // Reconnect if the registration changes, because only a link's first message carries it.
                    first(self.registration_change(), self.follow_voter(&connection)).await;
                    if !self.refusals.borrow().contains_key(&voter) {
                        tracing::info!(%voter, "lost the connection to a voter");
                        pause_ms = REDIAL_MS;
                    }
                }
                Err(DialError::Refused(reason)) => self.record_refusal(voter, Some(reason)),
                Err(DialError::Unreachable) => {}
            }
            self.sleep(Duration::from_millis(random.between(pause_ms / 2, pause_ms))).await;
            pause_ms = (pause_ms * 3 / 2).min(REDIAL_MS_MAX);
        }
    }

    /// Registers with a voter, and takes its updates until the link must end.
    async fn follow_voter(&self, connection: &Connection<'_>) {
        let registration = Box::new((*self.observed().registration).clone());
        let version = self.placement().table.version;
        connection.send(&Control::Register { registration, version });
        let voter = connection.peer;
        while let Some(body) = connection.next().await {
            match Control::from_bytes(&body) {
                Ok(Control::Update { roster, table }) => {
                    if let Err(reason) = self.take_update(voter, roster, *table) {
                        return self.record_refusal(voter, Some(reason.to_owned()));
                    }
                    self.record_refusal(voter, None);
                    connection.admit();
                }
                Ok(Control::Records(update)) => {
                    if let Some(records) = self.records().updated(update) {
                        self.publish(Update::Records(Arc::new(records)));
                    }
                    self.publish(Update::RecordsAreUsable);
                }
                Ok(Control::Redirect(roster))
                    if roster.version > self.placement().roster.version =>
                {
                    return self.publish(Update::Roster(roster));
                }
                Ok(Control::Refused(reason)) => return self.record_refusal(voter, Some(reason)),
                Ok(_) | Err(_) => return,
            }
        }
    }

    fn take_update(
        &self,
        voter: NodeId,
        mut roster: Roster,
        update: TableUpdate,
    ) -> Result<(), &'static str> {
        let Placement { roster: known, table } = self.placement();
        let updated = table.updated(update);
        let row = updated.as_ref().unwrap_or(&table).nodes.get(&voter);
        if row.is_some_and(|row| row.registration.level() < LOWEST_LEVEL) {
            return Err("it runs a release before 0.2.0; migrate the cluster first");
        }
        // Until the first change, each node has the roster of its own configuration. A voter may
        // list itself under an address that only it can use.
        if roster.version == RosterVersion(0) {
            roster.members.extend(known.members.clone());
        }
        if roster.version >= known.version && roster != known {
            self.publish(Update::Roster(roster));
        }
        if let Some(table) = updated {
            self.publish(Update::Table(Arc::new(table)));
        }
        Ok(())
    }

    /// Records why a voter refuses this worker, or clears that with `None`.
    fn record_refusal(&self, voter: NodeId, reason: Option<String>) {
        let mut refusals = self.refusals.borrow_mut();
        if refusals.get(&voter) == reason.as_ref() {
            return;
        }
        match reason {
            Some(reason) => {
                tracing::warn!(%voter, %reason, "a voter does not admit this worker");
                refusals.insert(voter, reason)
            }
            None => refusals.remove(&voter),
        };
        self.publish(Update::Refusals(refusals.clone()));
    }
}
