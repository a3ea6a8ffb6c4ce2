//! The sans-IO interface of a protocol participant, which turns inputs into outputs.
//!
//! Both drivers, `runtime` and `sim`, follow these rules:
//!
//! 1. Deliver all pending messages before firing a timer, and read `now` after draining the inbox. This prevents
//!    spurious timeouts when a paused server resumes.
//! 2. Drain the inbox first. Then deliver [`Input::Wake`] for as long as [`Process::deadline`] is
//!    at or before `now`. Finally, execute the outputs. A process can thus batch work by setting a
//!    deadline that is already due. Each batch needs one log write and one packet per member.
//! 3. Hold outputs marked [`When::Durable`] until their mark is durable, then release them in order ([`crate::Gate`]).
//!    Outputs marked [`When::Now`] never wait.
//! 4. Deliver disk completions reliably and in order. Messages may be lost, duplicated, delayed or reordered.

use std::fmt;
use std::io::Read;

use bytes::Bytes;

use crate::{DiskSpace, Entry, LogIndex, NodeId, SnapshotMeta, Time, WriteMark};

/// A participant in a protocol. It does not own any sockets, files, clocks, threads or sources of
/// randomness.
pub trait Process: Sized {
    /// A message between members.
    type Message;
    /// A request from a client of this server.
    type Request;
    /// A reply to a client.
    type Reply;
    /// The data persisted in one atomic write: [`crate::Record`] for Raft, or another protocol's equivalent.
    type Record;

    /// Returns the time at which the driver must call [`step`](Self::step) with [`Input::Wake`],
    /// along with the reason for the wake-up. A deadline at or before `now` fires as soon as the
    /// inbox is empty.
    fn deadline(&self) -> Option<(Time, &'static str)>;

    /// Handles one input and appends the resulting outputs to `out`, in order.
    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>);
}

/// An input to a process.
pub enum Input<P: Process> {
    /// The deadline has been reached. Even if it is overdue, the driver drains the inbox first.
    Wake,
    /// The wall-clock time, delivered at startup and about once a second. It can jump, so use it only for informational
    /// timestamps.
    WallClock {
        /// Milliseconds since 1970-01-01 UTC.
        unix_ms: i64,
    },
    /// A message arrived from another member.
    Received {
        /// The sender.
        from: NodeId,
        /// The message.
        message: P::Message,
    },
    /// The connection to a member was closed or reset. It may be re-established at any time.
    MemberLost {
        /// The disconnected member.
        member: NodeId,
    },
    /// A client of this server sent a request.
    Requested(P::Request),
    /// All writes up to this mark are durable.
    Persisted {
        /// The newest durable mark.
        mark: WriteMark,
    },
    /// The response to [`Output::ReadLog`]. It contains as many entries as the size limit allows, and at least one. It
    /// is empty only if the first requested entry has been removed from the log.
    Read {
        /// The first requested index.
        from: LogIndex,
        /// Contiguous entries.
        entries: Vec<Entry>,
    },
    /// The result of a snapshot file operation.
    Snapshot(SnapshotInput),
    /// The disk space available for the log has changed. At startup, the process should assume that
    /// there is enough space. A record that does not fit may be delayed until space is freed.
    DiskSpace(DiskSpace),
    /// This process's log entries are preventing too many old segments from being deleted. The
    /// process should compact its log up to `through`, taking a snapshot first if necessary.
    CompactionRequest {
        /// The last entry to discard.
        through: LogIndex,
        /// Whether to discard them even if another replica is catching up from them.
        is_urgent: bool,
    },
    /// The disk failed, so no further writes will become durable. The process must report the failure and stop.
    DiskFailed {
        /// A description of the failure.
        reason: String,
    },
}

/// An action for the driver to perform.
pub enum Output<P: Process> {
    /// Write this record to disk, and respond with [`Input::Persisted`] once it is durable.
    Persist {
        /// The write's mark, which is greater than all earlier marks.
        mark: WriteMark,
        /// The record to write atomically.
        record: P::Record,
    },
    /// Send a message to a member. It may be dropped.
    Send {
        /// When the message may be sent.
        when: When,
        /// The recipient.
        to: NodeId,
        /// The message.
        message: P::Message,
    },
    /// Answer a client of this server.
    Reply {
        /// When the reply may be sent.
        when: When,
        /// The answer.
        reply: P::Reply,
    },
    /// Read entries that are no longer in memory. The response is [`Input::Read`].
    ReadLog {
        /// The first index to read.
        from: LogIndex,
        /// The last index to read, inclusive.
        to: LogIndex,
        /// Reading stops once the total size of the entries exceeds this limit. At least one entry
        /// is always read.
        bytes_max: usize,
    },
    /// Perform a snapshot file operation.
    Snapshot(SnapshotOutput),
}

/// The point at which the driver may send an output.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum When {
    /// The output may be sent immediately.
    Now,
    /// The output may be sent once all writes up to this mark are durable.
    Durable(WriteMark),
}

/// An operation on a group's snapshot files. Only one file is written at a time, whether the
/// snapshot was taken locally or received from another member. The latest finished file remains
/// readable during the write. Offsets refer to the state machine's content and exclude the headers
/// and checksums that storage adds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SnapshotOutput {
    /// Start a new file, discarding any file for which `Finish` was not requested.
    Begin {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
    },
    /// Append a chunk. The response is [`SnapshotInput::Written`]. Only one chunk is in flight at a
    /// time.
    Write {
        /// The write offset, which must be the end of the previous chunk.
        offset: u64,
        /// The chunk's data.
        bytes: Bytes,
    },
    /// Make the file durable under its final name. The previous snapshot can then be deleted. The
    /// response is [`SnapshotInput::Finished`] on success. Like any other write operation, this one
    /// can also end with [`SnapshotInput::Cancelled`].
    Finish,
    /// Read a chunk of the newest finished file. The response is [`SnapshotInput::Piece`].
    Read {
        /// The offset to read from.
        offset: u64,
        /// The maximum number of bytes to read.
        bytes_max: usize,
        /// The member that will receive the chunk. Echoed in the response.
        to: NodeId,
    },
    /// Open the newest finished file. The response is [`SnapshotInput::Loaded`].
    Load,
    /// Stop using the newest finished file, and keep it under another name for inspection. There is
    /// no response. No file may be finishing or loading.
    SetAside,
}

/// The result of an operation on a group's snapshot files.
pub enum SnapshotInput {
    /// All data before offset `end` has been written to the file.
    Written {
        /// The offset of the next chunk.
        end: u64,
    },
    /// The file is durable and has become the latest snapshot.
    Finished {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// The size of the snapshot's content in bytes.
        bytes: u64,
    },
    /// The file being written was abandoned for lack of disk space. Nothing else is affected.
    Cancelled {
        /// A description of the failure.
        reason: String,
    },
    /// A chunk of the newest finished file.
    Piece {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// The chunk's offset.
        offset: u64,
        /// The chunk's data.
        bytes: Bytes,
        /// Whether this is the last chunk.
        last: bool,
        /// The member that will receive the chunk.
        to: NodeId,
    },
    /// A reader for the latest finished file. All bytes that it returns have been verified.
    Loaded {
        /// The snapshot's metadata.
        meta: SnapshotMeta,
        /// A reader for the snapshot's content.
        reader: Box<dyn Read + Send>,
    },
}

impl fmt::Debug for SnapshotInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Written { end } => write!(f, "written to {end}"),
            Self::Cancelled { reason } => write!(f, "cancelled: {reason}"),
            Self::Finished { meta, bytes } => write!(f, "finished {} {bytes} B", meta.last),
            Self::Piece { meta, offset, bytes, last, to } => {
                let end = if *last { " (last)" } else { "" };
                write!(f, "piece of {} at {offset}, {} B for {to}{end}", meta.last, bytes.len())
            }
            Self::Loaded { meta, .. } => write!(f, "loaded {}", meta.last),
        }
    }
}

impl fmt::Display for When {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Now => f.write_str("now"),
            Self::Durable(mark) => write!(f, "once {mark} is durable"),
        }
    }
}
