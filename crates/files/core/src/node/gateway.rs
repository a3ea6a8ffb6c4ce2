//! Handles writes from this node's clients, and forwards record appends to a primary (GFS-5).
//!
//! All small records for a file are sent to the same primary, so that they share a chunk. This is
//! only an optimization. If nodes disagree about the primary, each primary writes its own chunk.
//! The log still orders the records and drops duplicates.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use crc32c::crc32c;
use quorate_contracts::{NodeId, Random, Time, WireReader};
use quorate_namespace::{Change, Command, Done, Edit, Outcome};

use super::context::Context;
use super::io::{Output, Transfer};
use super::uploads::Uploads;
use crate::config::PIECE_BYTES_MAX;
use crate::error::Error;
use crate::link::Job;
use crate::message::Head;

/// The next bytes of a client's upload. `edit` is set only on the last write.
pub(super) struct Write {
    pub(super) id: Transfer,
    pub(super) replication: u16,
    pub(super) bytes: Bytes,
    pub(super) edit: Option<Box<Edit>>,
}

impl Write {
    fn upload(self, cx: &mut Context, uploads: &mut Uploads) {
        let job = Job::Client(self.id.0);
        uploads.write(cx, job, self.replication, self.bytes, self.edit.map(Command::Edit));
    }
}

struct Forwarded {
    write: Write,
    to: NodeId,
    at: Time,
}

#[derive(Default)]
pub(super) struct Gateway {
    /// The live nodes that take forwarded records.
    pub(super) primaries: Vec<NodeId>,
    forwarded: BTreeMap<u64, Forwarded>,
    /// Records that another node may still append. If the local attempt fails, their outcome is
    /// unknown.
    in_doubt: BTreeSet<Transfer>,
    /// Uploads that have started but have not been committed yet.
    unfinished: BTreeSet<Transfer>,
    /// The id of the latest record received from each node.
    received: BTreeMap<NodeId, u64>,
}

fn is_record(edit: &Edit) -> bool {
    matches!(edit.change, Change::Append { record: Some(_), .. })
}

impl Gateway {
    pub(super) fn is_waiting(&self) -> bool {
        !self.forwarded.is_empty()
    }

    pub(super) fn write(&mut self, cx: &mut Context, uploads: &mut Uploads, write: Write) {
        let has_begun = match write.edit {
            Some(_) => self.unfinished.remove(&write.id),
            None => !self.unfinished.insert(write.id),
        };
        // These bytes were sent before the client saw that the upload had failed. They must not
        // start a new upload, which would lack the earlier bytes.
        if has_begun && !uploads.contains(Job::Client(write.id.0)) {
            return;
        }
        let is_small = write.bytes.len() <= cx.config.small_bytes.min(PIECE_BYTES_MAX) as usize;
        let may_forward = !has_begun && is_small && self.forwarded.len() < cx.config.transfers_max;
        if let Some(edit) = write.edit.as_ref().filter(|edit| may_forward && is_record(edit))
            && let Some(to) = self.primary(cx, &edit.path).filter(|to| *to != cx.node)
        {
            let id = cx.serial();
            let replication = write.replication.into();
            cx.send(
                to,
                Head::Record { id, replication, edit: edit.to_versioned() },
                write.bytes.clone(),
            );
            self.forwarded.insert(id, Forwarded { write, to, at: cx.now });
        } else {
            write.upload(cx, uploads);
        }
    }

    /// Chooses a file's primary by rendezvous hashing. If a node fails, only its own files are
    /// reassigned.
    fn primary(&self, cx: &Context, path: &str) -> Option<NodeId> {
        let file = u64::from(crc32c(path.as_bytes())) << 32;
        let trusted = self.primaries.iter().copied().filter(|node| !cx.suspects(*node));
        trusted.max_by_key(|node| Random::new(file ^ node.0).next_u64())
    }

    pub(super) fn abort(&mut self, cx: &mut Context, uploads: &mut Uploads, id: Transfer) {
        self.unfinished.remove(&id);
        uploads.abort(cx, Job::Client(id.0));
    }

    pub(super) fn ended(&mut self, cx: &mut Context, id: Transfer, result: Result<Outcome, Error>) {
        let is_unknown = self.in_doubt.remove(&id) && !matches!(result, Ok(Ok(_)));
        cx.out.push(Output::Written(id, if is_unknown { Err(Error::Unknown) } else { result }));
    }

    /// Returns the command that appends a forwarded record. Duplicate messages are dropped, because
    /// a duplicate could succeed after the first attempt was reported as refused. An id that is far
    /// from the previous one means that the sender has restarted.
    pub(super) fn admit(&mut self, from: NodeId, id: u64, edit: &Bytes) -> Option<Command> {
        if self.received.get(&from).is_some_and(|last| last.wrapping_sub(id) < 1 << 32) {
            return None;
        }
        self.received.insert(from, id);
        let mut input = WireReader::new(edit);
        let edit = Edit::read_versioned(&mut input).ok()?;
        if input.is_empty() && is_record(&edit) { Some(Command::from(edit)) } else { None }
    }

    /// Handles the primary's reply. If the append failed, this node retries it locally. The retry
    /// also provides the exact error if it fails too.
    pub(super) fn answered(
        &mut self,
        cx: &mut Context,
        uploads: &mut Uploads,
        id: u64,
        appended: Option<(u64, bool)>,
        in_doubt: bool,
    ) {
        let Some(Forwarded { write, .. }) = self.forwarded.remove(&id) else { return };
        if let Some((offset, duplicate)) = appended {
            return self.ended(cx, write.id, Ok(Ok(Done::Appended { offset, duplicate })));
        }
        self.in_doubt.extend(in_doubt.then_some(write.id));
        write.upload(cx, uploads);
    }

    /// Retries forwarded records locally if their primary is disconnected or slow.
    pub(super) fn reclaim(&mut self, cx: &mut Context, uploads: &mut Uploads) {
        let is_overdue =
            |it: &Forwarded| cx.lost.contains_key(&it.to) || it.at + cx.config.slow_after <= cx.now;
        let overdue = self.forwarded.iter().filter(|(_, forwarded)| is_overdue(forwarded));
        for (id, primary) in overdue.map(|(id, it)| (*id, it.to)).collect::<Vec<_>>() {
            self.primaries.retain(|node| *node != primary);
            self.answered(cx, uploads, id, None, true);
        }
    }
}

/// The answer to a forwarded record.
pub(super) fn recorded(id: u64, result: &Result<Outcome, Error>) -> Head {
    let appended = match *result {
        Ok(Ok(Done::Appended { offset, duplicate })) => Some((offset, duplicate)),
        _ => None,
    };
    Head::Recorded { id, appended, in_doubt: *result == Err(Error::Unknown) }
}
