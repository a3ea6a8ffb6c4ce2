//! Lease messages that servers exchange directly, without going through the log.

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use crate::LeaseId;

/// A message between the services of two servers. Losing a message is harmless, because queries are
/// retried.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ServerMessage {
    /// A lease query to the leader.
    Ask {
        /// Identifies the waiting client.
        ticket: u64,
        /// The lease.
        lease: LeaseId,
        /// Whether to renew the lease or only report its remaining TTL.
        renew: bool,
    },
    /// The leader's response.
    Answer {
        /// The query's ticket.
        ticket: u64,
        /// The remaining TTL in seconds. A value of 0 or less means that the lease has expired or
        /// is about to expire.
        ttl: i64,
        /// The granted TTL in seconds, or 0 if the lease does not exist.
        granted: i64,
    },
}

impl WireFormat for ServerMessage {
    fn encode(&self, out: &mut WireWriter) {
        match self {
            Self::Ask { ticket, lease, renew } => {
                out.u8(1);
                out.u64(*ticket);
                out.u64(lease.0 as u64);
                out.bool(*renew);
            }
            Self::Answer { ticket, ttl, granted } => {
                out.u8(2);
                out.u64(*ticket);
                out.u64(*ttl as u64);
                out.u64(*granted as u64);
            }
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(match input.u8()? {
            1 => Self::Ask {
                ticket: input.u64()?,
                lease: LeaseId(input.u64()? as i64),
                renew: input.bool()?,
            },
            2 => Self::Answer {
                ticket: input.u64()?,
                ttl: input.u64()? as i64,
                granted: input.u64()? as i64,
            },
            _ => return Err(Malformed("an unknown message between servers")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_encoding() {
        let encoded = [
            ServerMessage::Ask { ticket: 1, lease: LeaseId(-2), renew: true },
            ServerMessage::Answer { ticket: 1, ttl: -1, granted: 60 },
        ]
        .map(|value| {
            let bytes = value.to_bytes();
            assert_eq!(ServerMessage::from_bytes(&bytes), Ok(value));
            quorate_contracts::hex(&bytes)
        });
        let expected = [
            "010000000000000001fffffffffffffffe01",
            "020000000000000001ffffffffffffffff000000000000003c",
        ];
        assert_eq!(encoded, expected);
    }
}
