//! Reads the commands of a replication stream or an append-only file, and finds the writes among them.

use std::io::{self, BufRead, Read};

use quorate_cli::resp::number;
use quorate_keyspace::Replayed;
use quorate_server::unix_ms;

pub(super) struct Writes<R> {
    pub(super) input: R,
    /// The position after the last command.
    pub(super) offset: u64,
    /// The selected database.
    pub(super) db: usize,
}

/// A command, and when it arrived.
pub(super) struct Logged {
    /// The first word is in lower case.
    pub(super) words: Vec<Vec<u8>>,
    db: usize,
    at_ms: i64,
}

impl<R: BufRead> Writes<R> {
    pub(super) fn next_command(&mut self) -> io::Result<Logged> {
        let count = self.read_header(b'*')?;
        let mut words = (0..count).map(|_| self.read_word()).collect::<io::Result<Vec<_>>>()?;
        words
            .first_mut()
            .ok_or_else(|| io::Error::other("a command is empty"))?
            .make_ascii_lowercase();
        if words[0] == b"select" {
            let db = words.get(1).and_then(|index| number(index));
            self.db = db.ok_or_else(|| io::Error::other("SELECT names no database"))?;
        }
        Ok(Logged { words, db: self.db, at_ms: unix_ms().cast_signed() })
    }

    fn read_header(&mut self, kind: u8) -> io::Result<usize> {
        let mut line = Vec::new();
        self.offset += (&mut self.input).take(32).read_until(b'\n', &mut line)? as u64;
        let length = line.strip_prefix(&[kind]).and_then(|it| number(it.strip_suffix(b"\r\n")?));
        length.ok_or_else(|| io::Error::other("this is not a whole command"))
    }

    fn read_word(&mut self) -> io::Result<Vec<u8>> {
        let length = self.read_header(b'$')?;
        let mut bytes = Vec::new();
        let mut word = (&mut self.input).take((length as u64).saturating_add(2));
        self.offset += word.read_to_end(&mut bytes)? as u64;
        if bytes.get(length..) != Some(b"\r\n") {
            return Err(io::Error::other("this is not a whole command"));
        }
        bytes.truncate(length);
        Ok(bytes)
    }
}

impl Logged {
    /// Translates the command into the write that Quorate must run. Returns `None` if it changes no data.
    pub(super) fn as_write(&self) -> Option<Replayed<'_>> {
        let mut args = Vec::from_iter(self.words.iter().map(Vec::as_slice));
        match args[0] {
            b"select" | b"multi" | b"exec" | b"ping" | b"replconf" | b"publish" | b"spublish"
            | b"script" | b"pfcount" => return None,
            // Redis logs this command when it migrates a slot.
            b"restore-asking" => args[0] = b"restore",
            b"xadd" | b"xtrim" => drop_limit(&mut args),
            _ => {}
        }
        Some(Replayed { db: self.db, at_ms: self.at_ms, args })
    }
}

/// Redis logs the exact result of an approximate trim, but keeps its `LIMIT`, which replicas ignore.
fn drop_limit(args: &mut Vec<&[u8]>) {
    let mut at = 2;
    while let Some(option) = args.get(at) {
        at += match &option.to_ascii_lowercase()[..] {
            b"nomkstream" => 1,
            b"maxlen" | b"minid" if matches!(args.get(at + 1), Some(&b"=" | &b"~")) => 3,
            b"maxlen" | b"minid" => 2,
            b"limit" if at + 1 < args.len() => return drop(args.drain(at..at + 2)),
            _ => return,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_option_limit_is_dropped() {
        for (logged, replayed) in [
            ("xadd s MAXLEN = 9 LIMIT 2 1-1 f v", "xadd s MAXLEN = 9 1-1 f v"),
            ("xadd s NOMKSTREAM limit 2 MINID = 5 1-1 f v", "xadd s NOMKSTREAM MINID = 5 1-1 f v"),
            ("xtrim limit MAXLEN = 9 LIMIT 2", "xtrim limit MAXLEN = 9"),
            ("xadd s MAXLEN 9 1-1 limit 2", "xadd s MAXLEN 9 1-1 limit 2"),
        ] {
            let logged =
                Logged { words: logged.split(' ').map(Vec::from).collect(), db: 0, at_ms: 0 };
            assert_eq!(logged.as_write().unwrap().args.join(&b' '), replayed.as_bytes());
        }
    }
}
