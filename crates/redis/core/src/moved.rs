//! The reply with which a retired shard says that a request has not run. The reply contains the request, so
//! that a router need not keep each request until it is answered. For a blocked `XREAD`, it contains the
//! request with `$` resolved.
//!
//! The reply is a one-line error, so a client can parse it if it ever reaches one.

use quorate_contracts::{WireReader, WireWriter};
use quorate_keyspace::Args;

const PREFIX: &[u8] = b"-TRYAGAIN the shard has been replaced, and has not run: ";
const ESCAPE: u8 = b'\\';
/// An escaped byte is written with this bit flipped.
const FLIP: u8 = 0x40;

/// A command and its arguments.
pub(crate) type Words = Vec<Vec<u8>>;

/// Writes the reply to a command, or to the commands of a transaction from `MULTI` to `EXEC`.
pub(crate) fn encode<'a>(commands: impl IntoIterator<Item = Args<'a>>, reply: &mut Vec<u8>) {
    let mut plain = WireWriter::default();
    for args in commands {
        plain.u32(args.len() as u32);
        args.iter().for_each(|arg| plain.bytes(arg));
    }
    reply.extend_from_slice(PREFIX);
    for byte in plain.finish() {
        match byte {
            b'\r' | b'\n' | ESCAPE => reply.extend([ESCAPE, byte ^ FLIP]),
            _ => reply.push(byte),
        }
    }
    reply.extend_from_slice(b"\r\n");
}

/// The commands in a reply, if it is of this kind. There is at least one, and none is empty.
pub(crate) fn decode(reply: &[u8]) -> Option<Vec<Words>> {
    let mut escaped = reply.strip_prefix(PREFIX)?.strip_suffix(b"\r\n")?.iter().copied();
    let unescape = || match escaped.next()? {
        ESCAPE => Some(escaped.next()? ^ FLIP),
        byte => Some(byte),
    };
    let plain = Vec::from_iter(std::iter::from_fn(unescape));
    let input = &mut WireReader::from_slice(&plain);
    let mut commands = Vec::new();
    while commands.is_empty() || !input.is_empty() {
        let count = input.count(4).ok().filter(|count| *count > 0)?;
        commands
            .push((0..count).map(|_| Some(input.bytes().ok()?.to_vec())).collect::<Option<_>>()?);
    }
    Some(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_bytes_come_back_from_one_line() {
        let all = Vec::from_iter(0..=u8::MAX);
        let mut reply = Vec::new();
        encode([&[b"SET", &all[..], b""][..], &[b"EXEC"]], &mut reply);
        assert_eq!(reply.iter().filter(|it| b"\r\n".contains(it)).count(), 2);
        let expected = [vec![b"SET".to_vec(), all, Vec::new()], vec![b"EXEC".to_vec()]];
        assert_eq!(decode(&reply), Some(expected.into()));
        assert_eq!(decode(&[PREFIX, b"\r\n"].concat()), None);
    }
}
