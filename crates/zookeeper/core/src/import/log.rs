//! ZooKeeper's transaction logs, version 2.
//!
//! ```text
//! ZKLG 4 | version 4 | db id 8
//! (Adler-32 of the record 8 | length 4 | record | 'B') ...   then zeros: the file is preallocated
//! record: session 8 | cxid 4 | zxid 8 | time 8 | type 4 | body, and since 3.6 a digest of the tree
//! ```
//!
//! A crash during a write leaves a torn record, which is an incomplete record with no data after
//! it. Any other invalid record is treated as corruption. A missing log file is detected by the gap
//! that it leaves in the zxids.

use super::adler;
use super::{BadFile, ImportedTree};
use crate::command::{SessionId, Zxid};
use crate::wire::{BadPacket, JuteReader};

const MAGIC: i32 = i32::from_be_bytes(*b"ZKLG");
const VERSION: i32 = 2;
const HEADER_BYTES: usize = 16;
const FRAME_BYTES: usize = 12;
const END_OF_RECORD: u8 = b'B';
/// The size of a transaction header: session, cxid, zxid, time and type.
const RECORD_BYTES_MIN: usize = 32;

/// The result of reading a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogRead {
    /// The number of transactions replayed.
    pub replayed: u64,
    /// The number of transactions skipped because the snapshot already contains them.
    pub skipped: u64,
    /// The last transaction in the log, whether or not it was replayed.
    pub last: Option<Zxid>,
    /// The offset of the torn record, if the log ends with one.
    pub torn_at: Option<u64>,
    /// The offset of the last record if the file ends in the middle of it. This indicates that the
    /// file was not copied completely.
    pub cut_at: Option<u64>,
    /// If transactions are missing, the zxids just before and after the gap.
    pub gap: Option<(Zxid, Zxid)>,
}

/// A transaction's header.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) session: SessionId,
    pub(super) zxid: Zxid,
    pub(super) time: i64,
    pub(super) kind: i32,
}

/// Applies all transactions with a zxid greater than `after` to a tree. If an error occurs, the
/// transactions that were already applied are not undone.
pub fn read_log(after: Zxid, bytes: &[u8], tree: &mut ImportedTree) -> Result<LogRead, BadFile> {
    let mut read = LogRead::default();
    // Treat a log without a header as empty. This happens if the server crashed right after
    // creating the file.
    if bytes.iter().take(HEADER_BYTES).all(|byte| *byte == 0) {
        return Ok(read);
    }
    let mut head = JuteReader::new(bytes);
    if (head.int(), head.int()) != (Ok(MAGIC), Ok(VERSION)) {
        let what = "not a ZooKeeper transaction log (format 2)".to_owned();
        return Err(BadFile { at: 0, what });
    }
    let mut at = HEADER_BYTES.min(bytes.len());
    while let Some(record) = next_record(&bytes[at..]) {
        let bad = |what: &str| BadFile { at: at as u64, what: what.to_owned() };
        let record = match record {
            Ok(record) => record,
            Err(Broken::Torn) => {
                read.torn_at = Some(at as u64);
                break;
            }
            Err(Broken::Cut) => {
                read.cut_at = Some(at as u64);
                break;
            }
            Err(Broken::Damaged(what)) => return Err(bad(what)),
        };
        replay_record(after, record, tree, &mut read).map_err(|BadPacket(what)| bad(what))?;
        at += FRAME_BYTES + record.len() + 1;
    }
    Ok(read)
}

/// The reason why a record cannot be read.
enum Broken {
    /// The server crashed while it was writing the record.
    Torn,
    /// The file ends in the middle of the record.
    Cut,
    Damaged(&'static str),
}

/// Returns the next record, or `None` at the end of the log.
fn next_record(rest: &[u8]) -> Option<Result<&[u8], Broken>> {
    let frame = rest.get(..FRAME_BYTES).unwrap_or(rest);
    let is_end = frame.iter().all(|byte| *byte == 0);
    let record = if is_end { Err(Broken::Torn) } else { whole_record(rest) };
    match record {
        Err(Broken::Torn | Broken::Cut) if has_later_record(rest) => {
            Some(Err(Broken::Damaged("a record is damaged, and others follow")))
        }
        _ if is_end => None,
        record => Some(record),
    }
}

fn whole_record(rest: &[u8]) -> Result<&[u8], Broken> {
    let mut input = JuteReader::new(rest);
    let (Ok(checksum), Ok(length)) = (input.long(), input.int()) else { return Err(Broken::Cut) };
    let length =
        usize::try_from(length).map_err(|_| Broken::Damaged("a record has a negative length"))?;
    let behind = rest.get(FRAME_BYTES..).and_then(|behind| behind.split_at_checked(length));
    match behind {
        Some((record, [END_OF_RECORD, ..])) if adler(record) == checksum => Ok(record),
        Some((_, [END_OF_RECORD, ..])) => Err(Broken::Damaged("a record fails its checksum")),
        Some((_, [_, ..])) => Err(Broken::Torn),
        _ => Err(Broken::Cut),
    }
}

/// Whether a valid record starts at any later offset in `rest`. If so, the log does not end here.
fn has_later_record(rest: &[u8]) -> bool {
    let written = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let is_record = |at: usize| {
        let rest = &rest[at..written];
        let length = rest.get(8..FRAME_BYTES).and_then(|length| length.try_into().ok());
        let length = length.map_or(0, u32::from_be_bytes) as usize;
        // Run the two cheap checks first, because they rule out most offsets.
        length >= RECORD_BYTES_MIN
            && rest.get(FRAME_BYTES + length) == Some(&END_OF_RECORD)
            && whole_record(rest).is_ok()
    };
    (1..written).any(is_record)
}

/// Replays the record's transaction if its zxid is greater than `after`.
fn replay_record(
    after: Zxid,
    record: &[u8],
    tree: &mut ImportedTree,
    read: &mut LogRead,
) -> Result<(), BadPacket> {
    let mut input = JuteReader::new(record);
    let session = SessionId(input.long()?);
    input.int()?;
    let zxid = Zxid(input.long()?);
    let time = input.long()?;
    let kind = input.int()?;
    read.last = Some(zxid);
    if zxid <= after {
        read.skipped += 1;
        return Ok(());
    }
    if !follows(tree.replayed, zxid) {
        read.gap.get_or_insert((tree.replayed, zxid));
    }
    tree.replayed = zxid;
    tree.last_zxid = tree.last_zxid.max(zxid);
    tree.replay(Header { session, zxid, time, kind }, &mut input)?;
    read.replayed += 1;
    Ok(())
}

/// Whether two zxids are consecutive. The upper half of a zxid is the leader's epoch, and the lower
/// half restarts at 1 in each epoch.
fn follows(before: Zxid, next: Zxid) -> bool {
    let begins = next.0 >> 32 > before.0 >> 32 && next.0 as u32 == 1;
    begins || next.0 <= before.0.saturating_add(1)
}
