//! Writes replies in RESP2 or RESP3. Handlers use RESP3's types, and RESP2 gets the closest equivalent.

use crate::number::format_double;

/// The version of the protocol that a connection speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Protocol {
    /// The default for a new connection.
    #[default]
    Resp2,
    /// Selected by `HELLO 3`.
    Resp3,
}

/// A buffer of encoded replies. Every method appends.
#[derive(Clone, Debug, Default)]
pub struct Reply {
    /// The encoded bytes to send to the client.
    pub bytes: Vec<u8>,
    /// The protocol used to encode subsequent replies.
    pub protocol: Protocol,
}

impl Reply {
    /// An empty buffer.
    pub fn new(protocol: Protocol) -> Self {
        Self { bytes: Vec::new(), protocol }
    }

    /// Whether the client understands RESP3's types.
    pub fn is_resp3(&self) -> bool {
        self.protocol == Protocol::Resp3
    }

    /// The status `OK`.
    pub fn ok(&mut self) {
        self.bytes.extend_from_slice(b"+OK\r\n");
    }

    /// A simple string. Line breaks become spaces.
    pub fn status(&mut self, text: &str) {
        self.line(b'+', text);
    }

    /// An error. `text` starts with its code, such as `ERR`. Line breaks become spaces.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text);
    }

    /// An integer.
    pub fn integer(&mut self, value: i64) {
        self.header(b':', value);
    }

    /// A length or a count, as an integer.
    pub fn count(&mut self, value: usize) {
        self.header(b':', value);
    }

    /// A binary-safe string.
    pub fn bulk(&mut self, value: &[u8]) {
        self.bytes.reserve(value.len() + 16);
        self.header(b'$', value.len());
        self.terminated(value);
    }

    /// A string, or null if there is none.
    pub fn bulk_or_null(&mut self, value: Option<&[u8]>) {
        match value {
            Some(value) => self.bulk(value),
            None => self.null(),
        }
    }

    /// An array of strings.
    pub fn bulks<I>(&mut self, values: I)
    where
        I: IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>,
    {
        let values = values.into_iter();
        self.array(values.len());
        values.for_each(|value| self.bulk(value.as_ref()));
    }

    /// A missing string.
    pub fn null(&mut self) {
        self.terminated(if self.is_resp3() { b"_" } else { b"$-1" });
    }

    /// A key of a map; its value must follow.
    pub fn field(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    /// A missing array.
    pub fn null_array(&mut self) {
        self.terminated(if self.is_resp3() { b"_" } else { b"*-1" });
    }

    /// The header of an array; `length` replies must follow.
    pub fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// The header of a map; a key and a value must follow for each pair.
    pub fn map(&mut self, pairs: usize) {
        if self.is_resp3() { self.header(b'%', pairs) } else { self.array(pairs * 2) }
    }

    /// The header of a set.
    pub fn set(&mut self, length: usize) {
        self.header(if self.is_resp3() { b'~' } else { b'*' }, length);
    }

    /// The header of an out-of-band message.
    pub fn push(&mut self, length: usize) {
        self.header(if self.is_resp3() { b'>' } else { b'*' }, length);
    }

    /// A floating-point number.
    pub fn double(&mut self, value: f64) {
        self.formatted_double(&format_double(value));
    }

    pub(crate) fn formatted_double(&mut self, text: &str) {
        if self.is_resp3() { self.line(b',', text) } else { self.bulk(text.as_bytes()) }
    }

    /// Plain text that a client shows as it is.
    pub fn verbatim(&mut self, text: &str) {
        if !self.is_resp3() {
            return self.bulk(text.as_bytes());
        }
        self.header(b'=', text.len() + 4);
        self.bytes.extend_from_slice(b"txt:");
        self.terminated(text.as_bytes());
    }

    /// A boolean, encoded as 1 or 0 in RESP2.
    pub fn boolean(&mut self, value: bool) {
        match self.protocol {
            Protocol::Resp2 => self.integer(value.into()),
            Protocol::Resp3 => self.terminated(if value { b"#t" } else { b"#f" }),
        }
    }

    fn header(&mut self, kind: u8, number: impl itoa::Integer) {
        self.bytes.push(kind);
        self.terminated(itoa::Buffer::new().format(number).as_bytes());
    }

    fn line(&mut self, kind: u8, text: &str) {
        self.bytes.push(kind);
        self.bytes.extend(
            text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }),
        );
        self.terminated(b"");
    }

    fn terminated(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.bytes.extend_from_slice(b"\r\n");
    }
}
