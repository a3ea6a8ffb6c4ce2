//! How nodes enter a cluster that `quorate init` has created, and stay in it.
//!
//! ```text
//! new host ── GET /authority, unverified ──▶ voter   the token says which CA to trust
//!          ── POST /join, verified ────────▶         the secret and a public key, for an id and certificates
//!          ── starts as a worker ──────────▶         the leader promotes it if it should vote
//! any node ── POST /renew ─────────────────▶         a signature, for new certificates
//! ```
//!
//! A node that never starts is never listed, so an interrupted join cannot cost the majority.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | a running node's part, and the messages |
//! | `token`, `invitations` | a token's text, and what the cluster knows about it |
//! | `founding` | the first node's data directory |
//! | `client` | the requests of a node that joins or renews |
//! | `admission` | a voter's answers to them |
//! | `settling` | promotes new nodes, and revokes the certificates of removed ones |
//! | `renewal` | a node's certificate files, and their renewal |
//! | `rotation` | replaces the authority |

mod admission;
mod client;
mod founding;
mod invitations;
mod renewal;
mod rotation;
mod settling;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::{ClusterId, NodeId};
use quorate_roster::Placement;
use quorate_runtime::address::reachable;
use quorate_runtime::catalog::ADMIN;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::disk::DataDir;
use quorate_runtime::records::{ClusterRecords, RecordError, Records, Section};
use quorate_runtime::tasks::spawn_local;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::authority::{Authority, NodeCertificates, read};
use crate::calls::Reporter;
use crate::roles::Roles;

pub use client::join;
pub use founding::Founding;
pub use invitations::{Invitation, JoinRole, Terms, describe_authority};
pub use renewal::TlsFolder;
pub use token::Token;

/// Why a request has failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum EnrolError {
    /// The token or the signature is not valid.
    #[error("{0}")]
    Denied(String),
    /// Nothing was changed, and a retry would not help.
    #[error("{0}")]
    Refused(String),
    /// Another node, or a later attempt, may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<RecordError> for EnrolError {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Refused(cause) => Self::Refused(cause),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<std::io::Error> for EnrolError {
    fn from(error: std::io::Error) -> Self {
        Self::Refused(error.to_string())
    }
}

/// What `init` has chosen for all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shape {
    /// The number of nodes that become voters unless their tokens say otherwise.
    pub voters: usize,
    /// The services that are on, or `None` for all.
    pub services: Option<Vec<String>>,
}

impl Shape {
    const KEY: &str = "shape";

    pub(crate) fn read(records: &Records) -> Result<Self, EnrolError> {
        read(records, Section::TRUST, Self::KEY).ok_or_else(not_ready)
    }
}

/// What a new node says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Applicant {
    /// Its public key (PEM).
    pub public_key: String,
    /// The `host:port` that other nodes dial.
    pub address: String,
    /// The names and addresses for its certificates.
    pub hosts: Vec<String>,
}

/// The dead node whose place a new one takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Replaces {
    /// None.
    Nothing,
    /// The node with this id.
    Node(u64),
    /// The node with the new one's address, if there is one.
    SameAddress,
}

/// The body of `POST /join`.
#[derive(Clone, Serialize, Deserialize)]
pub struct JoinRequest {
    secret: String,
    applicant: Applicant,
    replaces: Replaces,
    signature: String,
}

/// The body of `POST /renew`.
#[derive(Clone, Serialize, Deserialize)]
pub struct RenewRequest {
    node: u64,
    signature: String,
}

/// What a new node needs to start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The cluster's id.
    pub cluster: u64,
    /// The node's id.
    pub node: u64,
    /// What `init` has chosen.
    pub shape: Shape,
    /// Each other voter's member address, and the address that its admin port listens on.
    pub voters: BTreeMap<u64, (String, String)>,
    /// The node's certificates.
    pub certificates: NodeCertificates,
}

/// A node's record in [`Section::NODES`], under its id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Enrolled {
    #[serde(flatten)]
    applicant: Applicant,
    /// The role that it has yet to get.
    pending: Option<JoinRole>,
    joined_unix_s: u64,
    /// The cluster's id when the node was last listed. A recovery changes that id.
    cluster: u64,
}

impl Enrolled {
    fn all(records: &Records) -> impl Iterator<Item = (NodeId, Self)> {
        records.list(Section::NODES).filter_map(|(id, record)| {
            Some((NodeId(id.parse().ok()?), serde_json::from_slice(&record.value).ok()?))
        })
    }
}

/// A running node's part in invitations, joins and renewals.
pub struct Enrolment {
    cluster: ClusterId,
    reporter: Reporter,
    records: ClusterRecords,
    roles: Rc<Roles>,
    is_worker: bool,
}

impl Enrolment {
    pub(crate) fn start(
        config: &NodeConfig,
        data_dir: &DataDir,
        reporter: &Reporter,
        records: &ClusterRecords,
        roles: &Rc<Roles>,
    ) -> Option<Rc<Self>> {
        let folder = config.member_tls.as_ref().filter(|_| config.managed)?.certificate.parent()?;
        let enrolment = Rc::new(Self {
            cluster: data_dir.identity().cluster,
            reporter: reporter.clone(),
            records: records.clone(),
            roles: roles.clone(),
            is_worker: config.is_worker(),
        });
        spawn_local(enrolment.clone().keep_renewed(TlsFolder(folder.to_owned())));
        if !enrolment.is_worker {
            spawn_local(enrolment.clone().keep_settled());
        }
        Some(enrolment)
    }

    fn placement(&self) -> Placement {
        self.reporter.client().members.placement()
    }

    /// Returns the records and the authority, if this node has the members' sections.
    fn authority(&self) -> Result<(Arc<Records>, Authority), EnrolError> {
        if self.is_worker {
            let voters = self.admin_addresses().join(", ");
            let cause = format!("this node is a worker; ask a voter: {voters}");
            return Err(EnrolError::Unavailable(cause));
        }
        let records = self.records.current();
        Ok((records.clone(), Authority::read(&records).ok_or_else(not_ready)?))
    }

    /// The voters' admin addresses, this node's first.
    fn admin_addresses(&self) -> Vec<String> {
        let own = self.reporter.client().own.0;
        let mut voters = Vec::from_iter(voters(&self.placement()));
        voters.sort_by_key(|(id, _)| *id != own);
        voters.iter().map(|(_, (member, admin))| reachable(admin, member)).collect()
    }
}

fn voters(placement: &Placement) -> BTreeMap<u64, (String, String)> {
    let voters = placement.roster.members.iter().filter(|(_, member)| member.votes);
    voters
        .filter_map(|(id, it)| Some((id.0, (it.address.clone(), it.published.get(ADMIN)?.clone()))))
        .collect()
}

fn not_ready() -> EnrolError {
    EnrolError::Unavailable("the node has not caught up yet".into())
}

fn unix_s() -> u64 {
    quorate_runtime::os::unix_ms() / 1_000
}
