//! The encoding of server replies.

use bytes::Bytes;

use super::{BadPacket, JuteReader, JuteWriter, opcode, xid};
use crate::command::{MultiFailure, OpReply, Zxid};

/// The response to the first packet of a connection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConnectResponse {
    /// The negotiated session timeout in milliseconds, or 0 if the session is refused.
    pub timeout_ms: i32,
    /// The session id, or 0 if the session is refused.
    pub session: i64,
    /// The password required to reattach.
    pub password: [u8; 16],
    /// Whether the server is read-only. This field is present only if the request included the
    /// read-only flag.
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// Encodes the packet.
    pub fn encode(&self) -> Bytes {
        let mut out = JuteWriter::with_capacity(48);
        out.int(0);
        out.int(self.timeout_ms);
        out.long(self.session);
        out.buffer(Some(&self.password));
        if let Some(read_only) = self.read_only {
            out.bool(read_only);
        }
        out.finish()
    }

    /// Decodes a packet without its length prefix.
    pub fn decode(packet: &[u8]) -> Result<Self, BadPacket> {
        let mut input = JuteReader::new(packet);
        let _version = input.int()?;
        let timeout_ms = input.int()?;
        let session = input.long()?;
        let shown = input.buffer()?.unwrap_or_default();
        let password = shown.try_into().map_err(|_| BadPacket("a password has 16 bytes"))?;
        let read_only = if input.is_empty() { None } else { Some(input.bool()?) };
        Ok(Self { timeout_ms, session, password, read_only })
    }
}

/// The header of every reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplyHeader {
    /// The xid of the request that this reply answers.
    pub xid: i32,
    /// The last zxid applied by the server.
    pub zxid: Zxid,
    /// The error code, or 0 on success.
    pub error: i32,
}

impl ReplyHeader {
    /// The header of a successful reply.
    pub(crate) fn ok(xid: i32, zxid: Zxid) -> Self {
        Self { xid, zxid, error: 0 }
    }

    pub(crate) fn encode(&self, out: &mut JuteWriter) {
        out.int(self.xid);
        out.long(self.zxid.0);
        out.int(self.error);
    }

    /// Decodes the header at the start of a packet.
    pub fn decode(input: &mut JuteReader<'_>) -> Result<Self, BadPacket> {
        Ok(Self { xid: input.int()?, zxid: Zxid(input.long()?), error: input.int()? })
    }
}

/// Encodes a reply, calling `body` to write its body. An error reply has no body.
pub fn packet(header: ReplyHeader, body: impl FnOnce(&mut JuteWriter)) -> Bytes {
    sized_packet(header, 96, body)
}

/// Like [`packet`], with room for `body_bytes`. With the exact size, it allocates only once.
pub(crate) fn sized_packet(
    header: ReplyHeader,
    body_bytes: usize,
    body: impl FnOnce(&mut JuteWriter),
) -> Bytes {
    const HEADER_BYTES: usize = 16;
    let mut out = JuteWriter::with_capacity(HEADER_BYTES + body_bytes);
    header.encode(&mut out);
    if header.error == 0 {
        body(&mut out);
    }
    out.finish()
}

/// Encodes a watch event. `zxid` is [`Zxid::UNKNOWN`] for an event that the client missed while disconnected.
pub fn notification(kind: i32, path: &str, zxid: Zxid) -> Bytes {
    const SYNC_CONNECTED: i32 = 3;
    let header = ReplyHeader { xid: xid::NOTIFICATION, zxid, error: 0 };
    packet(header, |out| {
        out.int(kind);
        out.int(SYNC_CONNECTED);
        out.str(path);
    })
}

/// Writes the body of a multi's reply. `opcodes` lists the operations in the request.
pub fn multi_reply(
    result: &Result<Vec<OpReply>, MultiFailure>,
    opcodes: &[i32],
    out: &mut JuteWriter,
) {
    match result {
        Ok(replies) => {
            for (reply, opcode) in replies.iter().zip(opcodes) {
                let opcode = result_opcode(*opcode);
                multi_header(out, opcode, 0);
                single_reply(reply, opcode, out);
            }
        }
        Err(failure) => {
            for at in 0..failure.ops {
                let error = match at.cmp(&failure.at) {
                    std::cmp::Ordering::Less => 0,
                    std::cmp::Ordering::Equal => failure.error as i32,
                    std::cmp::Ordering::Greater => -2, // RuntimeInconsistency
                };
                multi_error(error, out);
            }
        }
    }
    multi_end(out);
}

/// Returns the opcode under which an operation's result appears in the reply to a multi. Creating a
/// container or TTL znode is reported as `create2`, which includes a Stat. A `create2` operation is
/// reported as `create`, which has no Stat.
fn result_opcode(opcode: i32) -> i32 {
    match opcode {
        opcode::CREATE2 => opcode::CREATE,
        opcode::CREATE_TTL | opcode::CREATE_CONTAINER => opcode::CREATE2,
        other => other,
    }
}

/// Writes the end marker of a multi's reply.
pub(crate) fn multi_end(out: &mut JuteWriter) {
    out.int(opcode::ERROR);
    out.bool(true);
    out.int(-1);
}

/// Writes an error as the result of one operation in a multi.
pub(crate) fn multi_error(error: i32, out: &mut JuteWriter) {
    multi_header(out, opcode::ERROR, error);
    out.int(error);
}

pub(crate) fn multi_header(out: &mut JuteWriter, opcode: i32, error: i32) {
    out.int(opcode);
    out.bool(false);
    out.int(error);
}

/// Encodes the body of the reply to a single write.
pub(crate) fn single_reply(reply: &OpReply, opcode: i32, out: &mut JuteWriter) {
    match reply {
        OpReply::Created { path, stat } => {
            out.str(path);
            if opcode != opcode::CREATE {
                out.stat(stat);
            }
        }
        OpReply::Stat(stat) => out.stat(stat),
        OpReply::Synced(path) => out.str(path),
        OpReply::Nothing | OpReply::Multi(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::hex;

    use super::*;
    use crate::command::ErrorCode;

    /// The reply is byte-for-byte the same as that of ZooKeeper 3.8.0 and 3.9.3. The multi in this
    /// test consists of a create, a failing check and a delete.
    #[test]
    fn a_failed_multi_reply_matches_zookeepers_bytes() {
        let failure = MultiFailure { at: 1, ops: 3, error: ErrorCode::NoNode };
        let mut out = JuteWriter::with_capacity(64);
        multi_reply(&Err(failure), &[1, 13, 2], &mut out);
        assert_eq!(
            hex(&out.finish()[4..]),
            "ffffffff000000000000000000ffffffff00ffffff9bffffff9bffffffff00fffffffefffffffeffffffff01ffffffff"
        );
    }

    #[test]
    fn an_error_reply_is_its_header_alone() {
        let header = ReplyHeader { xid: 7, zxid: Zxid(9), error: -101 };
        assert_eq!(packet(header, |_| panic!("an error has no record")).len(), 4 + 16);
    }
}
