//! How nodes enter a cluster that `quorate init` has created, and stay in it.
//!
//! ```text
//! new host ── GET /authority, unverified ──▶ voter   the token says which CA to trust
//!          ── POST /join, verified ────────▶         the secret and a public key, for an id and certificates
//!          ── starts as a worker ──────────▶         the leader promotes it if it should vote
//! any node ── POST /renew ─────────────────▶         a signature, for new certificates and a new address
//! ```
//!
//! `quorate_controller::joining` decides. These files check signatures, sign, and send.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | a running node's part, and the messages |
//! | `api` | the routes |
//! | `token`, `invitations` | a token's text, and the operations on tokens |
//! | `founding` | the first node's data directory |
//! | `client` | the requests of a node that joins or renews |
//! | `admission` | a voter's answers to them |
//! | `announcing` | tells the cluster this node's new address or names |
//! | `host_folder` | keeps the folder of the host's administrator |
//! | `renewal` | a node's certificate files, and their renewal |
//! | `rotation` | replaces the authority |

mod admission;
mod announcing;
pub mod api;
mod client;
mod founding;
mod host_folder;
mod invitations;
mod renewal;
mod rotation;
#[cfg(test)]
mod tests;
mod token;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::{ClusterId, NodeId};
use quorate_controller::{Refusal, RunId};
use quorate_roster::{MalformedRecord, NotChanged, Placement};
use quorate_runtime::catalog::ADMIN;
use quorate_runtime::cluster::records::{ClusterRecords, RecordError, Records};
use quorate_runtime::config::NodeConfig;
use quorate_runtime::config::address::reachable;
use quorate_runtime::threads::tasks::keep_running;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::addresses::{AddressFiles, Claim};
use crate::authority::{Authority, NodeCertificates};
use crate::calls::Reporter;
use crate::roles::Roles;

pub use client::join;
pub use founding::Founding;
pub use invitations::describe_authority;
pub use quorate_controller::joining::{Applicant, JoinRole, Replaces, Shape, Terms};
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

impl From<NotChanged> for EnrolError {
    fn from(reason: NotChanged) -> Self {
        match reason {
            NotChanged::InProgress | NotChanged::NoQuorum => Self::Unavailable(reason.to_string()),
            _ => RecordError::from(reason).into(),
        }
    }
}

impl From<MalformedRecord> for EnrolError {
    fn from(record: MalformedRecord) -> Self {
        Self::Refused(record.to_string())
    }
}

impl From<Refusal> for EnrolError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Denied(cause) => Self::Denied(cause),
            Refusal::Refused(cause) => Self::Refused(cause),
            Refusal::NotYet(cause) => Self::Unavailable(cause),
        }
    }
}

impl From<std::io::Error> for EnrolError {
    fn from(error: std::io::Error) -> Self {
        Self::Refused(error.to_string())
    }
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
    node: NodeId,
    signature: String,
    /// The node's new address or names, and a signature for them. Older builds ignore both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    claim: Option<(Claim, String)>,
    /// The run that makes the claim.
    #[serde(default)]
    run: RunId,
}

/// The answer to `POST /renew`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Renewed {
    #[serde(flatten)]
    certificates: NodeCertificates,
    /// Whether the cluster has recorded the claim.
    #[serde(default)]
    is_recorded: bool,
}

/// What a new node needs to start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The node's id.
    pub node: NodeId,
    /// What `init` has chosen.
    pub shape: Shape,
    /// Each other voter's member address, and the address that its admin port listens on.
    pub voters: BTreeMap<NodeId, (String, String)>,
    /// The node's certificates.
    pub certificates: NodeCertificates,
}

/// A running node's part in invitations, joins and renewals.
pub struct Enrolment {
    reporter: Reporter,
    records: ClusterRecords,
    roles: Rc<Roles>,
    is_worker: bool,
    folder: TlsFolder,
    files: AddressFiles,
}

impl Enrolment {
    pub(crate) fn start(
        config: &NodeConfig,
        reporter: &Reporter,
        records: &ClusterRecords,
        roles: &Rc<Roles>,
    ) -> Option<Rc<Self>> {
        let folder = config.member_tls.as_ref().filter(|_| config.managed)?.certificate.parent()?;
        let enrolment = Rc::new(Self {
            reporter: reporter.clone(),
            records: records.clone(),
            roles: roles.clone(),
            is_worker: config.is_worker(),
            folder: TlsFolder(folder.to_owned()),
            files: AddressFiles::of(config)?,
        });
        let own = enrolment.clone();
        keep_running("certificate renewal", move || own.clone().keep_renewed());
        let own = enrolment.clone();
        keep_running("host folder", move || own.clone().keep_host_folder());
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
        Authority::check_stored(&records)?;
        Ok((records.clone(), Authority::read(&records).ok_or_else(not_ready)?))
    }

    /// The voters' admin addresses, this node's first.
    fn admin_addresses(&self) -> Vec<String> {
        let own = self.reporter.client().own;
        let mut voters = Vec::from_iter(voters(&self.placement()));
        voters.sort_by_key(|(id, _)| *id != own);
        let address = |(id, (member, admin)): &(NodeId, (String, String))| {
            reachable(admin, &self.roles.node.moves.resolve(*id, member))
        };
        voters.iter().map(address).collect()
    }
}

fn voters(placement: &Placement) -> BTreeMap<NodeId, (String, String)> {
    let voters = placement.roster.members.iter().filter(|(_, member)| member.votes);
    voters
        .filter_map(|(id, it)| Some((*id, (it.address.clone(), it.published.get(ADMIN)?.clone()))))
        .collect()
}

fn not_ready() -> EnrolError {
    EnrolError::Unavailable("the node has not caught up yet".into())
}

fn unix_s() -> u64 {
    quorate_runtime::os::unix_ms() / 1_000
}
