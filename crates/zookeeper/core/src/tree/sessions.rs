//! The replicated state of sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_contracts::{NodeId, RequestId};

use crate::command::{Attachment, SessionId};

/// A session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Session {
    /// The password that a client must present to attach to the session.
    pub password: [u8; 16],
    /// The session timeout in milliseconds.
    pub timeout_ms: u32,
    /// The current attachment number.
    pub attachment: Attachment,
    /// The sequence number that the next write of the current attachment must have.
    pub next_sequence: u64,
    /// The server that the session is attached to.
    pub server: NodeId,
    /// The server and proposal that created the session. They are used to detect duplicate
    /// commands.
    pub(crate) creation: (NodeId, RequestId),
    /// The id of the last attach proposal from each server. These ids make it possible to detect a
    /// duplicate even after the session has moved.
    pub(crate) nonces: BTreeMap<NodeId, RequestId>,
    /// The paths of the session's ephemeral znodes, in the order in which they will be deleted.
    pub(crate) ephemerals: BTreeSet<Arc<str>>,
    /// The number of ephemeral znodes, in which a long or deep path counts as several.
    pub(crate) ephemeral_weight: u64,
}

/// All sessions.
pub(crate) type Sessions = BTreeMap<SessionId, Session>;

impl Session {
    /// The number of ephemeral znodes that the session owns.
    pub fn ephemerals(&self) -> usize {
        self.ephemerals.len()
    }

    /// A hash of the session's replicated state. The session's ephemeral znodes are hashed
    /// separately.
    pub(crate) fn digest(&self, id: SessionId) -> u64 {
        let mut hash = id.0 as u64 ^ u64::from(crc32c::crc32c(&self.password));
        let (creator, creation) = self.creation;
        let words = [
            u64::from(self.timeout_ms),
            self.attachment.0,
            self.next_sequence,
            self.server.0,
            creator.0,
            creation.0,
        ];
        let nonces = self.nonces.iter().flat_map(|(server, nonce)| [server.0, nonce.0]);
        for word in words.into_iter().chain(nonces) {
            hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        }
        hash
    }
}
