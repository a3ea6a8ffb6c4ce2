//! The part of `identity.json` that changes: the node's role, and how the Raft groups know it.

use std::io;

use quorate_contracts::Incarnation;
use serde::{Deserialize, Serialize};

use crate::os::random_u64;

/// A node's place in its cluster. By default, the node is a founding member.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberState {
    /// Whether the node joined a running cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) joined: bool,
    /// Whether the node is a worker, once its role has changed. This overrides the configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) worker: Option<bool>,
    /// The node's incarnation in the Raft groups, once it has discarded a log.
    #[serde(skip_serializing_if = "Option::is_none")]
    raft_incarnation: Option<u64>,
}

impl MemberState {
    /// A worker that may have been a member. It gets an incarnation that no group knows, so a vote
    /// after a later promotion cannot count as one of the discarded log.
    pub fn worker() -> io::Result<Self> {
        Ok(Self { joined: true, worker: Some(true), raft_incarnation: Some(random_u64()? | 1) })
    }

    /// The only member of a recovered cluster.
    pub fn survivor() -> Self {
        Self { worker: Some(false), ..Self::default() }
    }

    pub(super) fn joined(self) -> Self {
        Self { joined: true, ..self }
    }

    pub(super) fn promoted(self) -> Self {
        Self { worker: Some(false), ..self }
    }

    pub(super) fn raft_incarnation(self, of_directory: Incarnation) -> Incarnation {
        match self.joined {
            true => self.raft_incarnation.map_or(of_directory, Incarnation),
            false => Incarnation::FOUNDER,
        }
    }
}
