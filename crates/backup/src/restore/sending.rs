//! Divides a restore's writes among requests, and fills them from the repository's pieces.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, Read};
use std::ops::Range;
use std::slice;
use std::sync::Mutex;

use quorate_namespace::{Caller, Change, Edit, Extent, Inode};

use super::{RestoreError, Restorer, failed};
use crate::{Fault, PieceId, Repository, StoreError, Stored, lock};

/// The most extents that one edit moves, unless files share them.
pub(super) const EXTENTS_PER_EDIT: usize = 4_096;
const EDITS_PER_REQUEST: usize = 128;
const BYTES_PER_REQUEST: u64 = 16 << 20;
/// Limits a request by its extents as well as by its bytes. Tiny files take the masters far longer than their
/// size suggests, and a request must not time out.
const MOVES_PER_REQUEST: usize = 4 * EXTENTS_PER_EDIT;
/// The memory for writes that wait to be sent.
const BATCH_BYTES: usize = 48 << 20;

/// An edit, and the bytes that it commits.
pub(super) struct Write {
    pub(super) edit: Edit,
    pub(super) replication: u16,
    pub(super) content: Vec<Stored>,
    /// The number of extents that the edit moves.
    pub(super) moves: usize,
}

impl Write {
    pub(super) fn new(path: &str, change: Change, unix_ms: i64) -> Self {
        let caller = Caller::superuser("hdfs");
        let edit = Edit { id: None, unix_ms, caller, path: path.into(), change };
        Self { edit, replication: 1, content: Vec::new(), moves: 0 }
    }

    fn length(&self) -> u64 {
        self.content.iter().map(|stored| u64::from(stored.range.length)).sum()
    }

    fn head(&self) -> Vec<u8> {
        let edit = self.edit.to_versioned();
        let size = (edit.len() as u32).to_be_bytes();
        [&size[..], &self.replication.to_be_bytes(), &self.length().to_be_bytes(), &edit].concat()
    }
}

/// Writes that wait to be sent, by round. A write depends only on earlier rounds and batches.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) rounds: BTreeMap<usize, Vec<Write>>,
    bytes: usize,
}

impl Batch {
    /// Adds a write. Once the batch is over its memory limit, returns all of its writes for sending, and
    /// starts afresh.
    pub(super) fn add(&mut self, round: usize, write: Write) -> Option<Self> {
        self.bytes += size_of::<(Write, Inode)>() + write.head().len();
        self.bytes += write.content.capacity() * size_of::<Stored>();
        self.rounds.entry(round).or_default().push(write);
        (self.bytes >= BATCH_BYTES).then(|| std::mem::take(self))
    }
}

/// Divides writes among requests, each with the size of its contents.
fn requests(mut writes: &[Write]) -> Vec<(&[Write], u64)> {
    let mut requests = Vec::new();
    while !writes.is_empty() {
        let mut count = 0;
        let mut bytes = 0;
        let mut moves = 0;
        while count < writes.len().min(EDITS_PER_REQUEST)
            && bytes < BYTES_PER_REQUEST
            && moves < MOVES_PER_REQUEST
        {
            bytes += writes[count].length();
            moves += writes[count].moves;
            count += 1;
        }
        requests.push((&writes[..count], bytes));
        writes = &writes[count..];
    }
    requests
}

/// The pieces that could not be read.
pub(super) type Damaged = Mutex<BTreeSet<PieceId>>;

impl Restorer<'_> {
    /// Returns the number of bytes sent. A request ends early if it needs a damaged piece.
    pub(super) fn send_all(
        &self,
        writes: &[Write],
        damaged: &Damaged,
    ) -> Result<u64, RestoreError> {
        let (requests, sizes): (Vec<_>, Vec<_>) = requests(writes).into_iter().unzip();
        let sent = Mutex::new(0);
        let done = self.repository.shell().for_each("requests", &sizes, &|at, advance| {
            self.send(requests[at], damaged, &|bytes| {
                *lock(&sent) += bytes as u64;
                advance(bytes);
            })
        });
        done.map(|()| *lock(&sent)).map_err(failed("restore files"))
    }

    fn send(
        &self,
        writes: &[Write],
        damaged: &Damaged,
        advance: &dyn Fn(usize),
    ) -> Result<(), Fault> {
        let repository = self.repository;
        let request = WriteRequest { repository, writes, advance, unread: OnceCell::new() };
        self.cluster.write_files(&request)?;
        let Some((piece, error)) = request.unread.into_inner() else { return Ok(()) };
        if StoreError::of(&error).is_some() {
            return Err(Fault::Unreadable(error));
        }
        if lock(damaged).insert(piece) {
            repository.shell().print_message(&error.to_string());
        }
        Ok(())
    }
}

/// The body of a request that writes files. It can be sent more than once.
pub struct WriteRequest<'a> {
    repository: &'a Repository,
    writes: &'a [Write],
    advance: &'a dyn Fn(usize),
    /// The piece that could not be read, and why.
    unread: OnceCell<(PieceId, io::Error)>,
}

impl WriteRequest<'_> {
    /// The size of the body.
    pub fn length(&self) -> u64 {
        self.writes.iter().map(|write| write.head().len() as u64 + write.length()).sum()
    }

    /// Whether the body was cut short because a piece could not be read. The request then needs neither a
    /// reply nor a retry.
    pub fn is_abandoned(&self) -> bool {
        self.unread.get().is_some()
    }

    /// Reads the body from its start.
    pub fn body(&self) -> impl Read {
        Body {
            request: self,
            writes: self.writes.iter(),
            head: Cursor::default(),
            content: [].iter(),
            recent: Default::default(),
            unsent: 0..0,
        }
    }

    fn read(&self, id: &PieceId) -> io::Result<Vec<u8>> {
        self.repository.piece(id).map_err(|error| {
            _ = self.unread.set((*id, error));
            io::Error::other("a piece cannot be read")
        })
    }
}

/// The unread part of a [`WriteRequest`]: each write's head, and then its content.
struct Body<'a> {
    request: &'a WriteRequest<'a>,
    writes: slice::Iter<'a, Write>,
    head: Cursor<Vec<u8>>,
    content: slice::Iter<'a, Stored>,
    /// A cache of the most recently read pieces, oldest first. It holds several because the records of a file
    /// alternate between a few chunks.
    recent: [(Option<PieceId>, Vec<u8>); 4],
    /// A range of the newest piece.
    unsent: Range<usize>,
}

impl Read for Body<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unsent.is_empty() {
            if self.head.position() < self.head.get_ref().len() as u64 {
                return self.head.read(buffer);
            }
            if let Some(&Stored { range: Extent { length, .. }, piece, offset }) =
                self.content.next()
            {
                let at = self.recent.iter().position(|(id, _)| *id == Some(piece));
                self.recent[at.unwrap_or(0)..].rotate_left(1);
                let [.., newest] = &mut self.recent;
                if at.is_none() {
                    *newest = (Some(piece), self.request.read(&piece)?);
                }
                self.unsent = offset as usize..offset as usize + length as usize;
            } else {
                let Some(write) = self.writes.next() else { return Ok(0) };
                (self.head, self.content) = (Cursor::new(write.head()), write.content.iter());
            }
        }
        let [.., (_, newest)] = &self.recent;
        let count = (&newest[self.unsent.clone()]).read(buffer)?;
        self.unsent.start += count;
        (self.request.advance)(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write() -> Write {
        Write::new("/", Change::Refill { ranges: Vec::new(), extents: Vec::new() }, 0)
    }

    #[test]
    fn a_full_batch_gives_up_each_write_once() {
        let mut batch = Batch::default();
        let third = || Vec::with_capacity(BATCH_BYTES / 3 / size_of::<Stored>());
        let full =
            (0..7).filter_map(|round| batch.add(round, Write { content: third(), ..write() }));
        let rounds = full.map(|it| Vec::from_iter(it.rounds.into_keys()));
        assert_eq!(Vec::from_iter(rounds), [[0, 1, 2], [3, 4, 5]]);
        assert!(batch.rounds.into_keys().eq([6]));
    }

    #[test]
    fn a_request_moves_a_bounded_number_of_extents() {
        let writes = [EXTENTS_PER_EDIT; 9].map(|moves| Write { moves, ..write() });
        assert!(requests(&writes).iter().map(|it| it.0.len()).eq([4, 4, 1]));
    }
}
