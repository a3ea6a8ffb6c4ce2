//! How nodes enter a cluster that `quorate init` has created. A node joins as a worker, and is listed
//! only once it has started, so an interrupted join cannot cost the majority.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the records of the cluster's shape and of its nodes |
//! | `invitations` | what the cluster knows about a token |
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

/// The record of the highest id so far. No id is given out twice.
pub(crate) const LAST_ID: &str = "last";

/// What `init` has chosen for all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shape {
    /// The number of nodes that become voters unless their tokens say otherwise.
    pub voters: usize,
    /// The services that are on, or `None` for all.
    pub services: Option<Vec<String>>,
    /// Whether the cluster has begun without data. Older builds leave it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub began_empty: bool,
}

impl Shape {
    pub(crate) const KEY: &str = "shape";

    /// Reads it.
    pub fn read(records: &Records) -> Result<Option<Self>, MalformedRecord> {
        read(records, Section::TRUST, Self::KEY)
    }

    /// Reads it, with the setting `voters` in place of what `init` has chosen.
    pub fn wanted(records: &Records) -> Result<Option<Self>, MalformedRecord> {
        let voters = voters_setting(records)?;
        Ok(Self::read(records)?
            .map(|shape| Self { voters: voters.unwrap_or(shape.voters), ..shape }))
    }

    /// The edit that stores it.
    pub fn store(&self, records: &Records) -> RecordEdit {
        put(records, Section::TRUST, Self::KEY, self)
    }
}

/// What a node says about itself.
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
    /// What it has last said about itself.
    #[serde(flatten)]
    pub applicant: Applicant,
    /// The role that it has yet to get.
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

    /// Reads all usable ones.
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

/// An edit that changes nothing, but conflicts with every admission that this copy lacks.
pub(crate) fn fence(records: &Records) -> Result<RecordEdit, MalformedRecord> {
    Ok(put(records, Section::NODES, LAST_ID, &last_id(records)?))
}
