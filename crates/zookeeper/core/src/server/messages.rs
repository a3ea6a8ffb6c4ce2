//! Messages that the servers' ZooKeeper services exchange directly, without going through the log.

use quorate_contracts::wire_format;

use crate::command::SessionId;

/// A message between two servers' services. Losing one is harmless, because these messages are sent
/// periodically.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ServerMessage {
    /// Reports to the leader which sessions were active since the last report.
    Touched {
        /// The active sessions.
        sessions: Vec<SessionId>,
    },
    /// Confirms that the sender is the leader and has renewed the sessions.
    Acknowledged,
}

wire_format!(struct SessionId { 0 });
wire_format!(enum ServerMessage { 1 => Touched { sessions }, 2 => Acknowledged });

#[cfg(test)]
mod tests {
    use quorate_contracts::WireFormat;

    use super::*;

    #[test]
    fn messages_keep_their_encoding() {
        let encoded = [
            ServerMessage::Touched { sessions: vec![SessionId(1), SessionId(-2)] },
            ServerMessage::Acknowledged,
        ]
        .map(|value| {
            let bytes = value.to_bytes();
            assert_eq!(ServerMessage::from_bytes(&bytes), Ok(value));
            quorate_contracts::hex(&bytes)
        });
        let expected = ["01000000020000000000000001fffffffffffffffe", "02"];
        assert_eq!(encoded, expected);
    }
}
