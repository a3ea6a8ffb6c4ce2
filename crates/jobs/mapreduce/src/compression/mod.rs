//! Compressed input and output files, recognised by their suffix as in Hadoop.

mod blocks;
mod frames;

use std::io::{self, ErrorKind, Read};

use blocks::{Blocks, Container};
use bzip2::write::BzEncoder;
use flate2::write::{GzEncoder, ZlibEncoder};
use serde::{Deserialize, Serialize};

use crate::input::{formats, peek};
use crate::storage::{NewFile, Reader};

const SNAPPY_FRAMES: &[u8] = b"\xff\x06\0\0sNaPpY";
const SNAPPY_JAVA: &[u8] = b"\x82SNAPPY\0";

/// Returns a file's text, as `hadoop fs -text` prints it. The compression is recognised by the
/// file's content or name. Fails for binary formats that Hadoop would decode.
pub fn decompress(path: &str, file: Reader) -> io::Result<Reader> {
    let (head, file) = peek(file, formats::HEAD_BYTES)?;
    match Codec::of_content(&head).or(Codec::of_name(path)) {
        Some(codec) if !head.is_empty() => codec.reader(file),
        _ if head.starts_with(b"SEQ\x06") || head.starts_with(b"Obj\x01") => {
            let problem = formats::binary_format(&head).unwrap_or_default();
            Err(io::Error::new(ErrorKind::InvalidData, format!("it {problem}")))
        }
        _ => Ok(file),
    }
}

/// A compression that jobs can read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Codec {
    Gzip,
    Bzip2,
    Zlib,
    Zstd,
    Snappy,
    Lz4,
}

impl Codec {
    /// The first suffix of each codec is Hadoop's.
    const SUFFIXES: [(&str, Self); 10] = [
        (".gz", Self::Gzip),
        (".tgz", Self::Gzip),
        (".bz2", Self::Bzip2),
        (".tbz2", Self::Bzip2),
        (".deflate", Self::Zlib),
        (".zst", Self::Zstd),
        (".zstd", Self::Zstd),
        (".snappy", Self::Snappy),
        (".sz", Self::Snappy),
        (".lz4", Self::Lz4),
    ];

    pub(crate) fn of_name(path: &str) -> Option<Self> {
        Self::SUFFIXES.iter().find(|(suffix, _)| path.ends_with(suffix)).map(|(_, codec)| *codec)
    }

    /// Hadoop's block format and zlib have no signature.
    pub(crate) fn of_content(head: &[u8]) -> Option<Self> {
        match head {
            [0x1f, 0x8b, ..] => Some(Self::Gzip),
            [b'B', b'Z', b'h', _, b'1', b'A', b'Y', b'&', ..] => Some(Self::Bzip2),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50, 0x2a, 0x4d, 0x18, ..] => Some(Self::Zstd),
            [0x04, 0x22, 0x4d, 0x18, ..] | [0x02, 0x21, 0x4c, 0x18, ..] => Some(Self::Lz4),
            _ => (head.starts_with(SNAPPY_FRAMES) || head.starts_with(SNAPPY_JAVA))
                .then_some(Self::Snappy),
        }
    }

    pub(crate) fn is_in_version_1(self) -> bool {
        matches!(self, Self::Gzip | Self::Bzip2 | Self::Zlib)
    }

    pub(crate) fn name(self) -> &'static str {
        ["gzip", "bzip2", "zlib", "zstd", "Snappy", "LZ4"][self as usize]
    }

    pub(crate) fn suffix(self) -> &'static str {
        Self::SUFFIXES.iter().find(|(_, codec)| *codec == self).map_or("", |(suffix, _)| suffix)
    }

    pub(crate) fn reader(self, file: Reader) -> io::Result<Reader> {
        let (head, mut file) = peek(file, 16)?;
        Ok(match self {
            Self::Gzip => Box::new(flate2::read::MultiGzDecoder::new(file)),
            Self::Bzip2 => Box::new(bzip2::read::MultiBzDecoder::new(file)),
            Self::Zlib => Box::new(frames::Zlib::new(file)),
            Self::Zstd => Box::new(frames::Zstd::new(file)),
            Self::Lz4 if Self::of_content(&head) == Some(self) => Box::new(frames::Lz4::new(file)),
            Self::Lz4 => Box::new(Blocks::new(file, Container::HadoopLz4)),
            Self::Snappy if head.starts_with(SNAPPY_FRAMES) => {
                Box::new(snap::read::FrameDecoder::new(file))
            }
            Self::Snappy if head.starts_with(SNAPPY_JAVA) => {
                file.read_exact(&mut [0; 16])?;
                Box::new(Blocks::new(file, Container::SnappyJava))
            }
            Self::Snappy => Box::new(Blocks::new(file, Container::HadoopSnappy)),
        })
    }
}

/// The compression of an output file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    /// `.gz`
    Gzip,
    /// `.bz2`
    Bzip2,
    /// `.deflate`, Hadoop's default.
    Zlib,
}

impl Compression {
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Gzip => Codec::Gzip.suffix(),
            Self::Bzip2 => Codec::Bzip2.suffix(),
            Self::Zlib => Codec::Zlib.suffix(),
        }
    }

    pub(crate) fn writer(self, file: Box<dyn NewFile>) -> Box<dyn NewFile> {
        match self {
            Self::Gzip => Box::new(GzEncoder::new(file, flate2::Compression::default())),
            Self::Bzip2 => Box::new(BzEncoder::new(file, bzip2::Compression::default())),
            Self::Zlib => Box::new(ZlibEncoder::new(file, flate2::Compression::default())),
        }
    }
}

macro_rules! new_file {
    ($($encoder:ident),*) => {$(
        impl NewFile for $encoder<Box<dyn NewFile>> {
            fn finish(self: Box<Self>) -> io::Result<()> {
                $encoder::finish(*self)?.finish()
            }
        }
    )*};
}
new_file!(GzEncoder, BzEncoder, ZlibEncoder);
