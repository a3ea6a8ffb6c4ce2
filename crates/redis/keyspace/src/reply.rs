//! Writes replies in RESP2 or RESP3. Handlers use RESP3's types, which are converted to the closest
//! equivalent for RESP2 clients.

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

/// A buffer of encoded replies. Each new reply is appended to the end.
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
        self.bytes.reserve(value.len() + 16);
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
        self.formatted_double(&format_double(value));
    }

    pub(crate) fn formatted_double(&mut self, text: &str) {
        if self.is_resp3() { self.line(b',', text) } else { self.bulk(text.as_bytes()) }
    }

    /// Writes plain text that the client should display verbatim.
    pub fn verbatim(&mut self, text: &str) {
        if !self.is_resp3() {
            return self.bulk(text.as_bytes());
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
