//! Scans the log from its oldest segment and reports batches, torn writes and damage (RAFT-16). Recovery and `quorate
//! log` both use it.
//!
//! A batch is written only after the previous one is durable. An unreadable batch is therefore a
//! torn write, unless a later header, mark or segment proves that it was durable. If there is such
//! proof, the batch was damaged afterwards, and its entries may have been acknowledged.
//!
//! A missing segment or an unreadable segment header is treated like any other damage if a later
//! segment exists, because each segment starts with every group's state. The newest segment is
//! indispensable, because no other segment shows where the log ends.
//!
//! The scan reads a few MiB at a time, regardless of the segment size.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;

use crate::batch::{self, Decoded, Kind};
use crate::index::Location;
use crate::retention::Footprint;
use crate::reuse::Spare;
use crate::segment::{self, BadHeader};
use crate::space::RESERVE;
use crate::{Disk, FileInfo, Identity, OpenError};

const READ_BYTES: usize = 4 << 20;

/// An item found by the scan.
pub(crate) enum Step {
    /// A segment begins.
    Segment(segment::Header),
    /// A segment was created but never written.
    NeverWritten { number: u64 },
    /// A batch with valid headers. If payloads are corrupt, a [`Step::Damage`] follows.
    Batch { location: Location, decoded: Decoded },
    /// The mark after the last batch, which shows that the batches up to `durable` were durable.
    Mark { durable: u64, location: Location, decoded: Decoded },
    /// Data that had been written durably can no longer be read.
    Damage(Damage),
    /// The segment ends with a torn write. Such a write was never acknowledged.
    Torn { offset: u64, what: String },
}

/// Describes data that had been written durably but can no longer be read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The name of the segment or snapshot file.
    pub file: String,
    /// The offset of the damaged batch or chunk.
    pub byte: u64,
    /// A description of the problem.
    pub what: String,
    /// Whether the damage affects entry headers as well as payloads.
    pub headers_lost: bool,
}

/// Where a log begins and ends.
#[derive(Clone, Debug)]
pub(crate) struct Extent {
    pub(crate) oldest: u64,
    /// The newest segment with data, or 0 if there is none.
    pub(crate) newest: u64,
    /// The disk usage of each segment from `oldest` to `newest`.
    pub(crate) footprints: BTreeMap<u64, Footprint>,
    /// The number of the next batch.
    pub(crate) next_batch: u64,
    /// The size of the reserve file, if it exists.
    pub(crate) reserve_bytes: Option<u64>,
    /// Segments before `oldest`.
    pub(crate) unneeded: Vec<Spare>,
    /// Other obsolete files.
    pub(crate) leftovers: Vec<String>,
}

/// Scans the whole log.
pub(crate) fn walk<D: Disk>(
    disk: &D,
    identity: &Identity,
    files: &[FileInfo],
    emit: &mut dyn FnMut(Step),
) -> Result<Extent, OpenError> {
    let (needed, mut extent) = needed(disk, identity, files, emit)?;
    let newest = extent.newest;
    let mut walk = Walk {
        disk,
        identity,
        emit,
        newest,
        next_batch: None,
        suspect: None,
        is_behind_loss: false,
    };
    for (number, found) in needed {
        let footprint = match found {
            Segment::Whole(header) => walk.scan_segment(&header)?,
            Segment::Headless(what) => walk.scan_headless(number, what)?,
            Segment::Missing => {
                walk.lose(number, "it is missing, though it was written");
                continue;
            }
        };
        extent.footprints.insert(number, footprint);
    }
    walk.report_torn();
    extent.next_batch = walk.next_batch.unwrap_or(1);
    Ok(extent)
}

/// The condition of a required segment.
enum Segment {
    Whole(segment::Header),
    /// The header is unreadable, for this reason.
    Headless(&'static str),
    Missing,
}

/// Lists the required segments in order, including missing ones. The newest segment in the list
/// always has a valid header.
fn needed<D: Disk>(
    disk: &D,
    identity: &Identity,
    files: &[FileInfo],
    emit: &mut dyn FnMut(Step),
) -> Result<(Vec<(u64, Segment)>, Extent), OpenError> {
    let mut numbers = segment::numbers(files, segment::name);
    let prepared = segment::numbers(files, segment::prepared_name);
    let leftovers = prepared.iter().map(|number| segment::prepared_name(*number)).collect();
    let reserve_bytes = files.iter().find(|file| file.name == RESERVE).map(|file| file.bytes);
    let footprints = BTreeMap::new();
    let unneeded = Vec::new();
    let mut extent = Extent {
        oldest: 1,
        newest: 0,
        footprints,
        next_batch: 1,
        reserve_bytes,
        unneeded,
        leftovers,
    };
    let begun = prepared.last().map_or(0, |number| number - 1);
    if begun > numbers.last().copied().unwrap_or(0) {
        return Err(OpenError::MissingSegment { file: segment::name(begun) });
    }
    if let Some(newest) = numbers.last().copied()
        && was_never_written(disk, identity, newest)?
    {
        // The node crashed between renaming the segment and writing to it. The next segment to be
        // started will replace this file.
        emit(Step::NeverWritten { number: newest });
        numbers.pop();
        // The previous segment is therefore the newest one, and it must exist.
        if newest > numbers.last().map_or(1, |last| last + 1) {
            return Err(OpenError::MissingSegment { file: segment::name(newest - 1) });
        }
    }
    let Some(newest) = numbers.last().copied() else { return Ok((Vec::new(), extent)) };
    let refused = |number, bad: BadHeader| {
        let file = segment::name(number);
        let what = bad.what();
        OpenError::BadSegment { file, what }
    };
    let header = read_header(disk, identity, newest)?.map_err(|bad| refused(newest, bad))?;
    extent.oldest = header.oldest;
    extent.newest = newest;
    for number in numbers.iter().copied().filter(|number| *number < extent.oldest) {
        let bytes = files.iter().find(|file| file.name == segment::name(number));
        extent.unneeded.push(Spare { number, bytes: bytes.map_or(0, |file| file.bytes) });
    }
    let find = |number| {
        if numbers.binary_search(&number).is_err() {
            return Ok((number, Segment::Missing));
        }
        match read_header(disk, identity, number)? {
            Ok(header) => Ok((number, Segment::Whole(header))),
            Err(BadHeader::Unreadable(what)) => Ok((number, Segment::Headless(what))),
            Err(bad) => Err(refused(number, bad)),
        }
    };
    Ok(((extent.oldest..=newest).map(find).collect::<Result<_, _>>()?, extent))
}

fn read_header<D: Disk>(
    disk: &D,
    identity: &Identity,
    number: u64,
) -> Result<Result<segment::Header, BadHeader>, OpenError> {
    let head = read_at(disk, &segment::name(number), 0, segment::HEADER_BYTES as usize)?;
    Ok(segment::Header::read(&head, identity, number))
}

/// Reads part of a file, adding the file name and offset to any error.
pub(crate) fn read_at<D: Disk>(
    disk: &D,
    file: &str,
    offset: u64,
    length: usize,
) -> Result<Vec<u8>, OpenError> {
    disk.read_at(file, offset, length).map_err(|error| {
        if crate::is_shortage(&error) {
            return OpenError::Io(error);
        }
        let what = format!("{file}, from byte {offset} on: {error}");
        OpenError::Io(io::Error::new(error.kind(), what))
    })
}

/// Whether a segment never held durable data. The segment's header and first batch are written
/// together, so this function looks for proof that this first write completed.
fn was_never_written<D: Disk>(
    disk: &D,
    identity: &Identity,
    number: u64,
) -> Result<bool, OpenError> {
    let mut pages = Pages::new(disk, number);
    let head = pages.read(0, segment::HEADER_BYTES)?;
    if segment::Header::read(&head, identity, number).is_ok() {
        return Ok(false);
    }
    let seed = segment::seed(identity, number);
    let start = segment::HEADER_BYTES;
    let head = pages.read(start, batch::HEADER_BYTES as u64)?;
    let first = batch::Header::read(&head, seed).filter(|header| header.kind != Kind::Mark);
    let (from, durable) = match first {
        Some(first) => (start + first.batch_bytes(), first.number),
        None => (start, 0),
    };
    Ok(pages.find_proof(from, durable, seed)?.is_none())
}

/// An unreadable batch that may be either torn or damaged. Nothing in its own segment proves that
/// it was ever durable.
struct Suspect {
    location: Location,
    /// The error, or `None` if no batch starts here.
    what: Option<String>,
    /// The content, if the headers are valid.
    decoded: Option<Decoded>,
}

struct Walk<'a, D> {
    disk: &'a D,
    identity: &'a Identity,
    emit: &'a mut dyn FnMut(Step),
    /// The number of the last segment.
    newest: u64,
    next_batch: Option<u64>,
    suspect: Option<Suspect>,
    /// Whether a segment has been lost since the last batch. If so, a gap in the batch numbers is
    /// expected.
    is_behind_loss: bool,
}

impl<D: Disk> Walk<'_, D> {
    fn scan_segment(&mut self, header: &segment::Header) -> Result<Footprint, OpenError> {
        match self.next_batch {
            Some(next) if header.first_batch < next => {
                let file = segment::name(header.number);
                let what = "it does not continue the segment before it";
                return Err(OpenError::BadSegment { file, what });
            }
            Some(next) if header.first_batch > next && !self.is_behind_loss => {
                self.report_missing(header)
            }
            _ => self.report_torn(),
        }
        (self.emit)(Step::Segment(*header));
        self.next_batch = Some(header.first_batch);
        self.is_behind_loss = false;
        self.scan_batches(header.number, segment::HEADER_BYTES)
    }

    /// Scans a segment with an unreadable header. If the first batch is intact, nothing is lost,
    /// because the batch number can be read from that batch.
    fn scan_headless(&mut self, number: u64, what: &str) -> Result<Footprint, OpenError> {
        let seed = segment::seed(self.identity, number);
        let mut pages = Pages::new(self.disk, number);
        let first = pages.find_proof(segment::HEADER_BYTES, 0, seed)?;
        let header = |first_batch| segment::Header { number, first_batch, oldest: number };
        if let Some((segment::HEADER_BYTES, first_batch)) = first {
            (self.emit)(Step::Damage(damage(number, what, false)));
            return self.scan_segment(&header(first_batch));
        }
        let Some((at, first_batch)) = first else {
            self.lose(number, what);
            return Ok(Footprint { written: pages.end, bytes: pages.end });
        };
        (self.emit)(Step::Segment(header(first_batch)));
        self.lose(number, what);
        self.next_batch = Some(first_batch);
        self.is_behind_loss = false;
        self.scan_batches(number, at)
    }

    /// Reports that a segment, or the first part of it, has been lost. The log now has a gap, so it
    /// no longer matters whether the previous segment ended with a torn write.
    fn lose(&mut self, number: u64, what: &str) {
        self.suspect = None;
        self.is_behind_loss = true;
        (self.emit)(Step::Damage(damage(number, what, true)));
    }

    /// Reports the suspect batch as a torn write that was never acknowledged.
    fn report_torn(&mut self) {
        let Some(Suspect { location, what: Some(what), .. }) = self.suspect.take() else { return };
        (self.emit)(Step::Torn { offset: location.offset, what });
    }

    /// Reports the suspect batch and any missing batches as damage, because the next segment proves
    /// that they were durable.
    fn report_missing(&mut self, next: &segment::Header) {
        let mut number = self.next_batch.unwrap_or(1);
        let nowhere = Location { segment: next.number - 1, offset: 0, bytes: 0 };
        let mut suspect =
            self.suspect.take().unwrap_or(Suspect { location: nowhere, what: None, decoded: None });
        if let Some(decoded) = suspect.decoded.take() {
            self.report_damage(number, suspect.location, suspect.what.take(), Some(decoded));
            number += 1;
        }
        if number < next.first_batch {
            self.report_damage(number, suspect.location, suspect.what, None);
        }
    }

    fn report_damage(
        &mut self,
        number: u64,
        location: Location,
        what: Option<String>,
        decoded: Option<Decoded>,
    ) {
        let headers_lost = decoded.is_none();
        if let Some(decoded) = decoded {
            (self.emit)(Step::Batch { location, decoded });
        }
        (self.emit)(Step::Damage(Damage {
            file: segment::name(location.segment),
            byte: location.offset,
            what: what.unwrap_or_else(|| format!("batch {number} is missing")),
            headers_lost,
        }));
    }

    /// Scans a segment from `at` to its end and returns its disk usage.
    fn scan_batches(&mut self, segment: u64, mut at: u64) -> Result<Footprint, OpenError> {
        let seed = segment::seed(self.identity, segment);
        let mut pages = Pages::new(self.disk, segment);
        // Track the end of the last batch separately, because its payload or padding can end in
        // zeros that look like unwritten space.
        let mut written = at;
        let mut follows_damage = false;
        while at < pages.end {
            let number = self.next_batch.unwrap_or(1);
            let found = pages.read_batch_at(at, number, seed)?;
            let location = Location { segment, offset: at, bytes: found.bytes };
            let after = at + found.bytes;
            if found.what.is_some() || found.decoded.is_some() {
                written = after;
            }
            match found.decoded {
                Some((header, decoded)) if found.what.is_none() && header.kind != Kind::Mark => {
                    (self.emit)(Step::Batch { location, decoded });
                    self.next_batch = Some(number + 1);
                    at = after;
                    follows_damage = false;
                    continue;
                }
                Some((header, decoded)) if found.what.is_none() => {
                    // A mark is normally the last item in a segment. If more batches follow, the
                    // batch that should have overwritten the mark was lost.
                    (self.emit)(Step::Mark { durable: header.durable, location, decoded });
                    self.suspect = Some(Suspect { location, what: None, decoded: None });
                }
                decoded => {
                    let what = found.what;
                    let decoded = decoded.map(|(_, decoded)| decoded);
                    self.suspect = Some(Suspect { location, what, decoded });
                }
            }
            let mut last_mark = None;
            let proof = pages.find_header(after, seed, |offset, header| {
                if header.kind == Kind::Mark {
                    last_mark = Some(LaterMark { offset, number: header.number });
                }
                self.durable_by(header, segment, follows_damage) >= number
            })?;
            let Some((proof, next)) = proof else {
                if let Some(mark) = last_mark {
                    written = written.max(self.read_later_mark(&mut pages, segment, mark, seed)?);
                }
                break;
            };
            let Some(Suspect { what, decoded, .. }) = self.suspect.take() else { break };
            // If the batch's headers are valid, its length is known, so the scan resumes right
            // after it.
            (self.next_batch, at) =
                if decoded.is_some() { (Some(number + 1), after) } else { (Some(next), proof) };
            self.report_damage(number, location, what, decoded);
            follows_damage = true;
        }
        Ok(Footprint { written: written.max(pages.written).min(pages.end), bytes: pages.end })
    }

    /// The newest batch that may have been acknowledged, according to this header.
    fn durable_by(&self, header: &batch::Header, segment: u64, follows_damage: bool) -> u64 {
        let came_with_batch = header.durable + 1 < header.number;
        if came_with_batch && segment != self.newest {
            // A restart may have discarded that batch as torn, so this mark proves nothing. The next
            // segment's header decides.
            0
        } else if follows_damage {
            // The previous batch is already known to be damaged, so the same damage is a likelier cause than
            // a torn write.
            header.number.saturating_sub(1)
        } else {
            header.durable
        }
    }

    /// Reads a mark that lies at some distance after the last complete batch, and returns the offset at which
    /// it ends.
    fn read_later_mark(
        &mut self,
        pages: &mut Pages<'_, D>,
        segment: u64,
        mark: LaterMark,
        seed: u32,
    ) -> Result<u64, OpenError> {
        let number = self.next_batch.unwrap_or(1);
        let found = pages.read_batch_at(mark.offset, mark.number, seed)?;
        if mark.number > number {
            if let Some(suspect) = &mut self.suspect {
                suspect.what.get_or_insert_with(|| format!("batch {number} is missing"));
            }
        } else if mark.number == number
            && let Some((header, decoded)) = found.decoded
        {
            let location = Location { segment, offset: mark.offset, bytes: found.bytes };
            (self.emit)(Step::Mark { durable: header.durable, location, decoded });
        }
        Ok(mark.offset + found.bytes)
    }
}

/// A mark that does not follow the last whole batch directly.
#[derive(Clone, Copy)]
struct LaterMark {
    offset: u64,
    /// The number of the batch that would have come after it.
    number: u64,
}

/// Builds a damage report for a whole segment.
fn damage(number: u64, what: &str, headers_lost: bool) -> Damage {
    Damage { file: segment::name(number), byte: 0, what: what.to_string(), headers_lost }
}

/// The result of reading a batch at its expected offset.
struct BatchRead {
    /// The error, or `None` if the batch is intact or absent.
    what: Option<String>,
    /// The number of bytes to skip.
    bytes: u64,
    /// The content, if the headers are valid.
    decoded: Option<(batch::Header, Decoded)>,
}

/// A segment, read a few MiB at a time.
struct Pages<'a, D> {
    disk: &'a D,
    name: String,
    /// The most recently read data, which begins at `start`.
    buffer: Bytes,
    start: u64,
    /// The file size, or `u64::MAX` until the end has been seen.
    end: u64,
    /// The end of the nonzero data read so far.
    written: u64,
}

impl<'a, D: Disk> Pages<'a, D> {
    fn new(disk: &'a D, number: u64) -> Self {
        let name = segment::name(number);
        Self { disk, name, buffer: Bytes::new(), start: 0, end: u64::MAX, written: 0 }
    }

    /// Reads `length` bytes at offset `at`, or fewer if the file ends first.
    fn read(&mut self, at: u64, length: u64) -> Result<Bytes, OpenError> {
        let buffered = self.start + self.buffer.len() as u64;
        let inside = at >= self.start && at.saturating_add(length) <= buffered;
        if !inside && at < self.end {
            let wanted = usize::try_from(length).unwrap_or(usize::MAX).max(READ_BYTES);
            self.buffer = read_at(self.disk, &self.name, at, wanted)?.into();
            self.start = at;
            if self.buffer.len() < wanted {
                self.end = at + self.buffer.len() as u64;
            }
            if let Some(written) = written(&self.buffer) {
                self.written = self.written.max(at + written);
            }
        }
        let from = usize::try_from(at.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let from = from.min(self.buffer.len());
        let to = from.saturating_add(usize::try_from(length).unwrap_or(usize::MAX));
        Ok(self.buffer.slice(from..to.min(self.buffer.len())))
    }

    /// Reads batch `number` at its expected offset.
    fn read_batch_at(&mut self, at: u64, number: u64, seed: u32) -> Result<BatchRead, OpenError> {
        const HEADER: u64 = batch::HEADER_BYTES as u64;
        let head = self.read(at, HEADER)?;
        // Data that is not a valid header is not an error, because a recycled file may still
        // contain data from an older segment.
        let Some(header) = batch::Header::read(&head, seed) else {
            return Ok(BatchRead { what: None, bytes: HEADER, decoded: None });
        };
        let bytes = header.batch_bytes();
        if header.number != number {
            let what = Some(format!("found batch {} instead of {number}", header.number));
            return Ok(BatchRead { what, bytes: 0, decoded: None });
        }
        if bytes > self.end.saturating_sub(at) && self.end != u64::MAX {
            let what = Some(format!("batch {number}: it is cut short"));
            return Ok(BatchRead { what, bytes: HEADER, decoded: None });
        }
        let whole = self.read(at, bytes)?;
        Ok(match batch::decode(&whole, &header, seed) {
            Ok(decoded) => {
                let what = decoded.bad_bodies.first().map(|(group, id)| {
                    format!("batch {number}: entry {id} of group {group} fails its checksum")
                });
                BatchRead { what, bytes, decoded: Some((header, decoded)) }
            }
            Err(what) => {
                let what = Some(format!("batch {number}: {}", what.0));
                // Use the length from the valid header to skip to the next batch, unless that would
                // go past the end of the file.
                let bytes = if (whole.len() as u64) < bytes { HEADER } else { bytes };
                BatchRead { what, bytes, decoded: None }
            }
        })
    }

    /// Searches the segment, starting at offset `from`, for a header proving that batch `number`
    /// was durable. Returns the offset and batch number of the first such header.
    fn find_proof(
        &mut self,
        from: u64,
        number: u64,
        seed: u32,
    ) -> Result<Option<(u64, u64)>, OpenError> {
        self.find_header(from, seed, |_, header| header.durable >= number)
    }

    /// Passes each header from offset `from` on to `is_wanted`, with its offset. Returns the offset and batch
    /// number of the first that it accepts.
    fn find_header(
        &mut self,
        from: u64,
        seed: u32,
        mut is_wanted: impl FnMut(u64, &batch::Header) -> bool,
    ) -> Result<Option<(u64, u64)>, OpenError> {
        const STEP: u64 = batch::HEADER_BYTES as u64;
        let mut at = batch::padded(from);
        loop {
            let bytes = self.read(at, READ_BYTES as u64)?;
            if bytes.len() < batch::HEADER_BYTES {
                return Ok(None);
            }
            let heads = bytes.chunks_exact(batch::HEADER_BYTES);
            for (head, offset) in heads.zip((at..).step_by(batch::HEADER_BYTES)) {
                if !batch::begins_like_one(head) {
                    continue;
                }
                if let Some(header) = batch::Header::read(head, seed)
                    && is_wanted(offset, &header)
                {
                    return Ok(Some((offset, header.number)));
                }
            }
            at += bytes.len() as u64 / STEP * STEP;
        }
    }
}

/// The end of the last nonzero block, if any.
fn written(bytes: &[u8]) -> Option<u64> {
    const BLOCK: usize = batch::HEADER_BYTES;
    let last = bytes.chunks(BLOCK).rposition(|block| *block != [0; BLOCK][..block.len()]);
    last.map(|block| ((block + 1) * BLOCK) as u64)
}
