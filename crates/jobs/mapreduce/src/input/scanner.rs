//! Splits a byte stream into lines or encoded records, without copying them.

use std::io::{self, ErrorKind, Read};
use std::ops::Range;

use crate::record::{BATCH_BYTES, RECORD_BYTES_MAX, Span};

pub(crate) struct Scanner<'a> {
    source: Box<dyn Read + Send + 'a>,
    buffer: Vec<u8>,
    /// The bytes that were read but not yet returned.
    unread: Range<usize>,
    /// How many bytes of the stream precede the buffer.
    dropped: u64,
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(source: impl Read + Send + 'a) -> Self {
        Self {
            source: Box::new(source),
            buffer: vec![0; 2 * BATCH_BYTES],
            unread: 0..0,
            dropped: 0,
        }
    }

    /// Returns the buffer that holds the most recently returned line or record.
    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// The offset of the next line in the stream.
    pub(crate) fn position(&self) -> u64 {
        self.dropped + self.unread.start as u64
    }

    /// The next line without its LF, CRLF or CR.
    #[inline]
    pub(crate) fn line(&mut self) -> io::Result<Option<Range<usize>>> {
        let mut length = 0;
        loop {
            let rest = &self.buffer[self.unread.start + length..self.unread.end];
            if let Some(found) = memchr::memchr2(b'\n', b'\r', rest) {
                length += found;
                let is_crlf = rest[found] == b'\r' && self.peek(length + 1)? == Some(b'\n');
                return Ok(Some(self.take(length, 1 + usize::from(is_crlf))));
            }
            length += rest.len();
            if !self.fill()? {
                return Ok((length > 0).then(|| self.take(length, 0)));
            }
        }
    }

    /// The next text that ends with `delimiter` or with the stream, without the delimiter.
    pub(crate) fn until(&mut self, delimiter: &[u8]) -> io::Result<Option<Range<usize>>> {
        let mut searched = 0;
        loop {
            let rest = &self.buffer[self.unread.start + searched..self.unread.end];
            if let Some(found) = memchr::memmem::find(rest, delimiter) {
                return Ok(Some(self.take(searched + found, delimiter.len())));
            }
            let length = self.unread.len();
            searched = length.saturating_sub(delimiter.len());
            if !self.fill()? {
                return Ok((length > 0).then(|| self.take(length, 0)));
            }
        }
    }

    /// The next encoded record.
    #[inline]
    pub(crate) fn record(&mut self) -> io::Result<Option<Span>> {
        loop {
            if let Some(span) = Span::decode(&self.buffer[..self.unread.end], self.unread.start) {
                self.unread.start = span.value.end;
                return Ok(Some(span));
            }
            if !self.fill()? {
                return if self.unread.is_empty() {
                    Ok(None)
                } else {
                    Err(ErrorKind::UnexpectedEof.into())
                };
            }
        }
    }

    fn peek(&mut self, ahead: usize) -> io::Result<Option<u8>> {
        let exists = ahead < self.unread.len() || self.fill()?;
        Ok(exists.then(|| self.buffer[self.unread.start + ahead]))
    }

    #[inline]
    fn take(&mut self, length: usize, line_end: usize) -> Range<usize> {
        let start = self.unread.start;
        self.unread.start += length + line_end;
        start..start + length
    }

    /// Reads more data into the buffer. Returns `false` at the end of the stream.
    fn fill(&mut self) -> io::Result<bool> {
        let kept = self.unread.len();
        if kept > RECORD_BYTES_MAX {
            let message = format!("a line or record is longer than {} MiB", RECORD_BYTES_MAX >> 20);
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        if self.unread.start > 0 {
            self.buffer.copy_within(self.unread.clone(), 0);
            self.dropped = self.position();
            self.unread = 0..kept;
        }
        self.buffer.resize(self.buffer.len().max(kept + BATCH_BYTES), 0);
        loop {
            match self.source.read(&mut self.buffer[kept..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                count => {
                    self.unread.end += count?;
                    return Ok(self.unread.end > kept);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn lines_do_not_depend_on_where_a_read_ends() {
        let mut random = Random::new(1);
        for _ in 0..500 {
            let text: String =
                (0..12).map(|_| ['a', '\r', '\n'][random.below(3) as usize]).collect();
            let (first, second) = text.as_bytes().split_at(random.below(12) as usize);
            let mut scanner = Scanner::new(first.chain(second));
            for expected in text.replace("\r\n", "\n").replace('\r', "\n").lines() {
                let line = scanner.line().unwrap().unwrap();
                assert_eq!(&scanner.bytes()[line], expected.as_bytes(), "{text:?}");
            }
            assert_eq!((scanner.line().unwrap(), scanner.position()), (None, 12), "{text:?}");
        }
    }

    #[test]
    fn an_endless_record_is_refused() {
        let error = Scanner::new(io::repeat(0xff)).record().err().unwrap();
        assert_eq!(error.to_string(), "a line or record is longer than 64 MiB");
    }
}
