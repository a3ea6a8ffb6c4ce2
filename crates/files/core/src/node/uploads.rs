//! Manages uploads. An upload writes its data through a stream. Once all the data is durable, a
//! single command makes it visible.

use std::collections::BTreeMap;

use bytes::Bytes;
use crc32c::crc32c;
use quorate_contracts::NodeId;
use quorate_namespace::{Change, ChunkId, Command, ErrorKind, Extent, Outcome};

use super::context::Context;
use super::io::{Output, Transfer};
use super::streams::{Lane, Streams};
use crate::config::RECORD_BYTES_MAX;
use crate::error::Error;
use crate::link::{Call, Job};

/// The maximum number of times that a body is rewritten because its chunk was sealed too early.
const REWRITES_MAX: u32 = 8;

#[derive(Default)]
struct Upload {
    replication: u16,
    /// The whole body, unless the upload has its own stream.
    body: Vec<Bytes>,
    own_stream: Option<u64>,
    /// The bytes received from the writer.
    received: u64,
    /// The bytes that the upload keeps in memory.
    held: usize,
    /// The bytes that are not durable yet.
    unsynced: usize,
    extents: Vec<Extent>,
    command: Option<Command>,
    wants_more: bool,
    rewrites: u32,
}

impl Upload {
    /// Returns the shared lane to use for a fully received upload, if any.
    fn lane(&self, cx: &Context) -> Option<Lane> {
        if self.own_stream.is_some() {
            return None;
        }
        match self.command.as_ref()? {
            Command::Edit(edit) if matches!(edit.change, Change::Append { .. }) => {
                Some(Lane::File(crc32c(edit.path.as_bytes())))
            }
            Command::Edit(_) => {
                (self.held <= cx.config.small_bytes as usize).then_some(Lane::Small)
            }
            _ => Some(Lane::Compaction),
        }
    }

    /// Adds a durable extent to the upload. Returns false if it was merged with the previous
    /// extent.
    fn extend(&mut self, extent: Extent) -> bool {
        self.unsynced -= extent.length as usize;
        let last = self.extents.pop_if(|last| last.is_followed_by(extent));
        self.extents
            .push(last.map_or(extent, |it| Extent { length: it.length + extent.length, ..it }));
        last.is_none()
    }

    /// Returns the command with its extents filled in. A relocation requires a single contiguous
    /// extent.
    fn completed_command(&self) -> Option<Command> {
        let mut command = self.command.clone()?;
        match (&mut command, &self.extents[..]) {
            (Command::Edit(edit), extents) => edit.set_extents(extents.to_vec()),
            (Command::Relocate { to, .. }, [extent]) => *to = *extent,
            (Command::Move { extents: copy, .. }, extents) => *copy = extents.to_vec(),
            _ => return None,
        }
        Some(command)
    }
}

#[derive(Default)]
pub(super) struct Uploads {
    all: BTreeMap<Job, Upload>,
    held: usize,
    pub(super) streams: Streams,
    pub(super) ended: Vec<(Job, Result<Outcome, Error>)>,
}

impl Uploads {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn contains(&self, job: Job) -> bool {
        self.all.contains_key(&job)
    }

    /// Accepts the next bytes of an upload. A command is passed only with the last write.
    pub(super) fn write(
        &mut self,
        cx: &mut Context,
        job: Job,
        replication: u16,
        bytes: Bytes,
        command: Option<Command>,
    ) {
        if let Some(error) = self.refusal(cx, job, &bytes) {
            self.forget(cx, job);
            return self.ended.push((job, Err(error)));
        }
        let upload =
            self.all.entry(job).or_insert_with(|| Upload { replication, ..Upload::default() });
        self.held += bytes.len();
        upload.held += bytes.len();
        upload.received += bytes.len() as u64;
        upload.body.push(bytes);
        upload.wants_more = command.is_none();
        upload.command = command;
        self.dispatch(cx, job);
    }

    fn refusal(&self, cx: &Context, job: Job, bytes: &Bytes) -> Option<Error> {
        // The driver limits the memory of its clients, and each of them waits for `Output::More`.
        let lacks_memory = self.held > 4 * cx.config.memory_bytes && !matches!(job, Job::Client(_));
        let is_full = self.all.len() >= cx.config.transfers_max || lacks_memory;
        let busy = (is_full && !self.contains(job)).then_some(Error::Busy);
        (bytes.len() > RECORD_BYTES_MAX as usize).then_some(Error::TooLarge).or(busy)
    }

    /// Hands the body to a stream, once the body is complete or known to be large. If memory is
    /// scarce, an incomplete body counts as large, because its client may be slow.
    fn dispatch(&mut self, cx: &mut Context, job: Job) {
        let Some(upload) = self.all.get_mut(&job) else { return };
        let is_scarce = upload.command.is_none() && self.held > cx.config.memory_bytes / 2;
        let is_large = upload.own_stream.is_some()
            || upload.held > cx.config.small_bytes as usize
            || is_scarce;
        let (stream, parts) = match upload.lane(cx) {
            Some(lane) if upload.held > 0 => {
                (self.streams.share(cx, lane, upload.replication), upload.body.clone())
            }
            _ if is_large => {
                let create = || self.streams.create(cx, upload.replication);
                (*upload.own_stream.get_or_insert_with(create), std::mem::take(&mut upload.body))
            }
            _ => return self.proceed(cx, job),
        };
        for bytes in parts {
            upload.unsynced += bytes.len();
            self.streams.push(cx.now, stream, job, bytes);
        }
        self.proceed(cx, job);
    }

    /// Requests more data if there is buffer space, and commits the upload once all its data is
    /// durable.
    fn proceed(&mut self, cx: &mut Context, job: Job) {
        let Some(upload) = self.all.get_mut(&job) else { return };
        let has_room = upload.held < cx.config.window_bytes && self.held < cx.config.memory_bytes;
        if let Job::Client(id) = job
            && (has_room || upload.unsynced == 0)
            && std::mem::take(&mut upload.wants_more)
        {
            cx.out.push(Output::More(Transfer(id)));
        }
        if upload.unsynced == 0 && upload.command.is_some() {
            let received = upload.received;
            let durable = Extent::total(&upload.extents);
            assert!(
                durable == received,
                "Whole upload: {job:?} received {received} bytes, and would commit {durable}"
            );
            upload.own_stream.into_iter().for_each(|stream| self.streams.remove(cx, stream));
            match upload.completed_command() {
                Some(command) => cx.call(Call::Commit(job, command)),
                None => self.end(cx, job, Err(Error::Interrupted)),
            }
        }
    }

    pub(super) fn synced(&mut self, cx: &mut Context, from: NodeId, chunk: ChunkId, length: u32) {
        for (job, extent) in self.streams.synced(cx.now, from, chunk, length) {
            let Some(upload) = self.all.get_mut(&job) else { continue };
            if upload.extend(extent) {
                self.streams.leases.share(chunk);
            }
            if upload.own_stream.is_some() {
                upload.held -= extent.length as usize;
                self.held -= extent.length as usize;
            }
            self.proceed(cx, job);
        }
    }

    pub(super) fn committed(&mut self, cx: &mut Context, job: Job, result: Result<Outcome, Error>) {
        match result {
            Ok(Err(refusal)) if refusal.kind == ErrorKind::Fenced => self.rewrite(cx, job),
            result => self.end(cx, job, result),
        }
    }

    fn rewrite(&mut self, cx: &mut Context, job: Job) {
        let can_rewrite = |it: &&mut Upload| it.own_stream.is_none() && it.rewrites < REWRITES_MAX;
        let Some(upload) = self.all.get_mut(&job).filter(can_rewrite) else {
            return self.end(cx, job, Err(Error::Interrupted));
        };
        upload.rewrites += 1;
        for extent in std::mem::take(&mut upload.extents) {
            self.streams.fenced(cx, extent.chunk);
            self.streams.leases.release(cx, extent.chunk);
        }
        self.dispatch(cx, job);
    }

    /// Fails the uploads on streams that have stopped retrying.
    pub(super) fn collect_failures(&mut self, cx: &mut Context) {
        for (job, error) in std::mem::take(&mut self.streams.failed) {
            self.end(cx, job, Err(error));
        }
    }

    fn end(&mut self, cx: &mut Context, job: Job, result: Result<Outcome, Error>) {
        if self.contains(job) {
            self.forget(cx, job);
            self.ended.push((job, result));
        }
    }

    /// Aborts an upload unless its body is complete. A complete body may be queued in a shared
    /// lane, from which it cannot be removed.
    pub(super) fn abort(&mut self, cx: &mut Context, job: Job) {
        if self.all.get(&job).is_some_and(|upload| upload.command.is_none()) {
            self.forget(cx, job);
        }
    }

    fn forget(&mut self, cx: &mut Context, job: Job) {
        let Some(upload) = self.all.remove(&job) else { return };
        self.held -= upload.held;
        upload.own_stream.into_iter().for_each(|stream| self.streams.remove(cx, stream));
        upload.extents.iter().for_each(|extent| self.streams.leases.release(cx, extent.chunk));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_clients_neither_fill_the_memory_nor_lock_others_out() {
        let mut cx = Context::default();
        let mut uploads = Uploads::default();
        cx.config.memory_bytes = 1_000;
        for client in 0..100 {
            uploads.write(&mut cx, Job::Client(client), 3, vec![0; 100].into(), None);
        }
        let kept: usize = uploads.all.values().flat_map(|it| &it.body).map(Bytes::len).sum();
        assert_eq!((kept, uploads.all.len()), (500, 100));
    }

    #[test]
    #[should_panic(expected = "Whole upload: Client(1) received 4 bytes, and would commit 0")]
    fn committing_an_upload_that_lost_bytes_panics() {
        let mut cx = Context::default();
        let mut uploads = Uploads::default();
        let job = Job::Client(1);
        uploads.write(&mut cx, job, 3, "lost".into(), None);
        uploads.all.get_mut(&job).unwrap().body.clear();
        let command = Command::Relocate { from: Extent::default(), to: Extent::default() };
        uploads.write(&mut cx, job, 3, Bytes::new(), Some(command));
    }
}
