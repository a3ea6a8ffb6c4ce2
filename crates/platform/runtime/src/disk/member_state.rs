//! The mutable part of `identity.json`: the node's role, and its identity in the Raft groups.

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
    /// The state of a worker that may previously have been a member. It gets a fresh Raft incarnation. If it
    /// is promoted later, the groups therefore cannot mistake its votes for those of the member whose log was
    /// discarded.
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
