//! Lease messages that servers exchange directly, without going through the log.

use quorate_contracts::wire_format;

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

wire_format!(struct LeaseId { 0 });
wire_format!(enum ServerMessage { 1 => Ask { ticket, lease, renew }, 2 => Answer { ticket, ttl, granted } });

#[cfg(test)]
mod tests {
    use quorate_contracts::WireFormat;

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
