//! Reads etcd's write-ahead log (`member/wal`). etcd acknowledges a write once it is logged and
//! updates the database later, so the log can contain writes that are not yet in the database.
//!
//! ```text
//! 0000000000000002-00000000000003e8.wal      number of the file, index of its first entry, both hexadecimal
//!
//! (length 8 | record | zeros to a multiple of 8) ...      then zeros: the file is preallocated
//! length     little-endian; the lower 56 bits hold the record size, and the upper 8 bits
//!            hold the padding size with the highest bit set
//! record     protobuf: type 1, CRC-32C 2, data 3; the checksum is cumulative across records and files
//! ```
//!
//! After a leader change, the log can contain several entries with the same index. In that case,
//! the last one is used. The caller is responsible for file I/O.

use bytes::Bytes;
use prost::Message;
use thiserror::Error;

/// The size of a disk sector. A torn write leaves entire sectors filled with zeros.
const SECTOR_BYTES: usize = 512;
const FRAME_BYTES: usize = 8;

mod kind {
    pub(super) const METADATA: i64 = 1;
    pub(super) const ENTRY: i64 = 2;
    pub(super) const STATE: i64 = 3;
    pub(super) const CHECKSUM: i64 = 4;
    pub(super) const SNAPSHOT: i64 = 5;
}

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// An entry of etcd's Raft log.
#[derive(Clone, PartialEq, Message)]
pub(super) struct WalEntry {
    /// The entry type, which is 0 for a request or an empty entry. Any other value indicates a
    /// membership change.
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct HardState {
    #[prost(uint64, tag = "3")]
    commit: u64,
}

/// Why a log cannot be imported.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum WalError {
    #[error("byte {at}: {what}")]
    Damaged { at: usize, what: &'static str },
    #[error("the database ends with entry {applied}, and the log goes on with entry {index}")]
    Gap { applied: u64, index: u64 },
    #[error("file {number} is missing")]
    Missing { number: u64 },
    #[error("entry {index} contains an unknown request")]
    Unknown { index: u64 },
}

/// Selects and sorts the files that may contain entries after `applied`.
pub fn wal_files(
    names: impl IntoIterator<Item = String>,
    applied: u64,
) -> Result<Vec<String>, WalError> {
    let mut files: Vec<(u64, u64, String)> = names.into_iter().filter_map(numbered).collect();
    files.sort_unstable();
    let later = files.partition_point(|(_, first, _)| *first <= applied + 1);
    if later == 0
        && let Some((_, index, _)) = files.first()
    {
        return Err(WalError::Gap { applied, index: *index });
    }
    files.drain(..later.saturating_sub(1));
    if let Some(pair) = files.windows(2).find(|pair| pair[1].0 != pair[0].0 + 1) {
        return Err(WalError::Missing { number: pair[0].0 + 1 });
    }
    Ok(files.into_iter().map(|(.., name)| name).collect())
}

fn numbered(name: String) -> Option<(u64, u64, String)> {
    let (number, index) = name.strip_suffix(".wal")?.split_once('-')?;
    let hexadecimal = |digits| u64::from_str_radix(digits, 16).ok();
    Some((hexadecimal(number)?, hexadecimal(index)?, name))
}

/// The log entries that have not been applied to the database.
#[derive(Debug)]
pub struct Wal {
    pub(super) applied: u64,
    pub(super) entries: Vec<WalEntry>,
    /// The commit index recorded by the member.
    pub(super) commit: u64,
    checksum: Option<u32>,
}

impl Wal {
    /// Creates a reader for the entries after `applied`.
    pub fn after(applied: u64) -> Self {
        Self { applied, entries: Vec::new(), commit: 0, checksum: None }
    }

    /// Reads the next file. Only the last file may end with a torn record.
    pub fn read(&mut self, bytes: &[u8], is_last: bool) -> Result<(), WalError> {
        let mut at = 0;
        while let Some(frame) = Frame::read(&bytes[at..]) {
            let damaged = |what| WalError::Damaged { at, what };
            let end = frame.end();
            let Some(content) = bytes[at..].get(FRAME_BYTES..end) else {
                return if is_last { Ok(()) } else { Err(damaged("a record ends early")) };
            };
            match self.take(&content[..frame.bytes]) {
                Ok(()) => at += end,
                Err(WalError::Damaged { .. }) if is_last && is_torn(at + FRAME_BYTES, content) => {
                    return Ok(());
                }
                Err(WalError::Damaged { what, .. }) => return Err(damaged(what)),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), WalError> {
        let damaged = |what| WalError::Damaged { at: 0, what };
        let Record { kind, checksum, data } =
            Record::decode(bytes).map_err(|_| damaged("a record is malformed"))?;
        if kind == kind::CHECKSUM {
            // Each file starts with the final checksum of the previous file.
            let is_continuous = self.checksum.is_none_or(|before| before == checksum);
            self.checksum = Some(checksum);
            return if is_continuous {
                Ok(())
            } else {
                Err(damaged("the file before this one lacks its end"))
            };
        }
        let before = self.checksum.unwrap_or_default();
        if crc32c::crc32c_append(before, &data) != checksum {
            return Err(damaged("a record fails its checksum"));
        }
        self.checksum = Some(checksum);
        let unread = |_| damaged("a record is malformed");
        match kind {
            kind::ENTRY => self.entry(WalEntry::decode(data).map_err(unread)?),
            kind::STATE => {
                self.commit = HardState::decode(data).map_err(unread)?.commit;
                Ok(())
            }
            kind::METADATA | kind::SNAPSHOT => Ok(()),
            _ => Err(damaged("a record of an unknown type")),
        }
    }

    fn entry(&mut self, entry: WalEntry) -> Result<(), WalError> {
        let Some(ahead) = entry.index.checked_sub(self.applied + 1) else {
            self.entries.clear();
            return Ok(());
        };
        if ahead > self.entries.len() as u64 {
            let applied = self.applied + self.entries.len() as u64;
            return Err(WalError::Gap { applied, index: entry.index });
        }
        self.entries.truncate(ahead as usize);
        self.entries.push(entry);
        Ok(())
    }
}

/// A record's length and padding.
struct Frame {
    bytes: usize,
    zeros: usize,
}

impl Frame {
    /// Parses a record's frame. Returns `None` at the end of the written data.
    fn read(rest: &[u8]) -> Option<Self> {
        let length = u64::from_le_bytes(*rest.first_chunk()?);
        let zeros = if length >> 63 == 1 { (length >> 56 & 7) as usize } else { 0 };
        (length != 0).then_some(Self { bytes: (length & ((1 << 56) - 1)) as usize, zeros })
    }

    fn end(&self) -> usize {
        FRAME_BYTES.saturating_add(self.bytes).saturating_add(self.zeros)
    }
}

/// Whether a record was only partly written, which is assumed if one of its sectors contains only
/// zeros.
fn is_torn(begins: usize, record: &[u8]) -> bool {
    let (first, rest) = record.split_at(record.len().min(SECTOR_BYTES - begins % SECTOR_BYTES));
    let is_empty = |sector: &[u8]| !sector.is_empty() && sector.iter().all(|byte| *byte == 0);
    is_empty(first) || rest.chunks(SECTOR_BYTES).any(is_empty)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A test helper that writes log files in etcd's format.
    #[derive(Default)]
    pub(in crate::db) struct Writer {
        pub(in crate::db) bytes: Vec<u8>,
        checksum: u32,
    }

    impl Writer {
        /// Creates a writer for the next file of the log.
        pub(in crate::db) fn next(&self) -> Self {
            let mut next = Self { bytes: Vec::new(), checksum: self.checksum };
            next.frame(&Record {
                kind: kind::CHECKSUM,
                checksum: self.checksum,
                data: Bytes::new(),
            });
            next
        }

        pub(in crate::db) fn entry(&mut self, term: u64, index: u64, data: impl Into<Bytes>) {
            let entry = WalEntry { kind: 0, term, index, data: data.into() };
            self.record(kind::ENTRY, entry.encode_to_vec());
        }

        pub(in crate::db) fn commit(&mut self, commit: u64) {
            self.record(kind::STATE, HardState { commit }.encode_to_vec());
        }

        fn record(&mut self, kind: i64, data: Vec<u8>) {
            self.checksum = crc32c::crc32c_append(self.checksum, &data);
            self.frame(&Record { kind, checksum: self.checksum, data: data.into() });
        }

        fn frame(&mut self, record: &Record) {
            let mut record = record.encode_to_vec();
            let zeros = record.len().wrapping_neg() % 8;
            let padded = if zeros == 0 { 0 } else { (0x80 | zeros as u64) << 56 };
            self.bytes.extend((record.len() as u64 | padded).to_le_bytes());
            record.resize(record.len() + zeros, 0);
            self.bytes.extend(record);
        }
    }

    fn entries(wal: &Wal) -> Vec<(u64, u64)> {
        wal.entries.iter().map(|entry| (entry.index, entry.term)).collect()
    }

    /// KV-8: applied entries are skipped, and a later entry replaces an earlier one with the same index, even across
    /// files.
    #[test]
    fn the_entries_after_the_database_are_found() {
        let mut first = Writer::default().next();
        (1..=6).for_each(|index| first.entry(1, index, vec![b'x'; 3 * index as usize]));
        first.commit(4);
        let mut second = first.next();
        second.entry(2, 5, "another leader's");
        second.entry(2, 6, "too");
        second.bytes.resize(second.bytes.len() + 100, 0);
        let mut wal = Wal::after(3);
        wal.read(&first.bytes, false).unwrap();
        assert_eq!(entries(&wal), [(4, 1), (5, 1), (6, 1)]);
        wal.read(&second.bytes, true).unwrap();
        assert_eq!((entries(&wal), wal.commit), (vec![(4, 1), (5, 2), (6, 2)], 4));
        let mut late = Wal::after(1);
        assert_eq!(late.read(&second.bytes, true), Err(WalError::Gap { applied: 1, index: 5 }));
    }

    #[test]
    fn a_torn_tail_is_dropped_and_corruption_is_refused() {
        let mut writer = Writer::default().next();
        writer.entry(1, 1, "whole");
        let whole = writer.bytes.len();
        writer.entry(1, 2, vec![b'x'; 2_000]);
        let read = |bytes: &[u8], is_last| {
            let mut wal = Wal::after(0);
            wal.read(bytes, is_last).map(|()| wal.entries.len())
        };
        assert_eq!(read(&writer.bytes, true), Ok(2));
        let cut = &writer.bytes[..whole + 900];
        assert_eq!((read(cut, true), read(cut, false).is_err()), (Ok(1), true));
        let mut torn = writer.bytes.clone();
        torn[whole + 900..].fill(0);
        assert_eq!((read(&torn, true), read(&torn, false).is_err()), (Ok(1), true));
        let mut damaged = writer.bytes.clone();
        damaged[whole + 900] ^= 1;
        let what = "a record fails its checksum";
        assert_eq!(read(&damaged, true), Err(WalError::Damaged { at: whole, what }));
    }

    #[test]
    fn files_are_chosen_by_their_names() {
        let name = |number: u64, index: u64| format!("{number:016x}-{index:016x}.wal");
        let names = [name(2, 0x300), name(0, 0), name(1, 0x200), "0.tmp".to_owned()];
        let chosen = |applied| wal_files(names.clone(), applied);
        assert_eq!(chosen(5).unwrap(), [name(0, 0), name(1, 0x200), name(2, 0x300)]);
        assert_eq!(chosen(0x1fe).unwrap().len(), 3);
        assert_eq!(chosen(0x1ff).unwrap(), [name(1, 0x200), name(2, 0x300)]);
        assert_eq!(chosen(0x999).unwrap(), [name(2, 0x300)]);
        assert_eq!(wal_files([name(3, 9)], 5), Err(WalError::Gap { applied: 5, index: 9 }));
        let holes = wal_files([name(3, 1), name(5, 9)], 0);
        assert_eq!(holes, Err(WalError::Missing { number: 4 }));
    }
}
