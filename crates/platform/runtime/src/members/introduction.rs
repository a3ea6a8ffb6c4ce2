//! Sends a new member's address to a member that was down during the join.
//!
//! The stale member refuses the newcomer's connections and cannot dial it. Without this message, it would
//! never receive the new roster if the newcomer leads, or if the two are the only majority.
//!
//! ```text
//! roster version 8 | bytes 4 | the newcomer's address
//! ```

use std::io;

use quorate_contracts::{NodeId, WireFormat, wire_format};
use quorate_roster::{Roster, RosterVersion};

use super::handshake::Refused;
use super::{Connector, HELLO_TIMEOUT, Lane};
use crate::net::Channel;

const HEAD_BYTES: usize = 12;
const ADDRESS_BYTES_MAX: usize = 512;

/// The sender's roster version, and its own address in that roster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Introduction {
    version: RosterVersion,
    address: String,
}

wire_format!(struct Introduction { version, address });

impl Introduction {
    /// Returns `None` if the roster lacks the node, or is only the configured one.
    pub(crate) fn of(node: NodeId, roster: &Roster) -> Option<Self> {
        let address = roster.members.get(&node)?.address.clone();
        (roster.version > RosterVersion(0)).then_some(Self { version: roster.version, address })
    }

    /// The sender's address, if its roster is newer than `roster`.
    pub(crate) fn address_after(self, roster: &Roster) -> Option<String> {
        (self.version > roster.version).then_some(self.address)
    }

    /// Waits until the other node closes the connection. Closing it first could discard the message.
    pub(super) async fn send(&self, connector: &Connector, to: NodeId, address: &str) {
        let connector = connector.on_lane(Lane::INTRODUCTION).with_preamble(self.encoded());
        if let Ok(channel) = connector.connect(to, address).await {
            _ = tokio::time::timeout(HELLO_TIMEOUT, channel.read_exact(&mut [0])).await;
        }
    }

    pub(super) async fn receive(channel: &Channel) -> Result<Self, Refused> {
        let read = async |buffer: &mut [u8]| {
            let read = tokio::time::timeout(HELLO_TIMEOUT, channel.read_exact(buffer)).await;
            read.map_err(io::Error::from).flatten().map_err(Refused::HandshakeIo)
        };
        let mut head = [0; HEAD_BYTES];
        read(&mut head).await?;
        let length = u32::from_be_bytes([head[8], head[9], head[10], head[11]]) as usize;
        if length > ADDRESS_BYTES_MAX {
            return Err(Refused::Malformed("its address is too long"));
        }
        let mut address = vec![0; length];
        read(&mut address).await?;
        Self::from_bytes(&[&head[..], &address].concat().into())
            .map_err(|it| Refused::Malformed(it.0))
    }
}

#[cfg(test)]
mod tests {
    use quorate_roster::Member;

    use super::*;
    use crate::net::channel::tests::both;

    fn roster(version: u64, members: &[u64]) -> Roster {
        let member = |id| (NodeId(id), Member { address: format!("h{id}:1"), ..Member::default() });
        let members = members.iter().copied().map(member).collect();
        Roster { version: RosterVersion(version), members }
    }

    #[test]
    fn only_a_member_of_a_newer_roster_is_believed() {
        let known = roster(5, &[1, 2]);
        for (who, theirs, expected) in [
            ("a newcomer", roster(6, &[1, 2, 3]), Some("h3:1")),
            ("a node that has missed its removal", roster(4, &[1, 2, 3]), None),
            ("a node that has come and gone", roster(7, &[1, 2]), None),
            ("a node that waits to be added", roster(0, &[1, 2, 3]), None),
        ] {
            let found =
                Introduction::of(NodeId(3), &theirs).and_then(|it| it.address_after(&known));
            assert_eq!(found.as_deref(), expected, "{who}");
        }
    }

    #[test]
    fn a_damaged_introduction_is_refused() {
        let message = |length: u32, address: &[u8]| {
            [&6_u64.to_be_bytes()[..], &length.to_be_bytes(), address].concat()
        };
        for (bytes, expected) in [
            (message(4, b"h3:1"), Introduction::of(NodeId(3), &roster(6, &[3]))),
            (message(5, b"h3:1"), None),
            (message(4, b"h\xff:1"), None),
            (message(u32::MAX, b"h3:1"), None),
        ] {
            let (received, _) = both(
                async |stream| Introduction::receive(&Channel::plain(stream)).await.ok(),
                async |stream| Channel::plain(stream).write_all(&bytes).await,
            );
            assert_eq!(received, expected);
        }
    }
}
