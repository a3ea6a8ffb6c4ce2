//! One simulated host: its files, and the volatile state of its process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_contracts::{NodeId, Time};
use quorate_controller::RunId;
use quorate_controller::joining::Applicant;
use quorate_manager::roles::StoredSkips;
use quorate_manager::{ConnectionId, Manager};
use quorate_roster::{Records, Registration, Roster};

use super::authority::Certificate;

/// The volatile state of a process, which is lost in a crash.
pub(super) struct Process {
    pub(super) manager: Manager,
    pub(super) run: RunId,
    pub(super) started_at: Time,
    pub(super) build: u32,
    pub(super) registration: Arc<Registration>,
    /// The memory that its service wants, and whether it leads that service.
    pub(super) demand: (u64, bool),
    pub(super) demand_changes: u64,
    /// The true time of its next timer.
    pub(super) wake_at: Option<Time>,
    /// The manager's name for each of its connections.
    pub(super) connections: BTreeMap<quorate_sim::ConnectionId, ConnectionId>,
    /// The start time of each request in progress.
    pub(super) requests: BTreeMap<u64, Time>,
    /// When it last asked the other nodes for their reports.
    pub(super) surveyed_at: Option<Time>,
    /// When its lease on the user records expires, by its own clock.
    pub(super) lease_until: Time,
    /// The version of the records that was acknowledged before the process started. It is cleared once the
    /// process begins to authenticate clients.
    pub(super) awaited_records: Option<u64>,
}

pub(super) struct Host {
    pub(super) process: Option<Process>,
    /// Whether it has agreed to a restart, and is not back yet.
    pub(super) is_restarting: bool,
    /// Whether the host is lost permanently, with all its files.
    pub(super) is_lost: bool,
    pub(super) records: Arc<Records>,
    pub(super) skips: StoredSkips,
    pub(super) level: u32,
    /// The level of the build that it starts next.
    pub(super) installed: u32,
    pub(super) has_hold_file: bool,
    pub(super) has_broken_file: bool,
    /// The members in its configuration.
    pub(super) configured: Roster,
    /// Its key, and its true address.
    pub(super) applicant: Applicant,
    pub(super) is_announced: bool,
    /// The old and the new address of members that have moved.
    pub(super) moves: BTreeMap<NodeId, (String, String)>,
    pub(super) certificate: Certificate,
    /// The id of the credential in its administrator's folder.
    pub(super) credential: Option<String>,
    /// How far its own clock is ahead. This matters only while it cannot reach a majority.
    pub(super) clock_error_s: u64,
    pub(super) disk_hangs_until: Time,
    /// The hosts that it cannot dial, because of an address or a certificate.
    pub(super) blocked: BTreeSet<NodeId>,
}

/// The description that a host with this name sends when it joins.
pub(super) fn applicant(key: u64, host: String) -> Applicant {
    Applicant {
        public_key: format!("key {key}"),
        address: format!("{host}:7400"),
        hosts: vec![host],
    }
}

impl Host {
    pub(super) fn new(
        applicant: Applicant,
        certificate: Certificate,
        configured: Roster,
        build: u32,
    ) -> Self {
        Self {
            process: None,
            is_restarting: false,
            is_lost: false,
            records: Arc::default(),
            skips: StoredSkips::default(),
            level: quorate_contracts::LOWEST_LEVEL,
            installed: build,
            has_hold_file: false,
            has_broken_file: false,
            configured,
            applicant,
            is_announced: true,
            moves: BTreeMap::new(),
            certificate,
            credential: None,
            clock_error_s: 0,
            disk_hangs_until: Time::ZERO,
            blocked: BTreeSet::new(),
        }
    }

    pub(super) fn build(&self) -> u32 {
        self.process.as_ref().map_or(self.installed, |process| process.build)
    }

    /// Whether this host can reach another one at the address in its roster.
    pub(super) fn finds(&self, roster: &Roster, id: NodeId, other: &Self) -> bool {
        let Some(listed) = roster.members.get(&id).map(|it| &it.address) else { return true };
        let moved = self.moves.get(&id).filter(|(from, _)| from == listed);
        *moved.map_or(listed, |(_, to)| to) == other.applicant.address
            && other.certificate.names.contains(&other.applicant.hosts[0])
    }
}
