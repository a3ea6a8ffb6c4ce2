//! Decodes the `aws-chunked` encoding, and verifies the signature of each chunk. Data passes through
//! without being buffered, which is safe because nothing is committed before the end.

use bytes::Bytes;
use ring::digest::{Context, SHA256};

use crate::auth::Signer;
use crate::error::{Error, Result, ensure, error};

/// The limit on a chunk's header, and on the trailer.
const TEXT_BYTES_MAX: usize = 1_024;
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

#[derive(PartialEq, Eq)]
enum State {
    Header,
    /// This many bytes of data are left.
    Data(u64),
    /// The line break after the data.
    End,
    Trailer,
}

pub(crate) struct Chunks {
    state: State,
    text: Vec<u8>,
    signer: Option<Signer>,
    /// The hash of the current chunk, and its signature.
    signed: Option<(Context, String)>,
}

fn malformed() -> Error {
    error!(IncompleteBody, "The aws-chunked encoding is malformed or ends early")
}

impl Chunks {
    pub(crate) fn new(signer: Option<Signer>) -> Self {
        Self { state: State::Header, text: Vec::new(), signer, signed: None }
    }

    /// Consumes the start of `input`, and returns the data in that part.
    pub(crate) fn decode(&mut self, input: &mut Bytes) -> Result<Bytes> {
        let State::Data(left) = self.state else {
            return self.take_line(input).map(|()| Bytes::new());
        };
        let data = input.split_to(left.min(input.len() as u64) as usize);
        self.signed.iter_mut().for_each(|(hash, _)| hash.update(&data));
        self.state = if left > data.len() as u64 {
            State::Data(left - data.len() as u64)
        } else {
            State::End
        };
        Ok(data)
    }

    fn take_line(&mut self, input: &mut Bytes) -> Result<()> {
        let length = memchr::memchr(b'\n', input).map_or(input.len(), |at| at + 1);
        ensure!(
            self.text.len() + length <= TEXT_BYTES_MAX,
            IncompleteBody,
            "A chunk's header or the trailer is too long"
        );
        self.text.extend(input.split_to(length));
        if self.state == State::Trailer || !self.text.ends_with(b"\n") {
            return Ok(());
        }
        let line = String::from_utf8(std::mem::take(&mut self.text)).map_err(|_| malformed())?;
        match (&self.state, line.strip_suffix("\r\n")) {
            (State::Header, Some(header)) => self.begin_chunk(header),
            (State::End, Some("")) => self.end_chunk(State::Header),
            _ => Err(malformed()),
        }
    }

    fn begin_chunk(&mut self, header: &str) -> Result<()> {
        let (length, signature) = header.split_once(";chunk-signature=").unwrap_or((header, ""));
        let length = u64::from_str_radix(length, 16).map_err(|_| malformed())?;
        self.signed = self.signer.as_ref().map(|_| (Context::new(&SHA256), signature.to_owned()));
        self.state = State::Data(length);
        if length == 0 { self.end_chunk(State::Trailer) } else { Ok(()) }
    }

    fn end_chunk(&mut self, next: State) -> Result<()> {
        self.state = next;
        let Some((signer, (hash, signature))) = self.signer.as_mut().zip(self.signed.take()) else {
            return Ok(());
        };
        signer.check_chunk(hash.finish().as_ref(), &signature)
    }

    /// Ends the body, and returns the value of a header in its trailer.
    pub(crate) fn finish(mut self, wanted: Option<&str>) -> Result<Option<String>> {
        if self.state != State::Trailer {
            return Err(malformed());
        }
        let text = str::from_utf8(&self.text).map_err(|_| malformed())?;
        let lines = text
            .lines()
            .filter(|it| !it.is_empty())
            .map(|it| it.split_once(':').ok_or_else(malformed));
        let lines = lines.collect::<Result<Vec<_>>>()?;
        let value = |name: &str| {
            lines.iter().find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1.trim())
        };
        let known = wanted.into_iter().chain([TRAILER_SIGNATURE]).filter_map(value).count();
        ensure!(
            known == lines.len(),
            InvalidRequest,
            "The trailer has a header that x-amz-trailer does not name"
        );
        let Some(name) = wanted else { return Ok(None) };
        let found =
            value(name).ok_or_else(|| error!(IncompleteBody, "The trailer lacks {name}"))?;
        if let Some(signer) = &mut self.signer {
            signer.check_trailer(
                &format!("{name}:{found}\n"),
                value(TRAILER_SIGNATURE).unwrap_or_default(),
            )?;
        }
        Ok(Some(found.to_owned()))
    }
}
