//! Compressed input and output files, recognised by their suffix as in Hadoop.

use std::io;

use bzip2::write::BzEncoder;
use flate2::write::{GzEncoder, ZlibEncoder};
use serde::{Deserialize, Serialize};

use crate::storage::{NewFile, Reader};

/// The compression of a whole file.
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
    pub(crate) fn of(path: &str) -> Option<Self> {
        [Self::Gzip, Self::Bzip2, Self::Zlib].into_iter().find(|it| path.ends_with(it.suffix()))
    }

    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Gzip => ".gz",
            Self::Bzip2 => ".bz2",
            Self::Zlib => ".deflate",
        }
    }

    pub(crate) fn reader(self, file: Reader) -> Reader {
        match self {
            Self::Gzip => Box::new(flate2::read::MultiGzDecoder::new(file)),
            Self::Bzip2 => Box::new(bzip2::read::MultiBzDecoder::new(file)),
            Self::Zlib => Box::new(flate2::read::ZlibDecoder::new(file)),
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
