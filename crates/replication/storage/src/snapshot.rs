//! Snapshot files. They are written in parallel with the log, in chunks that are checksummed and synced individually.
//! Each group keeps one finished snapshot.
//!
//! ```text
//! header   magic 8 | cluster 8 | group 8 | index 8 | term 8 | membership bytes 4 | membership | CRC 4
//! pieces   bytes 4 | CRC 4 | bytes ...
//! end      0 (4)   | CRC of the total 4 | total bytes 8
//! ```
//!
//! The caller decides when to take a snapshot and what it contains.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, EntryId, GroupId, LogIndex, NodeId, SnapshotInput, SnapshotMeta, SnapshotOutput,
    Term, Time, WireReader, WireWriter,
};

use crate::disk::{is_full, is_shortage};
use crate::log_scan::read_at;
use crate::{Disk, FileInfo, Identity, OpenError, Operation, Storage, StorageEvent, Ticket};

const MAGIC: &[u8; 8] = b"QRTESNP1";
pub(crate) const PIECE_HEADER_BYTES: u64 = 8;
const END_BYTES: u64 = 16;
/// An upper bound on the header size, including the membership.
const HEADER_BYTES_MAX: usize = 1 << 16;
/// How long to wait before opening a snapshot again after a shortage.
const SHORTAGE_DELAY: Duration = Duration::from_millis(20);

/// The snapshot files of a node.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    finished: BTreeMap<GroupId, File>,
    /// Damaged snapshot files. Each is kept until its group has a new snapshot.
    damaged: BTreeMap<GroupId, Vec<String>>,
    unfinished: BTreeMap<GroupId, File>,
    /// A counter that gives each unfinished file a unique name.
    begun: u64,
    pending: BTreeMap<Ticket, Pending>,
    /// Completion events that are being held back to enforce the rate limit on writes.
    paced: VecDeque<(Time, StorageEvent)>,
    /// The earliest time to report the next completion.
    free_at: Time,
    /// The verified files that could not be opened because of a shortage, and when to try again.
    unopened: VecDeque<(Time, GroupId, String)>,
}

/// The location of a chunk of a snapshot.
#[derive(Clone, Copy, Debug)]
struct Piece {
    /// The offset in the content.
    start: u64,
    /// The offset in the file.
    at: u64,
    length: u32,
}

/// A snapshot file and its chunk index.
#[derive(Clone, Debug)]
struct File {
    meta: SnapshotMeta,
    name: String,
    pieces: Vec<Piece>,
    /// The size of the content in bytes.
    bytes: u64,
    /// The file offset of the next chunk.
    end: u64,
}

/// A finished snapshot that is unreadable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DamagedFile {
    pub(crate) group: GroupId,
    /// The snapshot's last entry, according to its file name.
    pub(crate) last: EntryId,
    pub(crate) file: String,
    pub(crate) byte: u64,
    pub(crate) what: String,
}

/// What to do when an operation completes.
#[derive(Debug)]
enum Pending {
    /// Report nothing.
    Begun { group: GroupId, name: String },
    /// Report that the content is written up to `end`.
    Written { group: GroupId, name: String, end: u64, bytes: u32 },
    /// The trailer is durable, so rename the file.
    Ended { group: GroupId, file: File },
    /// The file is renamed, so report it as finished.
    Renamed { group: GroupId, file: File },
    /// Deliver the requested part of the chunk, so that it can be sent to a member.
    Piece { group: GroupId, meta: SnapshotMeta, part: Part, to: NodeId },
    /// Verify a chunk of a snapshot that is about to be loaded.
    Checked { group: GroupId, name: String, piece: usize },
    /// The finished file has been set aside, so `next` may take its name.
    SetAside { group: GroupId, next: Option<File> },
}

/// The part of a chunk to send to a member. The whole chunk is read to verify its checksum.
#[derive(Debug)]
struct Part {
    /// The part's offset in the content.
    offset: u64,
    /// The part's offset in the chunk.
    skipped: usize,
    bytes_max: usize,
    /// The total size of the content.
    total: u64,
}

/// Returns the file name of a finished snapshot. The name contains the group, index and term, as in
/// `snapshot-1-4711-3.snap`.
pub fn finished_name(group: GroupId, last: EntryId) -> String {
    format!("snapshot-{}-{}-{}.snap", group.0, last.index, last.term)
}

/// Returns the file name of the last snapshot that a group has set aside, as in
/// `snapshot-1.diverged`.
pub fn diverged_name(group: GroupId) -> String {
    format!("snapshot-{}.diverged", group.0)
}

/// Parses the file name of a finished snapshot.
fn parse_finished_name(name: &str) -> Option<(GroupId, EntryId)> {
    let mut words = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?.split('-');
    let mut number = || words.next()?.parse::<u64>().ok();
    let group = GroupId(number()?);
    let last = EntryId::new(LogIndex(number()?), Term(number()?));
    (finished_name(group, last) == name).then_some((group, last))
}

impl Snapshots {
    /// The metadata and size of a group's newest finished snapshot.
    pub(crate) fn newest(&self, group: GroupId) -> Option<(SnapshotMeta, u64)> {
        self.finished.get(&group).map(|file| (file.meta.clone(), file.bytes))
    }

    /// All groups that have a snapshot.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.finished.keys().copied()
    }

    /// When the next delayed completion or retry is due.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let retry = self.unopened.front().map(|(at, ..)| *at);
        self.paced.front().map(|(at, _)| *at).into_iter().chain(retry).min()
    }

    /// Finds and verifies each group's newest intact snapshot. Also returns any newer snapshots
    /// that are damaged, and the names of the files that are outdated or unfinished.
    pub(crate) fn open<D: Disk>(
        disk: &D,
        identity: &Identity,
        files: &[FileInfo],
    ) -> Result<(Self, Vec<DamagedFile>, Vec<String>), OpenError> {
        let mut of_groups: BTreeMap<GroupId, Vec<EntryId>> = BTreeMap::new();
        for (group, last) in files.iter().filter_map(|file| parse_finished_name(&file.name)) {
            of_groups.entry(group).or_default().push(last);
        }
        let mut snapshots = Self::default();
        let mut damaged = Vec::new();
        let mut unneeded: Vec<String> = files.iter().map(|file| file.name.clone()).collect();
        unneeded.retain(|name| name.ends_with(".unfinished"));
        for (group, mut lasts) in of_groups {
            lasts.sort_unstable();
            while let Some(last) = lasts.pop() {
                match scan(disk, identity, group, last) {
                    Ok(file) => {
                        snapshots.finished.insert(group, file);
                        break;
                    }
                    Err(OpenError::DamagedSnapshot { file, byte, what }) => {
                        damaged.push(DamagedFile { group, last, file, byte, what });
                    }
                    Err(error) => return Err(error),
                }
            }
            unneeded.extend(lasts.into_iter().map(|last| finished_name(group, last)));
        }
        Ok((snapshots, damaged, unneeded))
    }

    /// Keeps a damaged snapshot until the group has a replacement.
    pub(crate) fn keep_damaged(&mut self, group: GroupId, name: String) {
        self.damaged.entry(group).or_default().push(name);
    }

    /// Whether `name` is the group's current unfinished snapshot.
    fn is_current(&self, group: GroupId, name: &str) -> bool {
        self.unfinished.get(&group).is_some_and(|file| file.name == name)
    }

    /// Called when a chunk write fails. If the file's trailer is already being written, cancels the
    /// rename that would follow. Returns whether a rename was cancelled.
    fn stop_ending(&mut self, name: &str) -> bool {
        let ends = |pending: &&mut Pending| matches!(pending, Pending::Ended { file, .. } if file.name == name);
        let Some(pending) = self.pending.values_mut().find(ends) else { return false };
        if let Pending::Ended { group, .. } = pending {
            *pending = Pending::Begun { group: *group, name: name.to_string() };
        }
        true
    }
}

/// Verifies a snapshot chunk by chunk and builds its chunk index.
fn scan<D: Disk>(
    disk: &D,
    identity: &Identity,
    group: GroupId,
    last: EntryId,
) -> Result<File, OpenError> {
    let name = finished_name(group, last);
    let damaged = |byte: u64, what: &str| OpenError::DamagedSnapshot {
        file: name.clone(),
        byte,
        what: what.to_string(),
    };
    let head = read_at(disk, &name, 0, HEADER_BYTES_MAX)?;
    let (found, meta, mut at) =
        read_header(&head, identity).ok_or_else(|| damaged(0, "its header is unreadable"))?;
    if (found, meta.last) != (group, last) {
        return Err(damaged(0, "its header does not match its file name"));
    }
    let mut pieces = Vec::new();
    let mut content = 0;
    loop {
        let frame = read_at(disk, &name, at, END_BYTES as usize)?;
        if frame.len() < PIECE_HEADER_BYTES as usize {
            return Err(damaged(at, "it ends early"));
        }
        let length = u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]);
        if length == 0 {
            if frame != end_frame(content) {
                return Err(damaged(at, "its trailer does not match its content"));
            }
            return Ok(File { meta, name, pieces, bytes: content, end: at });
        }
        let whole = read_at(disk, &name, at, (PIECE_HEADER_BYTES + u64::from(length)) as usize)?;
        if read_piece(&whole.into()).is_none() {
            return Err(damaged(at, "a piece fails its checksum"));
        }
        pieces.push(Piece { start: content, at, length });
        content += u64::from(length);
        at += PIECE_HEADER_BYTES + u64::from(length);
    }
}

pub(crate) fn header(cluster: ClusterId, group: GroupId, meta: &SnapshotMeta) -> Bytes {
    let mut out = WireWriter::default();
    out.raw(MAGIC);
    out.u64(cluster.0);
    out.u64(group.0);
    out.entry_id(meta.last);
    out.bytes(&meta.membership);
    let body = out.finish();
    let checksum = crc32c::crc32c(&body);
    [&body[..], &checksum.to_be_bytes()].concat().into()
}

/// Decodes the group, the metadata and the offset of the first chunk.
pub(crate) fn read_header(
    head: &[u8],
    identity: &Identity,
) -> Option<(GroupId, SnapshotMeta, u64)> {
    let mut input = WireReader::from_slice(head);
    let magic: [u8; 8] = input.array().ok()?;
    let cluster = input.u64().ok()?;
    let group = GroupId(input.u64().ok()?);
    let meta = SnapshotMeta { last: input.entry_id().ok()?, membership: input.shared().ok()? };
    let body = 8 + 8 + 8 + 16 + 4 + meta.membership.len();
    let checksum = input.u32().ok()?;
    let good = &magic == MAGIC
        && cluster == identity.cluster.0
        && checksum == crc32c::crc32c(&head[..body]);
    good.then_some((group, meta, body as u64 + 4))
}

pub(crate) fn end_frame(content: u64) -> [u8; END_BYTES as usize] {
    let total = content.to_be_bytes();
    let mut frame = [0; END_BYTES as usize];
    frame[4..8].copy_from_slice(&crc32c::crc32c(&total).to_be_bytes());
    frame[8..].copy_from_slice(&total);
    frame
}

pub(crate) fn piece_frame(bytes: &[u8]) -> Bytes {
    let mut frame = Vec::with_capacity(bytes.len() + PIECE_HEADER_BYTES as usize);
    frame.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    frame.extend_from_slice(&crc32c::crc32c(bytes).to_be_bytes());
    frame.extend_from_slice(bytes);
    frame.into()
}

/// Verifies a chunk's frame and returns its content.
pub(crate) fn read_piece(frame: &Bytes) -> Option<Bytes> {
    let length = u32::from_be_bytes(frame.get(..4)?.try_into().ok()?) as usize;
    let checksum = u32::from_be_bytes(frame.get(4..8)?.try_into().ok()?);
    let bytes = frame.get(8..length.checked_add(8)?)?;
    (crc32c::crc32c(bytes) == checksum).then(|| frame.slice(8..8 + length))
}

/// Verifies a finished snapshot and returns its group, metadata and size. Returns `None` if `name`
/// is not the name of a finished snapshot.
pub(crate) fn inspect<D: Disk>(
    disk: &D,
    identity: &Identity,
    name: &str,
) -> Option<Result<(GroupId, SnapshotMeta, u64), OpenError>> {
    let (group, last) = parse_finished_name(name)?;
    Some(scan(disk, identity, group, last).map(|file| (group, file.meta, file.bytes)))
}

impl<D: Disk> Storage<D> {
    /// Starts a snapshot operation. The result arrives as a [`StorageEvent::Snapshot`].
    pub fn snapshot(&mut self, group: GroupId, work: SnapshotOutput, out: &mut Vec<StorageEvent>) {
        match work {
            SnapshotOutput::Begin { meta } => self.begin_snapshot(group, meta),
            SnapshotOutput::Write { offset, bytes } => self.write_piece(group, offset, &bytes, out),
            SnapshotOutput::Finish => self.finish_snapshot(group),
            SnapshotOutput::Read { offset, bytes_max, to } => {
                self.read_snapshot(group, offset, bytes_max, to, out);
            }
            SnapshotOutput::Load => self.check_piece(group, 0, out),
            SnapshotOutput::SetAside => self.set_aside(group),
        }
    }

    fn set_aside(&mut self, group: GroupId) {
        let Some(File { name, .. }) = self.snapshots.finished.remove(&group) else { return };
        let rename = Operation::Rename { from: name, to: diverged_name(group) };
        self.then(rename, Pending::SetAside { group, next: None });
    }

    fn begin_snapshot(&mut self, group: GroupId, meta: SnapshotMeta) {
        self.discard_unfinished(group);
        self.snapshots.begun += 1;
        let name = format!("snapshot-{}-{}.unfinished", group.0, self.snapshots.begun);
        let data = header(self.identity.cluster, group, &meta);
        let end = data.len() as u64;
        let file = File { meta, name: name.clone(), pieces: Vec::new(), bytes: 0, end };
        self.snapshots.unfinished.insert(group, file);
        let begun = || Pending::Begun { group, name: name.clone() };
        self.then(Operation::Create { name: name.clone(), bytes: 0 }, begun());
        let write = Operation::Write { name: name.clone(), offset: 0, data, sync: false };
        self.then(write, begun());
    }

    /// Deletes the group's unfinished snapshot and ignores its pending operations.
    fn discard_unfinished(&mut self, group: GroupId) {
        let Some(File { name, .. }) = self.snapshots.unfinished.remove(&group) else { return };
        self.submit(Operation::Remove { name });
        self.snapshots.paced.retain(
            |(_, event)| !matches!(event, StorageEvent::Snapshot { group: of, .. } if *of == group),
        );
    }

    fn write_piece(
        &mut self,
        group: GroupId,
        offset: u64,
        bytes: &[u8],
        out: &mut Vec<StorageEvent>,
    ) {
        if let Some(reason) = self.lack_for_snapshot(group, bytes.len() as u64) {
            self.delete_spares();
            self.discard_unfinished(group);
            return out.push(StorageEvent::Snapshot {
                group,
                result: SnapshotInput::Cancelled { reason },
            });
        }
        // Ignore the write if the snapshot was cancelled because the disk is full. The cancellation
        // has already been reported.
        let Some(file) = self.snapshots.unfinished.get_mut(&group) else { return };
        assert_eq!(offset, file.bytes, "the pieces of a snapshot come in order");
        if bytes.is_empty() {
            let result = SnapshotInput::Written { end: offset };
            return out.push(StorageEvent::Snapshot { group, result });
        }
        let at = file.end;
        let length = bytes.len();
        file.pieces.push(Piece { start: offset, at, length: length as u32 });
        file.bytes += length as u64;
        file.end += PIECE_HEADER_BYTES + length as u64;
        let name = file.name.clone();
        let end = file.bytes;
        let data = piece_frame(bytes);
        let write = Operation::Write { name: name.clone(), offset: at, data, sync: true };
        self.then(write, Pending::Written { group, name, end, bytes: length as u32 });
    }

    /// Returns an error message if growing the group's unfinished snapshot by `bytes` would use the space
    /// reserved for another log.
    fn lack_for_snapshot(&self, group: GroupId, bytes: u64) -> Option<String> {
        let least = self.options.free_bytes_of_others;
        if least == 0 || !self.snapshots.unfinished.contains_key(&group) {
            return None;
        }
        let free = self.disk.free_bytes().ok()?;
        let text =
            || format!("the disk is full: {free} bytes are free, and {least} must stay free");
        (free < least.saturating_add(bytes)).then(text)
    }

    /// Writes the trailer. From this point on, the file is kept even if another snapshot is started
    /// with `Begin`.
    fn finish_snapshot(&mut self, group: GroupId) {
        let Some(file) = self.snapshots.unfinished.remove(&group) else { return };
        let name = file.name.clone();
        let offset = file.end;
        let data = Bytes::copy_from_slice(&end_frame(file.bytes));
        let write = Operation::Write { name, offset, data, sync: true };
        self.then(write, Pending::Ended { group, file });
    }

    fn read_snapshot(
        &mut self,
        group: GroupId,
        offset: u64,
        bytes_max: usize,
        to: NodeId,
        out: &mut Vec<StorageEvent>,
    ) {
        let Some(file) = self.snapshots.finished.get(&group) else { return };
        let meta = file.meta.clone();
        let at = file.pieces.partition_point(|piece| piece.start <= offset).saturating_sub(1);
        let Some(Piece { start, at, length }) = file.pieces.get(at).copied() else {
            let bytes = Bytes::new();
            let result = SnapshotInput::Piece { meta, offset: 0, bytes, last: true, to };
            return out.push(StorageEvent::Snapshot { group, result });
        };
        // An offset past the end must have been meant for an older snapshot. The caller will notice
        // the new snapshot and restart the transfer.
        let skipped =
            Some(offset - start).filter(|skipped| *skipped < u64::from(length)).unwrap_or(0);
        let offset = start + skipped;
        let skipped = skipped as usize;
        let total = file.bytes;
        let part = Part { offset, skipped, bytes_max, total };
        let read = read_of_piece(&file.name, at, length);
        self.then(read, Pending::Piece { group, meta, part, to });
    }

    /// Verifies the whole file before loading it, so that damage cannot interrupt a restore. Starts over if a newer
    /// snapshot replaces the file.
    fn check_piece(&mut self, group: GroupId, piece: usize, out: &mut Vec<StorageEvent>) {
        let Some(file) = self.snapshots.finished.get(&group) else { return };
        let name = file.name.clone();
        match file.pieces.get(piece) {
            Some(Piece { at, length, .. }) => {
                let read = read_of_piece(&name, *at, *length);
                self.then(read, Pending::Checked { group, name, piece });
            }
            None => self.load_snapshot(group, out),
        }
    }

    fn load_snapshot(&mut self, group: GroupId, out: &mut Vec<StorageEvent>) {
        let Some(file) = self.snapshots.finished.get(&group) else { return };
        let start = file.pieces.first().map_or(file.end, |piece| piece.at);
        match self.disk.open_at(&file.name, start) {
            Ok(input) => {
                let reader = Box::new(Content { input, piece: Bytes::new(), ended: false });
                let result = SnapshotInput::Loaded { meta: file.meta.clone(), reader };
                out.push(StorageEvent::Snapshot { group, result });
            }
            Err(error) if is_shortage(&error) => {
                let retry = (self.now + SHORTAGE_DELAY, group, file.name.clone());
                self.snapshots.unopened.push_back(retry);
            }
            Err(error) => {
                let reason = format!("{}: {error}", file.name);
                self.fail(reason, out);
            }
        }
    }

    fn then(&mut self, operation: Operation, pending: Pending) {
        let ticket = self.submit(operation);
        self.snapshots.pending.insert(ticket, pending);
    }

    pub(crate) fn advance_snapshot(
        &mut self,
        ticket: Ticket,
        bytes: &Bytes,
        out: &mut Vec<StorageEvent>,
    ) {
        match self.snapshots.pending.remove(&ticket) {
            Some(Pending::Written { group, name, end, bytes }) => {
                self.report_piece(group, &name, end, bytes, out);
            }
            Some(
                Pending::Ended { group, file } | Pending::SetAside { group, next: Some(file) },
            ) => self.name_snapshot(group, file),
            Some(Pending::Renamed { group, file }) => {
                let result = SnapshotInput::Finished { meta: file.meta.clone(), bytes: file.bytes };
                out.push(StorageEvent::Snapshot { group, result });
                self.replace_snapshot(group, file);
            }
            Some(Pending::Piece { group, meta, part, to }) => match read_piece(bytes) {
                Some(piece) => {
                    let Part { offset, skipped, bytes_max, total } = part;
                    let end = skipped.saturating_add(bytes_max.max(1)).min(piece.len());
                    let bytes = piece.slice(skipped..end);
                    let last = offset + bytes.len() as u64 == total;
                    let result = SnapshotInput::Piece { meta, offset, bytes, last, to };
                    out.push(StorageEvent::Snapshot { group, result });
                }
                None => self.fail(format!("snapshot {} fails its checksum", meta.last), out),
            },
            Some(Pending::Checked { group, name, piece }) => {
                if self.snapshots.finished.get(&group).is_none_or(|file| file.name != name) {
                    self.check_piece(group, 0, out);
                } else if read_piece(bytes).is_some() {
                    self.check_piece(group, piece + 1, out);
                } else {
                    self.fail(format!("{name}: piece {piece} fails its checksum"), out);
                }
            }
            Some(Pending::Begun { .. } | Pending::SetAside { .. }) | None => {}
        }
    }

    /// Reports that a chunk has been written. The report is delayed if the rate limit requires it.
    fn report_piece(
        &mut self,
        group: GroupId,
        name: &str,
        end: u64,
        bytes: u32,
        out: &mut Vec<StorageEvent>,
    ) {
        if !self.snapshots.is_current(group, name) {
            return;
        }
        let event = StorageEvent::Snapshot { group, result: SnapshotInput::Written { end } };
        let rate = self.options.snapshot_bytes_per_second.max(1) as f64;
        let at = self.snapshots.free_at.max(self.now);
        self.snapshots.free_at = at + Duration::from_secs_f64(f64::from(bytes) / rate);
        if at <= self.now {
            out.push(event);
        } else {
            self.snapshots.paced.push_back((at, event));
        }
    }

    pub(crate) fn release_snapshot_events(&mut self, out: &mut Vec<StorageEvent>) {
        while self.snapshots.paced.front().is_some_and(|(at, _)| *at <= self.now) {
            out.extend(self.snapshots.paced.pop_front().map(|(_, event)| event));
        }
        let now = self.now;
        while let Some((_, group, name)) = self.snapshots.unopened.pop_front_if(|it| it.0 <= now) {
            match self.snapshots.finished.get(&group) {
                Some(file) if file.name == name => self.load_snapshot(group, out),
                _ => self.check_piece(group, 0, out),
            }
        }
    }

    /// Handles a failed snapshot operation. If the disk is full, the snapshot is cancelled, but the
    /// storage keeps running. Returns false if the error is fatal.
    pub(crate) fn handle_snapshot_error(
        &mut self,
        ticket: Ticket,
        error: &io::Error,
        out: &mut Vec<StorageEvent>,
    ) -> bool {
        let Some(pending) = self.snapshots.pending.remove(&ticket) else { return false };
        let (group, file) = match pending {
            Pending::Begun { group, name } | Pending::Written { group, name, .. } => {
                if !self.snapshots.is_current(group, &name) && !self.snapshots.stop_ending(&name) {
                    // The file was already discarded.
                    return true;
                }
                (group, name)
            }
            Pending::Ended { group, file } => (group, file.name),
            _ => return false,
        };
        if !is_full(error) {
            return false;
        }
        self.delete_spares();
        if self.snapshots.is_current(group, &file) {
            self.discard_unfinished(group);
        } else {
            self.submit(Operation::Remove { name: file });
        }
        let result = SnapshotInput::Cancelled { reason: error.to_string() };
        out.push(StorageEvent::Snapshot { group, result });
        true
    }

    fn name_snapshot(&mut self, group: GroupId, mut file: File) {
        for pending in self.snapshots.pending.values_mut() {
            if let Pending::SetAside { group: of, next } = pending
                && *of == group
            {
                *next = Some(file);
                return;
            }
        }
        let from = std::mem::replace(&mut file.name, finished_name(group, file.meta.last));
        let rename = Operation::Rename { from, to: file.name.clone() };
        self.then(rename, Pending::Renamed { group, file });
    }

    /// Deletes the group's previous snapshot and any damaged ones, now that the new snapshot is
    /// durable.
    fn replace_snapshot(&mut self, group: GroupId, file: File) {
        let name = file.name.clone();
        for damaged in self.snapshots.damaged.remove(&group).unwrap_or_default() {
            if damaged != name {
                self.submit(Operation::Remove { name: damaged });
            }
        }
        if let Some(old) = self.snapshots.finished.insert(group, file)
            && old.name != name
        {
            self.submit(Operation::Remove { name: old.name });
        }
    }
}

fn read_of_piece(name: &str, at: u64, length: u32) -> Operation {
    let length = (PIECE_HEADER_BYTES + u64::from(length)) as usize;
    Operation::Read { name: name.to_string(), offset: at, length }
}

/// Streams a snapshot's content, verifying each chunk before returning it.
struct Content {
    input: Box<dyn Read + Send>,
    /// The unread part of the current chunk.
    piece: Bytes,
    ended: bool,
}

impl Content {
    fn next_piece(&mut self) -> io::Result<()> {
        let mut frame = vec![0; PIECE_HEADER_BYTES as usize];
        self.input.read_exact(&mut frame)?;
        let length = u32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]);
        if length == 0 {
            self.ended = true;
            return Ok(());
        }
        let whole = (&mut self.input).take(u64::from(length)).read_to_end(&mut frame)?;
        let piece = if whole == length as usize { read_piece(&frame.into()) } else { None };
        self.piece = piece.ok_or_else(|| io::Error::other("a piece fails its checksum"))?;
        Ok(())
    }
}

impl Read for Content {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && !self.ended {
            self.next_piece()?;
        }
        let bytes = out.len().min(self.piece.len());
        out[..bytes].copy_from_slice(&self.piece.split_to(bytes));
        Ok(bytes)
    }
}
