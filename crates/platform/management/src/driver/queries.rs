//! Answers the manager's questions about this node.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{LogIndex, NodeId};
use quorate_controller::joining::{Applicant, TokenKey};
use quorate_controller::rotation::Issuers;
use quorate_controller::{ReplicaReport, View};
use quorate_manager::effects::Query;
use quorate_manager::inputs::{GroupState, Lookups, Status};
use quorate_roster::{MalformedRecord, Member, Placement, RecordEdit, Records, host_of};
use quorate_runtime::catalog::{Backup, Catalog, Descriptor};
use quorate_runtime::cluster::views;
use quorate_runtime::config::ReplaceDeadVoters;
use quorate_runtime::members::Moves;
use quorate_runtime::service::Intent;
use quorate_runtime::status::{GroupStatus, ServiceStatuses};
use serde::Deserialize;

use super::effects::blocking;
use super::{ManagerDriver, Parts};
use crate::addresses::check_hosts;
use crate::authority::{self, Authority, trusted};
use crate::enrolment::{admin_addresses, host_folder, key_of};
use crate::settings::{self, Facts, Settings};
use crate::{health, malformed};

const DELAY_KEY: &str = "replace_dead_voters";

impl ManagerDriver {
    pub(super) fn answer(self: &Rc<Self>, query: Query) {
        match query {
            Query::Status(done) => self.finish(done, async |node| node.status().await),
            Query::GroupProgress(done) => {
                self.finish(done, async |node| node.membership.group_progress().await)
            }
            Query::Moved(done) => self.finish(done, async |node| {
                node.membership.now().await.map(|progress| progress.moved).unwrap_or_default()
            }),
            Query::Holdings(of, done) => self.finish(done, async move |node| {
                let held = node.services.holdings(of).await;
                held.iter().map(|it| (it.what.to_owned(), it.count)).collect()
            }),
            Query::Losses(departure, done) => {
                self.finish(done, async move |node| node.services.losses_by(&departure).await)
            }
            Query::LackOfRoom(of, done) => self
                .finish(done, async move |node| node.services.objection(Intent::Drain(of)).await),
            Query::FreeDisk(done) => self.finish(done, async |node| {
                let disk = rustix::fs::statvfs(node.data_dir.path()).ok()?;
                Some(disk.f_bavail.saturating_mul(disk.f_frsize))
            }),
            Query::MemoryDemands(records, done) => {
                self.finish(done, async move |node| node.lending.demands(&records))
            }
            Query::MayRestart(level, done) => {
                let check = self.node.check_restart.clone();
                self.finish(done, async move |_| blocking(move || check(level)).await)
            }
            Query::Certificates(trust, done) => {
                let folder = self.node.enrolment().0.clone();
                self.finish(done, async |_| blocking(move || folder.describe(trust.as_ref())).await)
            }
            Query::HostCredential(done) => self.finish(done, async |node| {
                let directory = node.enrolment().0.node_directory();
                let admins = Vec::from_iter(node.admin_addresses().into_iter().map(|(_, it)| it));
                let ca = trusted(&node.client.members.records()).unwrap_or_default();
                blocking(move || host_folder::refresh(&directory, &admins, &ca)).await
            }),
        };
    }
}

impl Parts {
    async fn status(&self) -> Option<Status> {
        let status = self.client.status().await?;
        // Ignore the under-replicated data of parked services. They repair nothing, so a restart would wait
        // for them forever.
        let services = self.client.catalog.services().zip(status.services.all());
        let mut running = services.filter(|(service, _)| !is_parked(service, &status.groups));
        let member = status.certificates.iter().find(|it| it.table == "member_tls");
        Some(Status {
            groups: status.groups.iter().map(group_state).collect(),
            impairment: health::impairment(&status),
            shortfall: running.find_map(|(_, service)| service.shortfall()),
            issuer: member.map(|it| it.issuer.clone()).unwrap_or_default(),
            voter_memory_bytes: status.resident_bytes,
            // A voter needs room for a second snapshot while it writes one.
            voter_disk_bytes: status.segment_bytes
                + 2 * status.snapshot_bytes
                + self.disk_reserve_bytes,
        })
    }
}

/// Whether a service's own group is parked, or the group that keeps the view of its chain.
fn is_parked(service: &Descriptor, groups: &[GroupStatus]) -> bool {
    let has_chain = matches!(service.backup, Backup::Chain(..));
    let mut parked = groups.iter().filter(|group| group.parked_at().is_some());
    parked.any(|group| group.service == service.name || has_chain && group.id == views::GROUP)
}

fn group_state(group: &GroupStatus) -> GroupState {
    let stuck_at = group.outage.and_then(|it| it.outage().entry());
    let voters = group.followers.iter().filter(|it| group.voters.contains(&it.id));
    GroupState {
        id: group.id,
        name: group.name.clone(),
        service: group.service.clone(),
        leader: group.leader,
        commit: LogIndex(group.commit),
        durable: LogIndex(group.durable),
        followers: voters.map(|it| (it.id, LogIndex(it.matched))).collect(),
        is_rebuilding: group.outage.is_some() && stuck_at.is_none(),
        replica: ReplicaReport {
            applied: LogIndex(group.applied),
            stuck_at,
            // The status of a stalled thread may be older than the newest skips.
            has_promised: group.stalled_ms.is_none()
                && group.outage.is_some_and(|it| it.has_promised),
        },
    }
}

/// Implements the manager's lookups on a real node, as opposed to a simulated one.
pub(crate) struct NodeLookups {
    node: NodeId,
    catalog: Catalog,
    moves: Moves,
    /// The delay from the node's configuration file, which applies unless the cluster has its own setting.
    delay_in_file: Option<Duration>,
}

impl NodeLookups {
    pub(crate) fn new(node: NodeId, catalog: Catalog, moves: Moves, settings: &Settings) -> Self {
        let status = (settings.update)(&Facts::default()).status;
        let delay = |value| ReplaceDeadVoters::deserialize(value).ok()?.delay();
        Self {
            node,
            catalog,
            moves,
            delay_in_file: status.from_file.get(DELAY_KEY).and_then(delay),
        }
    }
}

impl Lookups for NodeLookups {
    fn check_edits(&self, records: &Records, edits: &[RecordEdit]) -> Result<(), MalformedRecord> {
        malformed::check_edits(records, edits)
    }

    /// How long a voter must be dead before it is replaced. A malformed setting allows no replacement,
    /// because it might be one that forbids them.
    fn replacement_delay(&self, view: View<'_>) -> Option<Duration> {
        let setting = match view.placement.table.settings.get(DELAY_KEY) {
            Some(text) => Some(serde_json::from_str(text).ok()?),
            None => settings::read(view.records).ok()?.remove(DELAY_KEY),
        };
        setting.map_or(self.delay_in_file, |it| ReplaceDeadVoters::deserialize(it).ok()?.delay())
    }

    fn issuers(&self, records: &Records) -> Result<Option<Issuers>, MalformedRecord> {
        Authority::check_stored(records)?;
        Ok(Authority::read(records).map(|authority| authority.issuers()))
    }

    fn check_names(&self, view: View<'_>, applicant: &Applicant) -> Result<(), String> {
        check_hosts(&applicant.address, &applicant.hosts)?;
        let is_loopback = |address: &String| {
            let host = host_of(address);
            host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        };
        if is_loopback(&applicant.address) && !view.placement.addresses().values().any(is_loopback)
        {
            return Err("the other nodes cannot dial a loopback address; see --advertise".into());
        }
        let Some(authority) = Authority::read(view.records) else { return Ok(()) };
        authority.check_names(&applicant.hosts).map_err(|error| error.to_string())
    }

    fn is_signed(&self, public_key: &str, text: &str, signature: &str) -> bool {
        authority::is_signed(public_key, text, signature)
    }

    fn token_key(&self, secret: &str) -> TokenKey {
        key_of(secret)
    }

    fn names_in(&self, certificate: &str) -> Vec<String> {
        authority::names_of(certificate)
    }

    fn moved(&self, member: &Member, address: &str) -> Member {
        self.catalog.moved(member, address)
    }

    fn admin_addresses(&self, placement: &Placement) -> Vec<String> {
        admin_addresses(placement, self.node, &self.moves).into_iter().map(|(_, it)| it).collect()
    }
}
