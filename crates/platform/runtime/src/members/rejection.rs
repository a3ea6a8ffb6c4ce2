//! Tells a node why a member rejects its connection, so that the operator sees the error on the
//! node that needs fixing.
//!
//! The reason is encoded in one byte, which is sent after the TLS handshake and the shared-secret
//! check. If the receiver does not recognize the value, it closes the connection.

use std::cell::Cell;
use std::time::{Duration, Instant};

use thiserror::Error;

/// How long a rejection is remembered. A rejected node reconnects within a second, so if the
/// problem persists, the rejection is renewed before it expires.
const EXPIRY: Duration = Duration::from_secs(5);

/// The reason why a member rejects this node. The discriminant is the byte that is sent on the
/// wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum Rejection {
    #[error(
        "the two nodes belong to different clusters. Check the addresses in `members`, and format all nodes with the \
         same `--cluster-id`"
    )]
    OtherCluster = 1,
    #[error(
        "this node id is known with another data directory. If two nodes have the same id, give the new one its own. \
         If the disk was replaced, use `quorate join --replace`. In a cluster that was set up by hand, run `quorate \
         node remove` and `quorate node add`, and start the node on a newly formatted directory with `join = true`"
    )]
    OtherDirectory = 2,
    #[error(
        "this node was removed from the cluster, or the authority of its certificate was retired. To add the host \
         again, delete the node's directory and run `quorate join` with a new token"
    )]
    Revoked = 3,
}

impl Rejection {
    /// Reads the byte that a member sends in the handshake.
    pub fn decode(byte: u8) -> Option<Self> {
        [Self::OtherCluster, Self::OtherDirectory, Self::Revoked]
            .into_iter()
            .find(|known| *known as u8 == byte)
    }
}

/// The most recent rejection received from one member.
#[derive(Debug, Default)]
pub(super) struct LastRejection(Cell<Option<(Rejection, Instant)>>);

impl LastRejection {
    pub(super) fn record(&self, rejection: Rejection) {
        self.0.set(Some((rejection, Instant::now())));
    }

    /// Returns the rejection, or `None` if it has expired.
    pub(super) fn current(&self) -> Option<Rejection> {
        self.0.get().filter(|(_, at)| at.elapsed() < EXPIRY).map(|(rejection, _)| rejection)
    }
}
