//! Parses requests: arrays of bulk strings, and inline commands as typed into a terminal.
//!
//! Each declared length is validated as soon as it is read, but is never used to preallocate
//! memory. The parser resumes where it stopped, so parsing takes linear time even if a request
//! arrives in many pieces.

use std::ops::Range;

/// The maximum size of an inline command, or of a line that declares a length.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The maximum number of arguments in a request.
const ARGS_MAX: i64 = (32 << 20) / 6;
const ANONYMOUS_ARGS_MAX: i64 = 10;
const ANONYMOUS_BULK_BYTES_MAX: i64 = 16 << 10;
/// The maximum buffer capacity that an idle connection retains.
const KEPT_BYTES: usize = 16 << 10;
/// The memory that an argument takes besides its bytes.
const ARG_BYTES: usize = size_of::<Range<usize>>() + size_of::<&[u8]>();

/// Limits on the requests that a connection may send.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) bulk_bytes: usize,
    /// A larger request is discarded as it arrives.
    pub(crate) request_bytes: usize,
    /// A client that has not authenticated may send only small requests.
    pub(crate) is_anonymous: bool,
}

/// The text after `ERR Protocol error: `. The connection closes after this error.
pub(crate) type ProtocolError = String;

/// A client's input buffer, and the parser state for the first request in it.
#[derive(Default)]
pub(crate) struct Requests {
    buffer: Vec<u8>,
    /// Where the first request starts in `buffer`. `parsed` and `args` are relative to this
    /// position.
    start: usize,
    parsed: usize,
    args: Vec<Range<usize>>,
    /// The number of arguments, once it is known.
    expected: Option<usize>,
    /// The end offset of the argument that is still arriving, or 0 if there is none.
    awaited_end: usize,
    /// The total size of all earlier requests on the connection.
    consumed: u64,
    /// Set while the first request is too large to be kept.
    oversized: Option<Oversized>,
}

#[derive(Clone, Copy)]
struct Oversized {
    /// The bytes of the request that have left the buffer.
    dropped: u64,
    /// The bytes of the current argument that have yet to arrive.
    bytes_left: usize,
    /// The arguments that have yet to begin.
    args_left: usize,
}

impl Requests {
    /// Resumes parsing at `offset` of a connection's input. `bytes` is the input from there on.
    pub(crate) fn starting_at(offset: u64, bytes: &[u8]) -> Self {
        Self { buffer: bytes.to_vec(), consumed: offset, ..Self::default() }
    }

    /// The stream offset at which the first request begins.
    pub(crate) fn consumed(&self) -> u64 {
        self.consumed
    }

    /// Drops the requests before `offset`, which another server has accepted, and passes each to `visit`.
    pub(crate) fn skip_until(&mut self, offset: u64, mut visit: impl FnMut(&[&[u8]])) {
        let limits =
            Limits { bulk_bytes: usize::MAX, request_bytes: usize::MAX, is_anonymous: false };
        while self.consumed < offset
            && self.parse(limits) == Ok(true)
            && self.end_of_first() <= offset
        {
            self.with_args(&mut visit);
            self.pop();
        }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        if self.start > self.len() {
            self.buffer.drain(..std::mem::take(&mut self.start));
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Frees the memory of the requests that have run, if they take most of the buffer.
    pub(crate) fn compact(&mut self) {
        if self.start > self.len() {
            self.buffer = self.buffer[std::mem::take(&mut self.start)..].to_vec();
        }
    }

    /// The number of buffered bytes.
    pub(crate) fn len(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// The bytes that are missing from the argument that is arriving.
    fn missing_bytes(&self) -> usize {
        self.awaited_end.saturating_sub(self.len())
    }

    /// Estimates the memory that the rest of the first request will take. The arguments that have
    /// not begun are assumed to be like those that have arrived.
    pub(crate) fn expected_bytes(&self) -> usize {
        let Some(average) = self.parsed.checked_div(self.args.len()) else {
            return self.missing_bytes();
        };
        let begun = self.args.len() + usize::from(self.missing_bytes() > 0);
        self.missing_bytes() + (self.expected.unwrap_or(begun) - begun) * (average + ARG_BYTES)
    }

    /// The size of the first request, up to the end of the last argument that has begun.
    pub(crate) fn known_bytes(&self) -> usize {
        self.parsed.max(self.awaited_end)
    }

    /// The memory that the buffered requests take while the first one runs.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.buffer.len() + self.args.len() * ARG_BYTES
    }

    /// The stream offset at which the first request ends.
    pub(crate) fn end_of_first(&self) -> u64 {
        self.consumed + self.dropped() + self.parsed as u64
    }

    /// The stream offset at which the received bytes end.
    pub(crate) fn end(&self) -> u64 {
        self.consumed + self.dropped() + self.len() as u64
    }

    fn dropped(&self) -> u64 {
        self.oversized.map_or(0, |it| it.dropped)
    }

    /// Whether the first request has been discarded, and so has no arguments.
    pub(crate) fn is_oversized(&self) -> bool {
        self.oversized.is_some()
    }

    /// Whether any input is unanswered.
    pub(crate) fn has_input(&self) -> bool {
        self.len() > 0 || self.is_oversized()
    }

    /// Parses the input received so far, skipping empty requests. Returns whether the first request
    /// is complete.
    pub(crate) fn parse(&mut self, limits: Limits) -> Result<bool, ProtocolError> {
        loop {
            if self.is_oversized() {
                return self.discard(limits);
            }
            let progressed = match (self.expected, self.rest().first()) {
                (Some(0), _) => {
                    self.pop();
                    true
                }
                (Some(expected), _) if expected == self.args.len() => return Ok(true),
                (_, None) => false,
                (Some(_), _) => self.parse_bulk(limits)?,
                (None, Some(b'*')) => self.parse_count(limits)?,
                (None, _) => self.parse_inline()?,
            };
            if !progressed {
                return Ok(false);
            }
        }
    }

    /// Calls `run` with the arguments of the first request. Short requests need no allocation.
    pub(crate) fn with_args<T>(&self, run: impl FnOnce(&[&[u8]]) -> T) -> T {
        let request = &self.buffer[self.start..];
        let args = self.args.iter().map(|range| &request[range.clone()]);
        let mut few: [&[u8]; 8] = Default::default();
        if args.len() > few.len() {
            return run(&args.collect::<Vec<_>>());
        }
        few.iter_mut().zip(args).for_each(|(slot, arg)| *slot = arg);
        run(&few[..self.args.len()])
    }

    /// The keys of the `GET` commands with which the input begins.
    pub(crate) fn keys_of_gets(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.buffer[self.start..];
        std::iter::from_fn(move || {
            let (name, argument) = rest.strip_prefix(b"*2\r\n$3\r\n")?.split_first_chunk::<5>()?;
            if !matches!(name, b"GET\r\n" | b"get\r\n") {
                return None;
            }
            let (header, bytes) = short_header(b'$', argument)?;
            rest = argument.get(header + bytes + 2..)?;
            Some(&argument[header..][..bytes])
        })
    }

    /// Drops the first request.
    pub(crate) fn pop(&mut self) {
        self.consumed = self.end_of_first();
        self.oversized = None;
        self.start += std::mem::take(&mut self.parsed);
        self.expected = None;
        self.args.clear();
        if self.len() == 0 {
            self.start = 0;
            self.buffer.clear();
            self.buffer.shrink_to(KEPT_BYTES);
            self.args.shrink_to(KEPT_BYTES / size_of::<Range<usize>>());
        }
    }

    fn rest(&self) -> &[u8] {
        &self.buffer[self.start + self.parsed..]
    }

    /// Returns the next line including its terminator, or `None` if the line is incomplete.
    fn line(&self, what: &str) -> Result<Option<&[u8]>, ProtocolError> {
        let rest = self.rest();
        match rest.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
            None if rest.len() >= LINE_BYTES_MAX => Err(format!("too big {what}")),
            end => Ok(end.map(|end| &rest[..=end])),
        }
    }

    fn parse_count(&mut self, limits: Limits) -> Result<bool, ProtocolError> {
        if !limits.is_anonymous
            && let Some((header, count)) = short_header(b'*', self.rest())
        {
            self.parsed += header;
            self.expected = Some(count);
            return Ok(true);
        }
        let Some(line) = self.line("mbulk count string")? else { return Ok(false) };
        let count = length(line).filter(|count| *count <= ARGS_MAX);
        let count = count.ok_or("invalid multibulk length")?;
        if limits.is_anonymous && count > ANONYMOUS_ARGS_MAX {
            return Err("unauthenticated multibulk length".into());
        }
        self.parsed += line.len();
        self.expected = Some(count.max(0) as usize);
        Ok(true)
    }

    /// Returns the size of the next argument's header, and of the argument.
    fn bulk_header(&self, limits: Limits) -> Result<Option<(usize, usize)>, ProtocolError> {
        let Some(line) = self.line("bulk count string")? else { return Ok(None) };
        if line[0] != b'$' {
            return Err(format!("expected '$', got '{}'", line[0].escape_ascii()));
        }
        let fits = |bytes: &i64| usize::try_from(*bytes).is_ok_and(|it| it <= limits.bulk_bytes);
        let bytes = length(line).filter(fits).ok_or("invalid bulk length")?;
        if limits.is_anonymous && bytes > ANONYMOUS_BULK_BYTES_MAX {
            return Err("unauthenticated bulk length".into());
        }
        Ok(Some((line.len(), bytes as usize)))
    }

    /// Drops what has arrived of an oversized request. Returns whether that was all of it.
    fn discard(&mut self, limits: Limits) -> Result<bool, ProtocolError> {
        while let Some(mut it) = self.oversized {
            let bytes = it.bytes_left.min(self.len());
            self.start += bytes;
            it.dropped += bytes as u64;
            it.bytes_left -= bytes;
            self.oversized = Some(it);
            if self.len() == 0 {
                self.start = 0;
                self.buffer = Vec::new();
            }
            if it.bytes_left > 0 || it.args_left == 0 {
                return Ok(it.bytes_left == 0);
            }
            let Some((header, bytes)) = self.bulk_header(limits)? else { break };
            it.bytes_left = header + bytes + 2;
            it.args_left -= 1;
            self.oversized = Some(it);
        }
        Ok(false)
    }

    fn parse_bulk(&mut self, limits: Limits) -> Result<bool, ProtocolError> {
        let is_allowed =
            |(_, bytes): &(usize, usize)| *bytes <= limits.bulk_bytes && !limits.is_anonymous;
        let header = match short_header(b'$', self.rest()).filter(is_allowed) {
            None => self.bulk_header(limits)?,
            short => short,
        };
        self.awaited_end = 0;
        let Some((header, bytes)) = header else { return Ok(false) };
        let start = self.parsed + header;
        let end = start + bytes;
        if end > limits.request_bytes {
            let args_left = self.expected.unwrap_or_default() - self.args.len() - 1;
            self.oversized = Some(Oversized { dropped: 0, bytes_left: end + 2, args_left });
            self.parsed = 0;
            self.args = Vec::new();
            return Ok(true);
        }
        if self.len() < end + 2 {
            self.awaited_end = end + 2;
            return Ok(false);
        }
        self.args.push(start..end);
        self.parsed = end + 2;
        Ok(true)
    }

    /// Parses an inline command in place. The parsed words can overwrite the line, because removing
    /// quotes never makes it longer.
    fn parse_inline(&mut self) -> Result<bool, ProtocolError> {
        let Some(line) = self.line("inline request")? else { return Ok(false) };
        let words = split_words(line).ok_or("unbalanced quotes in request")?;
        self.parsed = line.len();
        self.expected = Some(words.len());
        let mut at = 0;
        for word in words {
            self.buffer[self.start + at..][..word.len()].copy_from_slice(&word);
            self.args.push(at..at + word.len());
            at += word.len();
        }
        Ok(true)
    }
}

/// Returns the size and the number of a line with up to three digits, as nearly all headers are.
#[inline]
fn short_header(kind: u8, input: &[u8]) -> Option<(usize, usize)> {
    let digit = |byte: &u8| byte.is_ascii_digit().then(|| usize::from(byte - b'0'));
    match input.split_first().filter(|(first, _)| **first == kind)?.1 {
        [a, b'\r', b'\n', ..] => Some((4, digit(a)?)),
        [a, b, b'\r', b'\n', ..] => Some((5, 10 * digit(a)? + digit(b)?)),
        [a, b, c, b'\r', b'\n', ..] => Some((6, 100 * digit(a)? + 10 * digit(b)? + digit(c)?)),
        _ => None,
    }
}

/// Parses the number in a line such as `$12\r\n`.
fn length(line: &[u8]) -> Option<i64> {
    integer(line[1..].strip_suffix(b"\r\n")?)
}

/// Parses a decimal integer.
pub(crate) fn integer(text: &[u8]) -> Option<i64> {
    let (sign, digits) = text.strip_prefix(b"-").map_or((1, text), |digits| (-1, digits));
    let append = |value: i64, digit: &u8| {
        value.checked_mul(10)?.checked_add(char::from(*digit).to_digit(10)?.into())
    };
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0, append).map(|value| sign * value)
}

/// Splits a line into words, using shell-style quoting. Returns `None` if a quote is not closed, or
/// if text directly follows a closing quote.
fn split_words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut rest = line.trim_ascii();
    let mut words = Vec::new();
    while !rest.is_empty() {
        let ends_plain_text = |byte: &u8| byte.is_ascii_whitespace() || b"\"'".contains(byte);
        let plain = rest.iter().position(ends_plain_text).unwrap_or(rest.len());
        let mut word = rest[..plain].to_vec();
        rest = match &rest[plain..] {
            [quote @ (b'"' | b'\''), quoted @ ..] => unquote(*quote, quoted, &mut word)?,
            after => after,
        }
        .trim_ascii_start();
        words.push(word);
    }
    Some(words)
}

/// Appends the text up to the closing quote to `word`, and returns the remaining input.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, bytes) = match (quote, rest) {
            (b'"', [b'\\', escaped @ ..]) => unescape(escaped)?,
            (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
            (_, [byte, after @ ..]) if *byte == quote => {
                return after.first().is_none_or(u8::is_ascii_whitespace).then_some(after);
            }
            _ => (*rest.first()?, 1),
        };
        word.push(byte);
        rest = &rest[bytes..];
    }
}

/// Decodes the escape sequence after a backslash. Returns the decoded byte and the length of the
/// whole sequence.
fn unescape(text: &[u8]) -> Option<(u8, usize)> {
    let hex = |at: usize| char::from(*text.get(at)?).to_digit(16);
    Some(match (text.first()?, hex(1).zip(hex(2))) {
        (b'x', Some((high, low))) => ((high * 16 + low) as u8, 4),
        (b'n', _) => (b'\n', 2),
        (b'r', _) => (b'\r', 2),
        (b't', _) => (b'\t', 2),
        (b'a', _) => (7, 2),
        (b'b', _) => (8, 2),
        (other, _) => (*other, 2),
    })
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    const LIMITS: Limits = Limits { bulk_bytes: 512 << 20, request_bytes: 30, is_anonymous: false };

    /// Parses `bytes` and formats each request as `arg|arg`. A parse error, if any, is appended to
    /// the list.
    fn parse(bytes: &[u8], piece_bytes: usize) -> Vec<String> {
        let mut requests = Requests::default();
        let mut found = Vec::new();
        for piece in bytes.chunks(piece_bytes) {
            requests.push(piece);
            loop {
                match requests.parse(LIMITS) {
                    Ok(true) => {}
                    Ok(false) => break,
                    Err(error) => return [found, vec![error]].concat(),
                }
                found.push(requests.with_args(|args| args.join(&b'|').escape_ascii().to_string()));
                requests.pop();
            }
        }
        found
    }

    #[test]
    fn valid_requests_parse_and_malformed_ones_give_protocol_errors() {
        let table: [(&str, &[&str]); 9] = [
            ("*2\r\n$3\r\nGET\r\n$0\r\n\r\nPING\n", &["GET|", "PING"]),
            ("*0\r\n*-1\r\n\r\n  a \t b\r\n", &["a|b"]),
            ("set 'a b' \"\\x41\\n\" \"\"\r\n", &["set|a b|A\\n|"]),
            ("set \"a\"b\r\n", &["unbalanced quotes in request"]),
            ("set 'a\r\n", &["unbalanced quotes in request"]),
            ("*x\r\n", &["invalid multibulk length"]),
            ("*1\r\n$-1\r\n", &["invalid bulk length"]),
            ("*1\r\nfoo\r\n", &["expected '$', got 'f'"]),
            (
                "*3\r\n$1\r\na\r\n$20\r\nDEL k\r\nDEL k\r\nDEL k\n\r\n$1\r\nb\r\nPING\n",
                &["", "PING"],
            ),
        ];
        for (input, expected) in table {
            assert_eq!(parse(input.as_bytes(), 100), expected, "{input:?}");
            assert_eq!(parse(input.as_bytes(), 1), expected, "{input:?}");
        }
        assert_eq!(parse(&[b'a'; 70_000], 9_000), ["too big inline request"]);
    }

    #[test]
    fn parsing_does_not_depend_on_read_boundaries() {
        let parts =
            ["*1\r\n", "*2\r\n", "$1\r\na\r\n", "$", "7", "\r\n", "\"", "'", "\\x", " ", "b"];
        for seed in 0..5_000 {
            let mut random = Random::new(seed);
            let input: String =
                (0..12).map(|_| parts[random.below(parts.len() as u64) as usize]).collect();
            assert_eq!(parse(input.as_bytes(), 1), parse(input.as_bytes(), 999), "seed {seed}");
        }
    }
}
