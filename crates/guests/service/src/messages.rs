//! Carries the registry's compact messages on the links between workers and voters.

use bytes::Bytes;
use quorate_contracts::{Fixed, NodeId, WireFormat};
use quorate_guests::Leb128;

/// Encodes a message for a link.
pub(super) fn encode(message: &impl WireFormat<Leb128>) -> Bytes {
    message.to_bytes()
}

/// Decodes a message. A malformed one closes the link.
pub(super) fn decode<M: WireFormat<Leb128>>(
    peer: NodeId,
    body: &Bytes,
    close: impl FnOnce(),
) -> Option<M> {
    let message = <Bytes as WireFormat<Fixed>>::from_bytes(body).and_then(|it| M::from_bytes(&it));
    if let Err(error) = &message {
        tracing::warn!(%peer, %error, "closing a link after a malformed message");
        close();
    }
    message.ok()
}
