//! The names and headers of segment files.

use bytes::Bytes;

use crate::{FileInfo, Identity};

/// The header's size; batches begin after it.
pub(crate) const HEADER_BYTES: u64 = 64;
const MAGIC: &[u8; 8] = b"QRTELOG2";
const CHECKSUM_AT: usize = HEADER_BYTES as usize - 4;

/// The file name of a segment, such as `000012.log`.
pub(crate) fn name(number: u64) -> String {
    format!("{number:06}.log")
}

/// The name of a preallocated segment, such as `000013.prepared`. This file is created only after
/// the preceding segment has been started, so recovery can use it to detect that the newest segment
/// is missing.
pub(crate) fn prepared_name(number: u64) -> String {
    format!("{number:06}.prepared")
}

/// Returns the segment numbers of the files that follow the naming scheme `name`, in ascending
/// order.
pub(crate) fn numbers(files: &[FileInfo], name: impl Fn(u64) -> String) -> Vec<u64> {
    let number = |file: &FileInfo| {
        let number = file.name.split('.').next()?.parse().ok()?;
        (name(number) == file.name).then_some(number)
    };
    let mut numbers: Vec<u64> = files.iter().filter_map(number).collect();
    numbers.sort_unstable();
    numbers
}

/// The seed for a segment's checksums. Because of the seed, data left over from another segment or
/// another incarnation of the directory fails its checksum.
pub(crate) fn seed(identity: &Identity, number: u64) -> u32 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&identity.incarnation.0.to_be_bytes());
    bytes[8..].copy_from_slice(&number.to_be_bytes());
    crc32c::crc32c(&bytes)
}

/// The reason why a segment's header was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BadHeader {
    /// The header is damaged or was never written.
    Unreadable(&'static str),
    /// The header is intact but does not belong in this file, which means that the file was copied
    /// or moved here.
    Foreign(&'static str),
}

impl BadHeader {
    /// A description of the problem.
    pub(crate) fn what(self) -> &'static str {
        let (Self::Unreadable(what) | Self::Foreign(what)) = self;
        what
    }
}

/// A decoded segment header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    /// The segment's number.
    pub(crate) number: u64,
    /// The number of the segment's first batch.
    pub(crate) first_batch: u64,
    /// The oldest segment that was still needed when this one was started.
    pub(crate) oldest: u64,
}

impl Header {
    /// ```text
    /// magic 8 | cluster 8 | node 8 | incarnation 8 | number 8 | first batch 8 | oldest 8 | zeros 4 | CRC-32C 4
    /// ```
    pub(crate) fn encode(&self, identity: &Identity) -> Bytes {
        let mut header = Vec::with_capacity(HEADER_BYTES as usize);
        header.extend_from_slice(MAGIC);
        for word in [
            identity.cluster.0,
            identity.node.0,
            identity.incarnation.0,
            self.number,
            self.first_batch,
            self.oldest,
        ] {
            header.extend_from_slice(&word.to_be_bytes());
        }
        header.resize(CHECKSUM_AT, 0);
        let checksum = crc32c::crc32c(&header);
        header.extend_from_slice(&checksum.to_be_bytes());
        header.into()
    }

    /// Decodes and validates the header of the segment with the given number.
    pub(crate) fn read(header: &[u8], identity: &Identity, number: u64) -> Result<Self, BadHeader> {
        use BadHeader::{Foreign, Unreadable};
        let whole = header.len() == HEADER_BYTES as usize;
        if !whole || header.iter().all(|byte| *byte == 0) {
            return Err(Unreadable("the header was never written"));
        }
        let word = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&header[at..at + 8]);
            u64::from_be_bytes(bytes)
        };
        if header[CHECKSUM_AT..] != crc32c::crc32c(&header[..CHECKSUM_AT]).to_be_bytes() {
            return Err(Unreadable("the header fails its checksum"));
        }
        if &header[..8] != MAGIC {
            return Err(Foreign("the header has a format that this build does not support"));
        }
        if [word(8), word(16), word(24)]
            != [identity.cluster.0, identity.node.0, identity.incarnation.0]
        {
            return Err(Foreign("the segment belongs to another cluster, node or data directory"));
        }
        if word(32) != number {
            return Err(Foreign("the segment number in the header does not match the file name"));
        }
        Ok(Self { number, first_batch: word(40), oldest: word(48) })
    }
}
