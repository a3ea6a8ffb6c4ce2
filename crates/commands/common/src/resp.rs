//! A small client for the Redis protocol (RESP2), used by `bench`, `verify` and `import`.

use std::future::poll_fn;
use std::io::{self, ErrorKind, Read};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use quorate_client::Stream;
use tokio::io::{AsyncReadExt, AsyncWrite};

use crate::servers::Endpoints;

const READ_BYTES: usize = 16 << 10;

/// A single RESP value or an array header. The elements of an array follow as separate tokens.
#[derive(PartialEq, Eq, Debug)]
pub enum Token<'a> {
    /// A status, an integer or a string.
    Text(&'a [u8]),
    /// An error reply.
    Error(&'a [u8]),
    /// A missing string or array.
    Null,
    /// The start of an array with this many elements.
    Array(usize),
}

/// The values of a reply in order, with arrays flattened. If the reply contains errors, this holds
/// the first one.
pub type Reply = Result<Vec<Option<String>>, String>;

/// Encodes a command.
pub fn encode(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        out.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    out
}

/// Parses a decimal number.
pub fn number(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Parses the first token, and returns it with its length in bytes. Returns `None` if the token is
/// incomplete.
fn parse(input: &[u8]) -> io::Result<Option<(Token<'_>, usize)>> {
    let malformed = || io::Error::other("the server does not speak Redis' protocol");
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else { return Ok(None) };
    let (line, rest) = input.split_at(end + 1);
    let token = match line.strip_suffix(b"\r\n").ok_or_else(malformed)? {
        [b'+' | b':', text @ ..] => Token::Text(text),
        [b'-', text @ ..] => Token::Error(text),
        b"$-1" | b"*-1" => Token::Null,
        [b'*', count @ ..] => Token::Array(number(count).ok_or_else(malformed)?),
        [b'$', length @ ..] => {
            let length = number(length).ok_or_else(malformed)?;
            let text = rest.get(..length.saturating_add(2));
            return Ok(text.map(|text| (Token::Text(&text[..length]), line.len() + text.len())));
        }
        _ => return Err(malformed()),
    };
    Ok(Some((token, line.len())))
}

/// A connection to a Redis server.
pub struct Connection {
    stream: Stream,
    /// Requests that [`Self::exchange`] has yet to send.
    pub output: BytesMut,
    input: BytesMut,
    /// The number of bytes in `input` that have already been parsed and returned as tokens.
    parsed: usize,
}

impl Connection {
    /// Connects a client to its assigned server, and sends nothing.
    pub async fn dial(servers: &Endpoints, client: usize) -> io::Result<Self> {
        let stream = servers.dial(client).await?;
        Ok(Self { stream, output: BytesMut::new(), input: BytesMut::new(), parsed: 0 })
    }

    /// Connects a client to its assigned server, and authenticates if a password is set in the
    /// user's folder or the environment. The user's name may select an instance.
    pub async fn open(servers: &Endpoints, client: usize) -> io::Result<Self> {
        let mut connection = Self::dial(servers, client).await?;
        let token = servers.tls.as_ref().and(crate::admin::user_token()).map(str::to_owned);
        if let Some(password) = token.or_else(|| std::env::var("REDISCLI_AUTH").ok()) {
            let mut words = vec!["AUTH".to_owned()];
            words.extend(std::env::var("QUORATE_REDIS_USER"));
            words.push(password);
            connection.call(&words).await?.map_err(io::Error::other)?;
        }
        Ok(connection)
    }

    /// Sends pending requests and waits for data from the server. Reading and writing happen
    /// concurrently, so backpressure cannot cause a deadlock. This method is cancel-safe.
    pub async fn exchange(&mut self) -> io::Result<()> {
        self.input.advance(std::mem::take(&mut self.parsed));
        self.input.reserve(READ_BYTES);
        let read = poll_fn(|context| {
            _ = self.poll_send(context)?;
            pin!(self.stream.read_buf(&mut self.input)).poll(context)
        });
        match read.await? {
            0 => Err(io::Error::new(
                ErrorKind::ConnectionAborted,
                "the server closed the connection",
            )),
            _ => Ok(()),
        }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let sent = ready!(Pin::new(&mut self.stream).poll_write(context, &self.output))?;
            self.output.advance(sent);
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    /// The next token, if it has arrived.
    pub fn take_token(&mut self) -> io::Result<Option<Token<'_>>> {
        let Some((token, length)) = parse(&self.input[self.parsed..])? else { return Ok(None) };
        self.parsed += length;
        Ok(Some(token))
    }

    /// Reads raw bytes without parsing them as RESP. Returns an error at the end of the stream.
    pub async fn read_raw(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.parsed == self.input.len() {
            self.exchange().await?;
        }
        let length = Read::read(&mut &self.input[self.parsed..], buffer)?;
        self.parsed += length;
        Ok(length)
    }

    /// Sends a command and waits for its reply.
    pub async fn call(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<Reply> {
        self.output.extend_from_slice(&encode(words));
        self.receive().await
    }

    /// Waits for the next reply.
    pub async fn receive(&mut self) -> io::Result<Reply> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut values = Vec::new();
        let mut missing = 1_usize;
        while missing > 0 {
            match self.take_token()? {
                Some(Token::Text(bytes)) => values.push(Ok(Some(text(bytes)))),
                Some(Token::Error(bytes)) => values.push(Err(text(bytes))),
                Some(Token::Null) => values.push(Ok(None)),
                Some(Token::Array(count)) => missing = missing.saturating_add(count),
                None => {
                    self.exchange().await?;
                    continue;
                }
            }
            missing -= 1;
        }
        Ok(values.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn a_token_is_parsed_only_when_it_is_complete() {
        for (text, token) in [
            ("+OK\r\n", Token::Text(b"OK")),
            (":2\r\n", Token::Text(b"2")),
            ("$4\r\na\r\nb\r\n", Token::Text(b"a\r\nb")),
            ("-ERR no\r\n", Token::Error(b"ERR no")),
            ("$-1\r\n", Token::Null),
            ("*3\r\n", Token::Array(3)),
        ] {
            let input = text.repeat(2).into_bytes();
            assert!((0..text.len()).all(|cut| parse(&input[..cut]).unwrap().is_none()), "{text}");
            assert_eq!(parse(&input).unwrap(), Some((token, text.len())));
        }
        assert!(parse(b"HTTP/1.1 400 Bad Request\r\n").is_err());
    }

    #[test]
    fn a_token_never_exceeds_its_input() {
        let pieces = ["$", "*", "-", "1", "\r\n", "\n", "18446744073709551615"];
        let mut random = Random::new(1);
        for _ in 0..10_000 {
            let input: String = (0..5).map(|_| pieces[random.below(7) as usize]).collect();
            if let Ok(Some((_, length))) = parse(input.as_bytes()) {
                assert!((1..=input.len()).contains(&length), "{input:?}");
            }
        }
    }
}
