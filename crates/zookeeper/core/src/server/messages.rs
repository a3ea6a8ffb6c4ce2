//! Messages that the servers' ZooKeeper services exchange directly, without going through the log.

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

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

impl WireFormat for ServerMessage {
    fn encode(&self, out: &mut WireWriter) {
        match self {
            Self::Touched { sessions } => {
                out.u8(1);
                out.u32(sessions.len() as u32);
                sessions.iter().for_each(|session| out.u64(session.0 as u64));
            }
            Self::Acknowledged => out.u8(2),
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        match input.u8()? {
            1 => {
                let sessions = (0..input.count(8)?).map(|_| Ok(SessionId(input.u64()? as i64)));
                Ok(Self::Touched { sessions: sessions.collect::<Result<_, _>>()? })
            }
            2 => Ok(Self::Acknowledged),
            _ => Err(Malformed("an unknown message between servers")),
        }
    }
}

#[cfg(test)]
mod tests {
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
