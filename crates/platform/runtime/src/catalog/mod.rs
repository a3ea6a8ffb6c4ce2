//! The static description of every service, which a node needs even if that service is not running.
//!
//! A member can publish one string for each service in the member list, usually its address for clients.
//! These strings are replicated to all nodes.

pub mod edits;
pub mod query;
pub mod restore;
pub mod set_up;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use quorate_contracts::{GroupId, NodeId, Progress, StateMachine};
use quorate_roster::{Member, Roster, RosterVersion};

use crate::budget::{Sizing, Weights};
use crate::catalog::set_up::SetUp;
use crate::config::MemberAddress;
use crate::config::address::{check_address, reachable};
use crate::status::{Sections, ServiceStatus, ServiceStatuses, WritesStatus};

/// The key under which a member publishes its admin address.
pub const ADMIN: &str = "admin";

/// The fixed facts about a service.
pub struct Descriptor {
    /// The service's name, which is also the name of its configuration table.
    pub name: &'static str,
    /// Returns the service's status on a node where it is off.
    pub status: fn() -> Box<dyn ServiceStatus>,
    /// How much of the node's memory, descriptors and disk the service gets.
    pub weights: Weights,
    /// The formula for its data limit, if the service can borrow memory for its data.
    pub sizing: Option<Sizing>,
    /// Whether the service can run on a node without Raft state.
    pub runs_on_workers: bool,
    /// Configuration keys whose values are secret and must not appear in messages.
    pub secret_keys: &'static [&'static str],
    /// The keys that the service adds to each entry of `members`.
    pub member_keys: &'static [MemberKey],
    /// Fields of the service's status that its dashboard page needs, besides the client statistics.
    pub dashboard_fields: &'static [&'static str],
    /// How a backup saves and restores the service.
    pub backup: Backup,
    /// The Raft groups that a backup in a single file includes.
    pub groups: &'static [GroupId],
    /// Returns a command for `quorate recover` to append to a group's log on the given survivor. At
    /// that point, the log may be missing its most recent entries.
    pub recovery_entry: fn(GroupId, NodeId, TokenJump) -> Option<Bytes>,
    /// Returns the text to publish for a member. It is an address, or ends with `;` and an address.
    pub published: fn(&MemberAddress) -> Option<String>,
    /// Updates the published text when a member changes its address.
    pub moved: fn(published: &mut String, from: &str, to: &str),
    /// Whether the service's clients can edit the published text. If so, nodes do not overwrite it,
    /// and each edit creates a new version of the member list.
    pub clients_edit_members: bool,
    /// Returns the service's table in the configuration of a node that `init` or `join` creates.
    pub set_up: fn(&mut SetUp) -> serde_json::Value,
}

impl Descriptor {
    /// Describes a service that has only what every service needs: a name, a status and a backup.
    pub const fn new<S: ServiceStatus + Default>(name: &'static str, backup: Backup) -> Self {
        Self {
            name,
            backup,
            status: || Box::new(S::default()),
            weights: Weights::DEFAULT,
            sizing: None,
            runs_on_workers: false,
            secret_keys: &[],
            member_keys: &[],
            dashboard_fields: &[],
            groups: &[],
            recovery_entry: |_, _, _| None,
            published: |_| None,
            moved: |_, _, _| {},
            clients_edit_members: false,
            set_up: |_| serde_json::json!({}),
        }
    }
}

/// How a service is saved and restored. It has no default, so no service can be left out.
#[derive(Clone, Copy)]
pub enum Backup {
    /// A snapshot of this Raft group, taken after the service has caught up.
    Group(GroupId, Restore),
    /// The snapshot that the running service takes of its chain, which has the service's name.
    Chain(GroupId, Restore),
    /// Named items. On the admin port, `GET /backup/SERVICE` lists them, and `GET` and `PUT` of
    /// `/backup/SERVICE/NAME` save and restore one.
    Items,
}

/// Reads a snapshot file, and prepares its state for a new cluster.
pub type Restore = fn(&mut dyn io::Read, RestoreOptions) -> io::Result<Box<dyn FirstState>>;

/// What a service needs to know about a restore.
#[derive(Clone, Copy)]
pub struct RestoreOptions {
    /// The backup's id.
    pub backup: u64,
    /// How far the service must advance its fencing tokens.
    pub jump: TokenJump,
}

/// The parameters for advancing a service's fencing tokens past those of any writes that were lost.
#[derive(Clone, Copy)]
pub struct TokenJump {
    /// The time of the restore or recovery, for [`quorate_contracts::token_after_loss`].
    pub unix_ms: u64,
    /// The least number of revisions to skip. With 0, revisions and their history stay as they are.
    pub revisions_min: u64,
}

/// A state that can be written as the first snapshot of a new cluster.
pub trait FirstState {
    /// Starts the snapshot.
    fn begin(&mut self);

    /// Appends about `bytes` of the snapshot.
    fn slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress;
}

impl<S: StateMachine> FirstState for S {
    fn begin(&mut self) {
        self.begin_snapshot();
    }

    fn slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.snapshot_slice(bytes, out)
    }
}

/// A key in an entry of `members`.
pub struct MemberKey {
    /// The key.
    pub name: &'static str,
    /// Whether the value is an IP address and port to listen on. Otherwise it is any text.
    pub is_port: bool,
}

/// All services, in the order in which they start.
#[derive(Clone, Copy)]
pub struct Catalog(pub &'static [&'static Descriptor]);

impl Catalog {
    /// Iterates over the services.
    pub fn services(self) -> impl DoubleEndedIterator<Item = &'static Descriptor> + Clone {
        self.0.iter().copied()
    }

    /// The Raft groups of all services.
    pub fn groups(self) -> impl DoubleEndedIterator<Item = GroupId> {
        self.services().flat_map(|service| service.groups).copied()
    }

    /// The status of services that are off.
    pub fn empty_status(self) -> Sections {
        Sections(self.services().map(|service| (service.status)().into()).collect())
    }

    /// Whether each service accepts writes.
    pub(crate) fn writes(self, status: &Sections, is_worker: bool) -> Vec<WritesStatus> {
        let of_service = |(service, status): (&Descriptor, &dyn ServiceStatus)| WritesStatus {
            service: service.name.to_owned(),
            refused: status.writes_refused().map(str::to_owned),
        };
        let services = self.services().zip(status.all());
        services
            .filter(|(service, _)| service.runs_on_workers || !is_worker)
            .map(of_service)
            .collect()
    }

    /// The member list that a configuration describes.
    pub fn roster(self, members: &[MemberAddress]) -> Roster {
        let members = members.iter().filter(|member| !member.worker);
        let members = members.map(|member| (member.id, self.member(member)));
        Roster { version: RosterVersion(0), members: members.collect() }
    }

    /// A configured member's entry in the member list.
    pub fn member(self, member: &MemberAddress) -> Member {
        let of_service =
            |service: &Descriptor| Some((service.name.into(), (service.published)(member)?));
        let mut published: BTreeMap<_, _> = self.services().filter_map(of_service).collect();
        published.insert(ADMIN.to_string(), member.admin.to_string());
        Member { votes: !member.observer, address: member.member.clone(), published }
    }

    /// Returns a member's client address for each service.
    pub fn client_addresses(self, member: &Member) -> BTreeMap<String, String> {
        let address = |service: &Descriptor| {
            let address = member.published.get(service.name)?.rsplit(';').next()?;
            check_address(address).ok()?;
            Some((service.name.to_owned(), reachable(address, &member.address)))
        };
        self.services().filter_map(address).collect()
    }

    /// Returns a copy of the member with a new address, and with published strings to match.
    pub fn moved(self, member: &Member, address: &str) -> Member {
        let mut moved = Member { address: address.to_string(), ..member.clone() };
        for service in self.services() {
            if let Some(text) = moved.published.get_mut(service.name) {
                (service.moved)(text, &member.address, address);
            }
        }
        moved
    }

    /// Whether clients can edit the text that is published under this name.
    pub(crate) fn belongs_to_clients(self, name: &str) -> bool {
        self.services().any(|service| service.name == name && service.clients_edit_members)
    }
}
