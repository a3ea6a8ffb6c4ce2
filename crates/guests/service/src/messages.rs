//! Carries the registry's compact messages on the links between workers and voters.

use bytes::Bytes;
use quorate_contracts::{Fixed, NodeId, WireFormat};
use quorate_guests::Leb128;
use quorate_runtime::members::Link;

/// Sends a message if the peer is connected.
pub(super) fn send(link: &Link, to: NodeId, message: &impl WireFormat<Leb128>) {
    link.send(to, &message.to_bytes());
}

/// Decodes a message. A malformed one closes the link.
pub(super) fn decode<M: WireFormat<Leb128>>(link: &Link, peer: NodeId, body: &Bytes) -> Option<M> {
    let message = <Bytes as WireFormat<Fixed>>::from_bytes(body).and_then(|it| M::from_bytes(&it));
    if let Err(error) = &message {
        tracing::warn!(%peer, %error, "closing a link after a malformed message");
        link.close(peer);
    }
    message.ok()
}
