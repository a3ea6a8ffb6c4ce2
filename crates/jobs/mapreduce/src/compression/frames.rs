//! Reads all frames of a zstd, LZ4 or zlib file. The libraries stop at the end of each frame, but `cat`,
//! `pzstd` and log rotation write several.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use flate2::bufread::ZlibDecoder;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::storage::Reader;

/// The largest window that the `zstd` command accepts by default.
const WINDOW_BYTES_MAX: u64 = 128 << 20;

pub(super) struct Zstd {
    file: BufReader<Reader>,
    decoder: FrameDecoder,
    is_in_frame: bool,
}

impl Zstd {
    pub(super) fn new(file: Reader) -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(WINDOW_BYTES_MAX);
        Self { file: BufReader::new(file), decoder, is_in_frame: false }
    }

    fn start_frame(&mut self) -> io::Result<()> {
        match self.decoder.reset(&mut self.file) {
            Ok(()) => self.is_in_frame = true,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => {
                let skipped = io::copy(&mut (&mut self.file).take(length.into()), &mut io::sink())?;
                if skipped < length.into() {
                    return Err(ErrorKind::UnexpectedEof.into());
                }
            }
            Err(error) => return Err(undecodable(error)),
        }
        Ok(())
    }

    fn end_frame(&mut self) -> io::Result<()> {
        self.is_in_frame = false;
        match self.decoder.get_checksum_from_data() {
            stored @ Some(_) if stored != self.decoder.get_calculated_checksum() => {
                Err(undecodable("a frame fails its checksum"))
            }
            _ => Ok(()),
        }
    }
}

fn undecodable(cause: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("its zstd data cannot be decoded: {cause}"))
}

impl Read for Zstd {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.is_in_frame {
                if self.file.fill_buf()?.is_empty() {
                    return Ok(0);
                }
                self.start_frame()?;
            } else if self.decoder.can_collect() > 0 {
                return self.decoder.read(buffer);
            } else if self.decoder.is_finished() {
                self.end_frame()?;
            } else {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                self.decoder.decode_blocks(&mut self.file, one).map_err(undecodable)?;
            }
        }
    }
}

pub(super) struct Lz4(lz4_flex::frame::FrameDecoder<BufReader<Reader>>);

impl Lz4 {
    pub(super) fn new(file: Reader) -> Self {
        Self(lz4_flex::frame::FrameDecoder::new(BufReader::new(file)))
    }
}

impl Read for Lz4 {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.0.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.0.get_mut().fill_buf()?.is_empty() {
                return Ok(count);
            }
        }
    }
}

pub(super) struct Zlib(ZlibDecoder<BufReader<Reader>>);

impl Zlib {
    pub(super) fn new(file: Reader) -> Self {
        Self(ZlibDecoder::new(BufReader::new(file)))
    }
}

impl Read for Zlib {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.0.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.0.get_mut().fill_buf()?.is_empty() {
                return Ok(count);
            }
            let rest = self.0.reset(BufReader::with_capacity(0, Box::new(io::empty())));
            self.0.reset(rest);
        }
    }
}
