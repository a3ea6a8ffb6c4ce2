//! Writes replies in RESP2 or RESP3. Handlers use RESP3's types, which are converted to the closest
//! equivalent for RESP2 clients.

use crate::Dialect;
use crate::bounds::HARD_STOP;
use crate::number::{format_double, format_shortest};

/// A command may write this much regardless of the limit, so that errors and counts always get through.
pub(crate) const SMALL_REPLY_BYTES: usize = 1 << 10;
/// Part of the error for a write whose reply is too large. It is kept only in the replay of an older log, in
/// which the write was not undone.
const HAS_RUN: &str = "the command has run, but ";

/// The version of the protocol that a connection speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Protocol {
    /// The default for a new connection.
    #[default]
    Resp2,
    /// Selected by `HELLO 3`.
    Resp3,
}

/// A buffer of encoded replies. Each new reply is appended to the end.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The encoded bytes to send to the client.
    pub bytes: Vec<u8>,
    /// The protocol used to encode subsequent replies.
    pub protocol: Protocol,
    /// The total size that a command may make `bytes` reach. A command whose reply would exceed it replies
    /// with an error instead, unless its reply is small. Writes from outside a command are not limited.
    pub limit: usize,
    /// The size at which the running command's output is dropped, or zero once that has happened.
    stop_at: usize,
    /// Whether the last command's reply has been replaced with an error because of a limit.
    was_too_large: bool,
    dialect: Dialect,
}

impl Default for Reply {
    fn default() -> Self {
        Self::new(Protocol::default())
    }
}

/// Enforcing the limit.
impl Reply {
    /// Starts a command's reply, which may take up to `bytes_max`. Returns its offset.
    pub(crate) fn begin_command(&mut self, bytes_max: usize, dialect: Dialect) -> usize {
        self.dialect = dialect;
        self.was_too_large = false;
        let start = self.bytes.len();
        self.stop_at =
            self.limit.min(start.saturating_add(bytes_max)).max(start + SMALL_REPLY_BYTES);
        start
    }

    /// Ends the reply that began at `start`. If it has overflowed, replaces it with an error.
    pub(crate) fn end_command(&mut self, start: usize, bytes_max: usize, is_write: bool) {
        let has_overflowed = self.has_overflowed();
        self.stop_at = usize::MAX;
        if has_overflowed {
            self.was_too_large = true;
            self.discard_from(start);
            let limit = self.limit.min(bytes_max);
            let has_run = if is_write { HAS_RUN } else { "" };
            self.error(&format!(
                "ERR {has_run}the reply would exceed {limit} bytes (max_reply_bytes in [redis])"
            ));
        }
    }

    /// The last command's error, if its reply or its memory has exceeded a limit that Redis does not
    /// have. That reply begins at `start`. The caller must undo the command.
    pub fn limit_error(&self, start: usize) -> Option<String> {
        let [b'-', error @ .., b'\r', b'\n'] = &self.bytes[start..] else { return None };
        let is_limit = self.was_too_large || error.starts_with(HARD_STOP.as_bytes());
        is_limit.then(|| String::from_utf8_lossy(error).replacen(HAS_RUN, "", 1))
    }

    /// Ends the reply that began at `start` by discarding it.
    pub(crate) fn discard_from(&mut self, start: usize) {
        self.stop_at = usize::MAX;
        self.bytes.truncate(start);
        self.bytes.shrink_to((4 * start).max(64 << 10));
    }

    /// Whether the running command's reply has passed its limit. Further output is dropped.
    pub(crate) fn has_overflowed(&self) -> bool {
        self.stop_at == 0 || self.bytes.len() > self.stop_at
    }

    /// How much more the running command may write.
    pub(crate) fn room(&self) -> usize {
        self.stop_at.saturating_sub(self.bytes.len())
    }

    /// Gives up the running command's reply, because it is known not to fit.
    pub(crate) fn overflow(&mut self) {
        self.stop_at = 0;
    }

    /// Whether `bytes` more fit. If they do not, the reply has overflowed.
    #[inline]
    pub(crate) fn admit(&mut self, bytes: usize) -> bool {
        let fits = self.bytes.len().saturating_add(bytes) <= self.stop_at;
        if !fits {
            self.overflow();
        }
        fits
    }

    /// Inserts a header at the offset `at`, for elements whose number was not known beforehand.
    pub(crate) fn insert_header(&mut self, at: usize, write: impl FnOnce(&mut Self)) {
        let end = self.bytes.len();
        write(self);
        let length = self.bytes.len() - end;
        self.bytes[at..].rotate_right(length);
    }

    /// Grows the buffer as a vector would, but not past the limit.
    #[cold]
    fn grow(&mut self, bytes: usize) {
        let length = self.bytes.len();
        self.bytes.reserve_exact(length.min(self.stop_at - length).max(bytes));
    }
}

impl Reply {
    /// An empty buffer.
    pub fn new(protocol: Protocol) -> Self {
        Self {
            bytes: Vec::new(),
            protocol,
            limit: usize::MAX,
            stop_at: usize::MAX,
            was_too_large: false,
            dialect: Dialect::Redis74,
        }
    }

    /// Whether the client understands RESP3's types.
    pub fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    /// Writes the status `OK`.
    pub fn ok(&mut self) {
        self.bytes.extend_from_slice(b"+OK\r\n");
    }

    /// Writes a simple string. Line breaks are replaced with spaces.
    pub fn status(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// Writes an error. `text` must start with an error code, such as `ERR`. Line breaks are
    /// replaced with spaces.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text);
    }

    /// Writes an integer.
    pub fn integer(&mut self, value: i64) {
        self.header(b':', value);
    }

    /// Writes a length or a count as an integer.
    pub fn count(&mut self, value: usize) {
        self.header(b':', value);
    }

    /// Writes a binary-safe string.
    pub fn bulk(&mut self, value: &[u8]) {
        if !self.admit(value.len()) {
            return;
        }
        if self.bytes.capacity() - self.bytes.len() < value.len() + 16 {
            self.grow(value.len() + 16);
        }
        self.header(b'$', value.len());
        self.terminated(value);
    }

    /// Writes a string, or null if `value` is `None`.
    pub fn bulk_or_null(&mut self, value: Option<&[u8]>) {
        match value {
            Some(value) => self.bulk(value),
            None => self.null(),
        }
    }

    /// Writes an array of strings.
    pub fn bulks<I>(&mut self, values: I)
    where
        I: IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>,
    {
        let values = values.into_iter();
        self.array(values.len());
        values.for_each(|value| self.bulk(value.as_ref()));
    }

    /// Writes a null string.
    pub fn null(&mut self) {
        self.terminated(if self.is_resp3() { b"_" } else { b"$-1" });
    }

    /// Writes a map key. The caller must write the value next.
    pub fn field(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    /// Writes a null array.
    pub fn null_array(&mut self) {
        self.terminated(if self.is_resp3() { b"_" } else { b"*-1" });
    }

    /// Writes an array header. The caller must then write `length` elements.
    pub fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// Writes a map header. The caller must then write a key and a value for each pair.
    pub fn map(&mut self, pairs: usize) {
        if self.is_resp3() { self.header(b'%', pairs) } else { self.array(pairs * 2) }
    }

    /// Writes a set header.
    pub fn set(&mut self, length: usize) {
        self.header(if self.is_resp3() { b'~' } else { b'*' }, length);
    }

    /// Writes the header of an out-of-band message.
    pub fn push(&mut self, length: usize) {
        self.header(if self.is_resp3() { b'>' } else { b'*' }, length);
    }

    /// Writes a floating-point number.
    pub fn double(&mut self, value: f64) {
        self.formatted_double(&self.format_double(value));
    }

    pub(crate) fn format_double(&self, value: f64) -> String {
        if self.dialect >= Dialect::Redis74 { format_shortest(value) } else { format_double(value) }
    }

    pub(crate) fn formatted_double(&mut self, text: &str) {
        if self.is_resp3() { self.line(b',', text) } else { self.bulk(text.as_bytes()) }
    }

    /// Writes plain text that the client should display verbatim.
    pub fn verbatim(&mut self, text: &str) {
        if !self.is_resp3() {
            return self.bulk(text.as_bytes());
        }
        if !self.admit(text.len()) {
            return;
        }
        self.header(b'=', text.len() + 4);
        self.bytes.extend_from_slice(b"txt:");
        self.terminated(text.as_bytes());
    }

    /// Writes a boolean, which RESP2 encodes as 1 or 0.
    pub fn boolean(&mut self, value: bool) {
        match self.protocol {
            Protocol::Resp2 => self.integer(value.into()),
            Protocol::Resp3 => self.terminated(if value { b"#t" } else { b"#f" }),
        }
    }

    fn header(&mut self, kind: u8, number: impl itoa::Integer) {
        if self.admit(1) {
            self.bytes.push(kind);
            self.terminated(itoa::Buffer::new().format(number).as_bytes());
        }
    }

    fn line(&mut self, kind: u8, text: &str) {
        if !self.admit(1 + text.len()) {
            return;
        }
        self.bytes.push(kind);
        self.bytes.extend(
            text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }),
        );
        self.terminated(b"");
    }

    fn terminated(&mut self, bytes: &[u8]) {
        if self.admit(bytes.len() + 2) {
            self.bytes.extend_from_slice(bytes);
            self.bytes.extend_from_slice(b"\r\n");
        }
    }
}
