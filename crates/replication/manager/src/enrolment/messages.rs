//! The bodies of the requests to join and to renew, and the authority's public record.

use std::net::IpAddr;

use quorate_contracts::NodeId;
use quorate_controller::joining::{Applicant, Replaces};
use quorate_controller::stored::usable;
use quorate_controller::{Refusal, RunId};
use quorate_roster::requests::RecordError;
use quorate_roster::{MalformedRecord, NotChanged, Records, Section, host_of};
use serde::{Deserialize, Serialize};
use thiserror::Error;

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
    /// The token's secret.
    pub secret: String,
    /// The node's public key, address and host names.
    pub applicant: Applicant,
    /// The node that it replaces.
    pub replaces: Replaces,
    /// Its signature of the [`join_statement`].
    pub signature: String,
}

impl JoinRequest {
    /// Checks the signature, with a function that takes a public key, a text and a signature.
    pub fn verify(&self, is_signed: impl Fn(&str, &str, &str) -> bool) -> Result<(), EnrolError> {
        if is_signed(&self.applicant.public_key, &join_statement(&self.applicant), &self.signature)
        {
            return Ok(());
        }
        Err(EnrolError::Denied("the request's signature is not valid".into()))
    }
}

/// The body of `POST /renew`.
#[derive(Clone, Serialize, Deserialize)]
pub struct RenewRequest {
    pub(super) node: NodeId,
    pub(super) signature: String,
    /// The node's new address or names, and a signature for them. Older builds ignore both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) claim: Option<(Claim, String)>,
    /// The run that makes the claim.
    #[serde(default)]
    pub(super) run: RunId,
}

/// The answer to `POST /renew`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Renewed {
    #[serde(flatten)]
    pub(super) certificates: NodeCertificates,
    /// Whether the cluster has recorded the claim.
    #[serde(default)]
    pub(super) is_recorded: bool,
}

/// The public part of the certificate authority, which every node has. Certificates are in PEM.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Trust {
    /// Increases whenever the CAs change.
    pub generation: u64,
    /// How long the nodes' certificates last.
    pub lifetime_s: u64,
    /// The CAs of the client ports, the newest first.
    pub clients: String,
    /// The CAs of the member port, the newest first.
    pub members: String,
    /// The CAs above those of the client ports. Nodes do not trust them.
    pub parents: String,
}

impl Trust {
    /// The key of its record, and of the record with the private keys.
    pub const KEY: &str = "authority";

    /// Reads the authority from the records of any node.
    pub fn read(records: &Records) -> Option<Self> {
        usable(records, Section::TRUST, Self::KEY)
    }
}

/// A node's certificates, in PEM.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeCertificates {
    /// The authority that has issued them.
    pub trust: Trust,
    /// For the member port.
    pub member: String,
    /// For all other ports.
    pub server: String,
}

/// Whether two texts mean the same host, as two spellings of an IPv6 address do.
pub fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other) || one.parse().is_ok_and(|it: IpAddr| other.parse() == Ok(it))
}

/// The address and names that a node declares for itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claim {
    /// The `host:port` that other nodes dial.
    pub address: String,
    /// Its further names, or `None` to keep them.
    pub names: Option<Vec<String>>,
}

impl Claim {
    /// Returns the node's record with this claim applied.
    pub(crate) fn applied_to(&self, known: &Applicant) -> Applicant {
        let host = host_of(&self.address);
        let names = self.names.as_deref().or(known.hosts.get(1..)).unwrap_or_default();
        let names = names.iter().filter(|name| *name != host).cloned();
        let hosts = [host.to_owned()].into_iter().chain(names).collect();
        Applicant { public_key: known.public_key.clone(), address: self.address.clone(), hosts }
    }
}

/// The text that a node signs to join.
pub fn join_statement(applicant: &Applicant) -> String {
    format!("quorate join {} {}", applicant.address, applicant.hosts.join(","))
}

/// The text that a node signs to renew.
pub(super) fn renew_statement(node: NodeId) -> String {
    format!("quorate renew {}", node.0)
}

/// The text that a node signs to change its address or its names.
pub(super) fn move_statement(node: NodeId, claim: &Claim) -> String {
    format!("quorate move {} {}", node.0, serde_json::json!(claim))
}
