//! Removes content codings and transfer codings (RFC 9110, 8.4.1).

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::{DeflateDecoder, GzDecoder, ZlibDecoder};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// The value of `Accept-Encoding`.
pub(crate) const ACCEPTED: &str = "gzip, deflate, br, zstd";
pub(super) const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The limit on codings of one body, since each decoder needs memory.
const CODINGS_MAX: usize = 4;
/// The largest window that zstd may use in HTTP (RFC 9659).
const ZSTD_WINDOW_BYTES: u64 = 8 << 20;
const BUFFER_BYTES: usize = 8 << 10;

/// A stream of bytes.
pub(super) type Body<'a> = Box<dyn Read + 'a>;

/// Decodes a body. `lists` are the header values, with the codings in the order of their use.
pub(super) fn decode<'a>(mut body: Body<'a>, lists: &[&str]) -> io::Result<Body<'a>> {
    let names =
        lists.iter().flat_map(|list| list.split(',')).map(|it| it.trim().to_ascii_lowercase());
    // Some servers name a character set here.
    let is_coding = |name: &String| {
        !matches!(&**name, "" | "identity" | "none" | "binary" | "chunked")
            && encoding_rs::Encoding::for_label(name.as_bytes()).is_none()
    };
    let codings: Vec<String> = names.filter(is_coding).collect();
    if codings.len() > CODINGS_MAX {
        return Err(unsupported(format!("the body has more than {CODINGS_MAX} codings")));
    }
    for coding in codings.iter().rev() {
        body = remove(coding, body)?;
    }
    Ok(body)
}

fn remove<'a>(coding: &str, body: Body<'a>) -> io::Result<Body<'a>> {
    let (start, body) = peek(body, 2)?;
    let body = BufReader::new(body);
    Ok(match coding {
        _ if start.is_empty() => Box::new(body),
        "gzip" | "x-gzip" => Box::new(Gzip(Some(GzDecoder::new(body)))),
        "deflate" if is_zlib(&start) => Box::new(ZlibDecoder::new(body)),
        // Some servers leave out zlib's header.
        "deflate" => Box::new(DeflateDecoder::new(body)),
        "br" => Box::new(brotli_decompressor::Decompressor::new(body, BUFFER_BYTES)),
        "zstd" => Box::new(Zstd::new(body)),
        _ => return Err(unsupported(format!("the coding {coding:?} is not supported"))),
    })
}

fn is_zlib(start: &[u8]) -> bool {
    matches!(*start, [method, flags] if method & 15 == 8 && u16::from_be_bytes([method, flags]) % 31 == 0)
}

fn unsupported(cause: String) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, cause)
}

/// Returns the first bytes of a body, and the whole body.
pub(super) fn peek(mut body: Body<'_>, bytes: usize) -> io::Result<(Vec<u8>, Body<'_>)> {
    let mut start = Vec::new();
    body.by_ref().take(bytes as u64).read_to_end(&mut start)?;
    Ok((start.clone(), Box::new(Cursor::new(start).chain(body))))
}

/// Reads all members of a gzip stream. Like browsers, it ignores other bytes after the last one.
struct Gzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for Gzip<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let count = member.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let has_more = member.get_mut().fill_buf()?.first() == GZIP_MAGIC.first();
            self.0 = if has_more {
                self.0.take().map(|it| GzDecoder::new(it.into_inner()))
            } else {
                None
            };
        }
        Ok(0)
    }
}

/// Reads all frames of a zstd stream.
struct Zstd<R> {
    source: R,
    frame: FrameDecoder,
}

impl<R: BufRead> Zstd<R> {
    fn new(source: R) -> Self {
        let mut frame = FrameDecoder::new();
        frame.set_max_window_size(ZSTD_WINDOW_BYTES);
        Self { source, frame }
    }

    fn begin_frame(&mut self) -> io::Result<()> {
        match self.frame.reset(&mut self.source) {
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink()).map(drop)
            }
            begun => begun.map_err(io::Error::other),
        }
    }
}

impl<R: BufRead> Read for Zstd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.frame.can_collect() == 0 {
            if !self.frame.is_finished() {
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                self.frame.decode_blocks(&mut self.source, one_block).map_err(io::Error::other)?;
            } else if self
                .frame
                .get_checksum_from_data()
                .is_some_and(|sum| Some(sum) != self.frame.get_calculated_checksum())
            {
                return Err(io::Error::other("a zstd frame has a wrong checksum"));
            } else if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                self.begin_frame()?;
            }
        }
        self.frame.read(buffer)
    }
}
