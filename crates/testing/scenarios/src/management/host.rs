//! One simulated host: its files, and what its process holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_contracts::{GroupId, Incarnation, NodeId, Time, WireFormat, wire_format};
use quorate_controller::joining::Applicant;
use quorate_controller::rotation::Issuers;
use quorate_controller::{Controller, RunId, Silences};
use quorate_roster::{Placement, RecordEdit, Records, Registration, Section};

pub(super) const DAY_S: u64 = 86_400;
const CERTIFICATE_S: u64 = 90 * DAY_S;

/// The authority's record. A CA is the generation that has created it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Trust {
    pub(super) generation: u64,
    pub(super) signer: u64,
    pub(super) former: Option<u64>,
}

wire_format!(struct Trust { generation, signer, former });

impl Trust {
    pub(super) const FIRST: Self = Self { generation: 1, signer: 1, former: None };

    pub(super) fn read(records: &Records) -> Option<Self> {
        Self::from_bytes(&records.get(Section::TRUST, "authority")?.value).ok()
    }

    pub(super) fn store(self, records: &Records) -> RecordEdit {
        records.put(Section::TRUST, "authority", self.to_bytes())
    }

    pub(super) fn issuer(self) -> String {
        format!("CA {}", self.signer)
    }

    pub(super) fn issuers(self) -> Issuers {
        Issuers { members: self.issuer(), clients: self.issuer() }
    }

    pub(super) fn issue(self, address: &str, unix_s: u64) -> Certificate {
        Certificate { trust: self, address: address.to_owned(), until_s: unix_s + CERTIFICATE_S }
    }
}

/// A node's certificate, with the CAs that the node trusts. It carries a cross-certificate from the
/// former CA.
#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) trust: Trust,
    pub(super) address: String,
    pub(super) until_s: u64,
}

impl Certificate {
    fn authorities(&self) -> impl Iterator<Item = u64> {
        self.trust.former.into_iter().chain([self.trust.signer])
    }

    /// Whether the node with this certificate accepts another one.
    pub(super) fn accepts(&self, other: &Self, unix_s: u64) -> bool {
        unix_s < other.until_s
            && other.authorities().any(|ca| self.authorities().any(|it| it == ca))
    }

    pub(super) fn is_fresh(&self, trust: Trust, unix_s: u64) -> bool {
        self.trust.generation >= trust.generation && unix_s + CERTIFICATE_S / 2 < self.until_s
    }
}

/// What a process loses in a crash.
pub(super) struct Process {
    pub(super) run: RunId,
    /// The server's generation, if the node is a member.
    pub(super) generation: u64,
    pub(super) build: u32,
    pub(super) holds_level: bool,
    pub(super) silences: Silences,
    pub(super) controller: Controller,
    /// The voters to which it has handed each group.
    pub(super) successors: BTreeMap<GroupId, BTreeSet<NodeId>>,
    /// When it ends, after it has agreed to restart.
    pub(super) stops_at: Option<Time>,
    /// The earliest time for its next attempt at a chore, by the chore's name.
    pub(super) retries: BTreeMap<&'static str, Time>,
}

pub(super) struct Host {
    pub(super) process: Option<Process>,
    /// When it starts again after an ordered restart.
    pub(super) starts_at: Option<Time>,
    pub(super) is_worker: bool,
    /// Whether it is gone for good, with all its files.
    pub(super) is_lost: bool,
    /// Its copies. A member's come from its own replica.
    pub(super) placement: Placement,
    pub(super) records: Arc<Records>,
    pub(super) level: u32,
    /// The level of the build that it starts next.
    pub(super) installed: u32,
    pub(super) has_hold_file: bool,
    pub(super) has_broken_file: bool,
    /// Its key, and its true address.
    pub(super) applicant: Applicant,
    pub(super) is_announced: bool,
    /// The old and the new address of members that have moved.
    pub(super) moves: BTreeMap<NodeId, (String, String)>,
    pub(super) certificate: Certificate,
    /// The id of the credential in its administrator's folder.
    pub(super) credential: Option<String>,
    /// How far its own clock is ahead. That matters only while it hears no majority.
    pub(super) clock_error_s: u64,
    pub(super) disk_hangs_until: Time,
    /// What its services hold.
    pub(super) chunks: u64,
    /// Until when the data that it has missed lacks a replica.
    pub(super) repairs_until: Time,
    /// The hosts that it cannot dial, because of an address or a certificate.
    pub(super) blocked: BTreeSet<NodeId>,
}

pub(super) fn applicant(key: u64) -> Applicant {
    let address = format!("h{key}:7400");
    Applicant { public_key: format!("key {key}"), hosts: vec![address.clone()], address }
}

impl Host {
    pub(super) fn new(applicant: Applicant, certificate: Certificate, build: u32) -> Self {
        Self {
            process: None,
            starts_at: None,
            is_worker: true,
            is_lost: false,
            placement: Placement::default(),
            records: Arc::default(),
            level: 0,
            installed: build,
            has_hold_file: false,
            has_broken_file: false,
            applicant,
            is_announced: true,
            moves: BTreeMap::new(),
            certificate,
            credential: None,
            clock_error_s: 0,
            disk_hangs_until: Time::ZERO,
            chunks: 0,
            repairs_until: Time::ZERO,
            blocked: BTreeSet::new(),
        }
    }

    pub(super) fn start(&mut self, run: RunId, generation: u64) {
        self.starts_at = None;
        self.process = Some(Process {
            run,
            generation,
            build: self.installed,
            holds_level: self.has_hold_file,
            silences: Silences::default(),
            controller: Controller::new(self.installed),
            successors: BTreeMap::new(),
            stops_at: None,
            retries: BTreeMap::new(),
        });
    }

    pub(super) fn build(&self) -> u32 {
        self.process.as_ref().map_or(self.installed, |process| process.build)
    }

    /// Whether it has agreed to a restart, and is not back yet.
    pub(super) fn is_restarting(&self) -> bool {
        self.starts_at.is_some() || self.process.as_ref().is_some_and(|it| it.stops_at.is_some())
    }

    pub(super) fn registration(&self, node: NodeId) -> Registration {
        let listed = self.placement.roster.members.get(&node).filter(|_| !self.is_worker);
        Registration {
            incarnation: Incarnation(node.0),
            address: listed.map_or(&self.applicant.address, |member| &member.address).clone(),
            rack: format!("r{}", node.0 % 3),
            is_eligible: true,
            build: format!("level {}", self.build()),
            ..Registration::default()
        }
    }

    /// The address at which it looks for a member, if it lists that one.
    pub(super) fn address_of(&self, node: NodeId) -> Option<&String> {
        let listed = &self.placement.roster.members.get(&node)?.address;
        let moved = self.moves.get(&node).filter(|(from, _)| from == listed);
        Some(moved.map_or(listed, |(_, to)| to))
    }
}
