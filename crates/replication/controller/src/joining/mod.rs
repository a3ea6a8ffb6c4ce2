//! How nodes enter a cluster that `quorate init` has created. A node joins as a worker, and is listed
//! only once it has started, so an interrupted join cannot cost the majority.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the records of the cluster's shape and of its nodes |
//! | `invitations` | the records of join tokens |
//! | `admission` | admits a node, and removes the one that it replaces |
//! | `settling` | promotes new nodes, and revokes the certificates of removed ones |

mod admission;
mod invitations;
pub(crate) mod settling;

use quorate_contracts::{ClusterId, NodeId};
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section};
use serde::{Deserialize, Serialize};

use crate::stored::{put, read, usable, voters_setting};

pub use admission::{Admitted, Application, Replaces, admit, removal};
pub use invitations::{Invitation, JoinRole, Terms, TokenKey};
pub use settling::{awaited, dismissal};

/// The key of the record with the highest node id so far. Ids are never reused.
pub(crate) const LAST_ID: &str = "last";

/// The cluster-wide choices made by `quorate init`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shape {
    /// The number of nodes that become voters unless their tokens say otherwise.
    pub voters: usize,
    /// The enabled services, or `None` for all.
    pub services: Option<Vec<String>>,
    /// Whether the cluster has begun without data. Older builds leave it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub began_empty: bool,
}

impl Shape {
    pub(crate) const KEY: &str = "shape";

    /// Reads the shape.
    pub fn read(records: &Records) -> Result<Option<Self>, MalformedRecord> {
        read(records, Section::TRUST, Self::KEY)
    }

    /// Reads the shape. The setting `voters`, if present, overrides the number that `init` has chosen.
    pub fn wanted(records: &Records) -> Result<Option<Self>, MalformedRecord> {
        let voters = voters_setting(records)?;
        Ok(Self::read(records)?
            .map(|shape| Self { voters: voters.unwrap_or(shape.voters), ..shape }))
    }

    /// The edit that stores the shape.
    pub fn store(&self, records: &Records) -> RecordEdit {
        put(records, Section::TRUST, Self::KEY, self)
    }
}

/// The identity and addresses that a node declares when it joins or moves.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Applicant {
    /// Its public key (PEM).
    pub public_key: String,
    /// The `host:port` that other nodes dial.
    pub address: String,
    /// The names and addresses for its certificates. The first one is the host of `address`.
    pub hosts: Vec<String>,
}

/// A node's record in [`Section::NODES`], under its id.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Enrolled {
    /// The node's latest declaration.
    #[serde(flatten)]
    pub applicant: Applicant,
    /// The role that the node must still be given, or `None` once it has its role.
    pub pending: Option<JoinRole>,
    /// When it was admitted.
    pub joined_unix_s: u64,
    /// The cluster's id when the node was last listed. A recovery changes that id.
    pub cluster: ClusterId,
}

impl Enrolled {
    /// Reads a node's record. Without a usable one, the node can neither renew nor move.
    pub fn read(records: &Records, node: NodeId) -> Option<Self> {
        usable(records, Section::NODES, &node.0.to_string())
    }

    /// Reads the records of all nodes, and skips malformed ones.
    pub fn all(records: &Records) -> impl Iterator<Item = (NodeId, Self)> {
        records.list(Section::NODES).filter_map(|(id, _)| {
            Some((NodeId(id.parse().ok()?), usable(records, Section::NODES, id)?))
        })
    }

    pub(crate) fn store(&self, records: &Records, node: NodeId) -> RecordEdit {
        put(records, Section::NODES, &node.0.to_string(), self)
    }

    /// The edits that give a node the next id.
    pub fn add(&self, records: &Records, node: NodeId) -> [RecordEdit; 2] {
        [put(records, Section::NODES, LAST_ID, &node.0), self.store(records, node)]
    }
}

fn last_id(records: &Records) -> Result<u64, MalformedRecord> {
    Ok(read(records, Section::NODES, LAST_ID)?.unwrap_or(0))
}

/// Returns a no-op edit that makes its transaction fail if a node has been admitted since this copy of the
/// records.
pub(crate) fn fence(records: &Records) -> Result<RecordEdit, MalformedRecord> {
    Ok(put(records, Section::NODES, LAST_ID, &last_id(records)?))
}
