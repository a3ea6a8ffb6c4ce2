//! A node's data path. This module routes each input to one of the components below.
//!
//! | role | parts |
//! | --- | --- |
//! | chunkserver | `store` → `disk` → `disk_queue`, `appends`, `copies`, `scrub`, `inventory`, `reports` |
//! | primary | `gateway` → `uploads` → `streams` → `stream`, `leases`, `compaction` |
//! | encoder | `encoding` |
//! | reader | `downloads` → `fetches` → `decoding` |

mod appends;
mod compaction;
mod context;
mod copies;
mod decoding;
mod disk;
mod disk_queue;
mod downloads;
mod encoding;
mod fetches;
mod gateway;
mod inventory;
mod io;
mod leases;
mod reports;
mod scrub;
mod store;
mod stream;
mod streams;
mod uploads;

use std::io::ErrorKind;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random, Time};
use quorate_namespace::{Extent, Outcome};

use crate::config::{CHUNK_BYTES_MAX, Config, PIECE_BYTES_MAX};
use crate::disk::{DiskDone, Done, Purpose, Work};
use crate::error::Error;
use crate::health::{Counters, DiskHealth};
use crate::heartbeat::Heartbeat;
use crate::heartbeat::{Orders, WorkOrder};
use crate::link::{Call, FromMaster, Job, Notice};
use crate::message::{Head, Message};
use crate::piece::Piece;
use crate::reed_solomon::Codec;
use appends::Appends;
use compaction::Compaction;
use context::Context;
use copies::Copies;
use downloads::{Downloads, Sink};
use encoding::Conversions;
use fetches::Sources;
use gateway::{Gateway, Write};
use inventory::Inventory;
pub use io::{Input, Output, Transfer};
use reports::Reports;
use scrub::Scrub;
pub use scrub::{ScrubPass, ScrubProgress};
use store::Store;
use uploads::Uploads;

/// A chunkserver that also handles uploads and downloads for the node's clients.
pub struct DataNode {
    cx: Context,
    store: Store,
    appends: Appends,
    copies: Copies,
    conversions: Conversions,
    scrub: Scrub,
    inventory: Inventory,
    reports: Reports,
    gateway: Gateway,
    uploads: Uploads,
    downloads: Downloads,
    compaction: Compaction,
    tick_at: Time,
    probe_at: Time,
}

impl DataNode {
    /// Creates a node with the given number of disks, which may be zero. `seed` must be different
    /// at each start.
    pub fn new(node: NodeId, mut config: Config, disks: usize, seed: u64) -> Self {
        config.chunk_bytes = config.chunk_bytes.clamp(1, CHUNK_BYTES_MAX);
        config.piece_bytes = config.piece_bytes.clamp(1, PIECE_BYTES_MAX);
        let boot = Random::new(seed).next_u64() >> 1;
        Self {
            cx: Context { node, config, last_serial: boot, ..Context::default() },
            store: Store::new(disks),
            appends: Appends::default(),
            copies: Copies::default(),
            conversions: Conversions::default(),
            scrub: Scrub::default(),
            inventory: Inventory::default(),
            reports: Reports::new(boot),
            gateway: Gateway::default(),
            uploads: Uploads::default(),
            downloads: Downloads::default(),
            compaction: Compaction::default(),
            tick_at: Time::ZERO,
            probe_at: Time::ZERO,
        }
    }

    /// The totals since the node started.
    pub fn counters(&self) -> Counters {
        self.cx.counters
    }

    /// The number of replicas on this node.
    pub fn replica_count(&self) -> u64 {
        self.store.replicas.len() as u64
    }

    /// The state of this node's disks.
    pub fn disks(&self) -> Vec<DiskHealth> {
        self.store.health(&self.cx)
    }

    /// Describes the problem of each disk that has failed or hangs.
    pub fn disk_problems(&self) -> Vec<String> {
        self.store.problems(&self.cx)
    }

    /// The progress of the scrub.
    pub fn scrub_progress(&self) -> ScrubProgress {
        self.scrub.progress
    }

    /// Continues the scrub of an earlier run. Call this before the first step.
    pub fn resume_scrub(&mut self, progress: ScrubProgress) {
        self.scrub.progress = progress;
    }

    pub(crate) fn id(&self) -> NodeId {
        self.cx.node
    }

    pub(crate) fn config(&self) -> &Config {
        &self.cx.config
    }

    /// A number that differs between two runs of the node.
    pub(crate) fn serial(&mut self) -> u64 {
        self.cx.serial()
    }

    /// Returns the time at which to deliver [`Input::Wake`]. The time may be in the past.
    pub fn deadline(&self) -> Option<Time> {
        let is_idle = self.uploads.is_empty() && self.downloads.fetches.is_empty();
        let timers = [
            (self.appends.is_due() || self.uploads.streams.is_due()).then_some(Time::ZERO),
            (!is_idle || self.gateway.is_waiting()).then_some(self.tick_at),
            Some(self.probe_at),
            self.reports.deadline(&self.cx, &self.store),
            self.store.deadline(&self.cx),
            self.scrub.deadline(&self.store),
            self.copies.deadline(),
            self.conversions.deadline(),
            self.compaction.deadline(),
        ];
        timers.into_iter().flatten().min()
    }

    /// Handles one input and appends the resulting outputs to `out`, in order.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Output>) {
        self.cx.now = now;
        self.handle(input);
        while self.follow_up() {}
        self.reports.take_changes(&mut self.store);
        out.append(&mut self.cx.out);
    }

    fn handle(&mut self, input: Input) {
        let Self { cx, store, gateway, uploads, downloads, .. } = self;
        match input {
            Input::Wake => self.wake(),
            Input::Masters(masters) => self.reports.set_masters(&masters),
            Input::Tune(tuning) => {
                cx.config.tune(*tuning);
                self.scrub.reschedule(cx);
            }
            Input::Received(from, message) => self.receive(from, message),
            Input::Lost(node) => self.lose(node),
            Input::Master(FromMaster(notice)) => self.notice(notice),
            Input::Disk(done) => {
                if store.finish(cx, &done) {
                    self.finish_job(done);
                }
            }
            Input::Write { id, replication, bytes } => {
                gateway.write(cx, uploads, Write { id, replication, bytes, edit: None });
            }
            Input::Commit { id, replication, bytes, edit } => {
                gateway.write(cx, uploads, Write { id, replication, bytes, edit: Some(edit) });
            }
            Input::Read(id, extents, bytes_max) => {
                downloads.add(cx, Sink::Client(id), &extents, Sources::Nearest);
                downloads.next_at_most(cx, store, Sink::Client(id), bytes_max);
            }
            Input::Check(id, range, node) => {
                downloads.add(cx, Sink::Client(id), &[range], Sources::Only(node));
                downloads.next(cx, store, Sink::Client(id));
            }
            Input::Next(id, bytes_max) => {
                downloads.next_at_most(cx, store, Sink::Client(id), bytes_max)
            }
            Input::Abort(id) => {
                gateway.abort(cx, uploads, id);
                downloads.remove(Sink::Client(id));
            }
        }
    }

    /// Passes one pending result to the component that needs it. Returns false if no result was
    /// pending.
    fn follow_up(&mut self) -> bool {
        self.uploads.collect_failures(&mut self.cx);
        self.downloads.collect(&mut self.cx, &self.store);
        if let Some(message) = self.cx.loopback.pop_front() {
            self.receive(self.cx.node, message);
        } else if let Some(job) = self.store.abandoned.pop_front() {
            self.finish_job(DiskDone { job, result: Err(ErrorKind::TimedOut.into()) });
        } else if let Some((job, result)) = self.uploads.ended.pop() {
            self.uploaded(job, result);
        } else if let Some((sink, result)) = self.downloads.delivered.pop_front() {
            self.downloaded(sink, result);
        } else {
            return self.downloads.fetches.collect_decodings(&mut self.cx);
        }
        true
    }

    fn wake(&mut self) {
        let Self { cx, store, uploads, downloads, .. } = self;
        store.watch(cx).into_iter().for_each(|disk| self.appends.leave_disk(cx, store, disk));
        if self.tick_at <= cx.now {
            self.tick_at = cx.now + cx.tick();
            self.gateway.reclaim(cx, uploads);
            uploads.streams.tick(cx);
            downloads.fetches.tick(cx);
        }
        uploads.streams.flush(cx);
        self.appends.flush(cx, store);
        self.copies.wake(cx, store, downloads);
        self.conversions.wake(cx, store, downloads);
        self.scrub.wake(cx, store);
        self.compaction.wake(cx);
        if self.probe_at <= cx.now {
            self.probe_at = cx.now + cx.config.heartbeat * 2;
            cx.forget_failures();
            // This frees the buffers of a codec that is no longer used.
            cx.codec = Codec::default();
            downloads.drop_unused_read_ahead(cx);
            store.probe(cx);
            self.inventory.wake(cx, store);
        }
        if self.reports.deadline(cx, store).is_some_and(|due| due <= cx.now) {
            let open = [uploads.streams.leases.chunks(), self.conversions.leases()].concat();
            let leases = Heartbeat::list_leases(open, &downloads.renewals(cx));
            let copying = self.copies.chunks().chain(self.conversions.chunks()).collect();
            self.reports.send(cx, store, leases, copying);
        }
    }

    fn receive(&mut self, from: NodeId, Message { head, payload }: Message) {
        let Self { cx, store, gateway, uploads, .. } = self;
        // Send a heartbeat early when a node reconnects, because a restarted master cannot place
        // chunks until it has a report.
        store.has_changes |= cx.lost.remove(&from).is_some() && self.reports.is_master(from);
        match head {
            Head::Append { route, offset, sums, tail } => {
                let piece = Piece { offset, sums, tail, bytes: payload };
                self.appends.receive(cx, store, from, route, piece);
            }
            Head::Synced { chunk, length } => {
                uploads.synced(cx, from, chunk, length);
                self.conversions.synced(cx, from, chunk, length);
            }
            Head::Broken { chunk, at } => {
                uploads.streams.broken(cx, chunk, at);
                self.conversions.broken(cx, chunk, at);
            }
            Head::Finish { chunk } => self.appends.close(store, chunk),
            Head::Fetch { id, range } => store.serve(cx, from, id, range),
            Head::Fetched { id } => self.downloads.fetches.fetched(cx, from, id, payload),
            Head::Record { id, replication, edit } => {
                let job = Job::Record(from, id);
                if let Some(command) = gateway.admit(from, id, &edit)
                    && !uploads.contains(job)
                {
                    uploads.write(cx, job, replication as u16, payload, Some(command));
                }
            }
            Head::Recorded { id, appended, in_doubt } => {
                gateway.answered(cx, uploads, id, appended, in_doubt);
            }
            Head::Heartbeat { heartbeat } => {
                store.has_changes |= heartbeat.sequence == 1;
                cx.call(Call::Heartbeat(from, Box::new(heartbeat)));
            }
            Head::Orders { orders } => self.handle_orders(from, orders),
            Head::ToVoter { message } => cx.call(Call::Learner(from, *message)),
            // The driver handles these.
            Head::Goodbye | Head::FromVoter { .. } => {}
        }
    }

    fn handle_orders(&mut self, from: NodeId, orders: Orders) {
        let Self { cx, store, appends, reports, .. } = self;
        if !reports.accept(from, &orders, store) {
            return;
        }
        if !orders.live.is_empty() {
            self.gateway.primaries = orders.live;
        }
        for chunk in orders.delete {
            appends.close(store, chunk);
            store.delete(cx, chunk);
        }
        for order in orders.copy {
            appends.close(store, order.subject());
            match order {
                WorkOrder::Copy(order) => self.copies.copy(cx, store, &mut self.downloads, order),
                WorkOrder::Restore(order) => {
                    self.copies.restore(cx, store, &mut self.downloads, order)
                }
                WorkOrder::Encode(order) => self.conversions.start(cx, order),
            }
        }
    }

    fn lose(&mut self, node: NodeId) {
        self.cx.lost.insert(node, self.cx.now);
        self.appends.lost(&mut self.cx, &mut self.store, node);
        self.uploads.streams.lost(&mut self.cx, node);
        self.downloads.fetches.lost(&mut self.cx, node);
        self.conversions.lost(&mut self.cx, node);
        self.gateway.reclaim(&mut self.cx, &mut self.uploads);
    }

    fn notice(&mut self, notice: Notice) {
        let Self { cx, uploads, .. } = self;
        match notice {
            Notice::Orders(to, orders) => cx.send_head(to, Head::Orders { orders: *orders }),
            Notice::Learner(to, message) => {
                cx.send_head(to, Head::FromVoter { message: Box::new(message) })
            }
            Notice::Allocated(id, Ok((chunk, chain))) => {
                uploads.streams.allocated(cx, id, chunk, chain)
            }
            Notice::Allocated(id, Err(error)) => uploads.streams.refused(cx, id, error),
            Notice::Committed(Job::Conversion(id), result) => {
                self.conversions.committed(cx, id, result)
            }
            Notice::Committed(job, result) => uploads.committed(cx, job, result),
            Notice::Located(chunk, Ok(places)) => self.downloads.fetches.located(cx, chunk, places),
            Notice::Located(chunk, Err(error)) => {
                self.downloads.fetches.lookup_failed(cx, chunk, error)
            }
            // An earlier leader's step is still running, and its end is reported instead.
            Notice::Compact { .. } if self.compaction.is_running() => {}
            Notice::Compact { extents, replication } => {
                self.download(Sink::Compaction, &extents);
                self.compaction = Compaction::new(&self.cx, extents, replication);
            }
        }
    }

    fn finish_job(&mut self, DiskDone { job, result }: DiskDone) {
        let Self { cx, store, appends, copies, .. } = self;
        store.account(cx, &job, &result);
        let is_inconclusive = result.as_ref().is_err_and(|it| !may_be_damage(it.kind()));
        match job.work {
            Work::Scan | Work::Probe { .. } => {}
            Work::Inventory { .. } => {
                let resized =
                    if let Ok(Done::Resized(found)) = result { found } else { Vec::new() };
                self.inventory.finished(cx, store, job.disk, resized);
            }
            Work::Truncate { chunk, .. } | Work::Remove { chunk, .. } => {
                appends.unlock(store, chunk)
            }
            Work::Append { chunk, pieces, .. } => {
                let last = if result.is_ok() { pieces.last() } else { None };
                appends.written(cx, store, chunk, last.map(|piece| piece.tail.length));
            }
            Work::Stage { chunk, .. } if result.is_err() => {
                self.downloads.remove(Sink::Copy(chunk));
                copies.abandon(cx, store, chunk);
            }
            Work::Stage { chunk, last: false, .. } => copies.written(chunk),
            Work::Stage { chunk, last: true, .. } => copies.published(cx, store, chunk),
            Work::Read { purpose: Purpose::Serve { to, id }, .. } if is_inconclusive => {
                store::decline(cx, to, id);
            }
            Work::Read { range, .. } if is_inconclusive => {
                appends.unlock(store, range.chunk);
                // A range that has made its disk hang would probably do so again.
                match result.is_err_and(|it| it.kind() == ErrorKind::TimedOut) {
                    true => self.scrub.finished(cx, range, 0),
                    false => self.scrub.repeat(),
                }
            }
            Work::Read { range, serial, purpose } => {
                let bytes = store.check_read(cx, range, serial, result).bytes;
                if let Purpose::Serve { to, id } = purpose {
                    cx.counters.read_bytes += bytes.len() as u64;
                    cx.send(to, Head::Fetched { id }, bytes);
                } else {
                    appends.unlock(store, range.chunk);
                    self.scrub.finished(cx, range, bytes.len());
                }
            }
        }
    }

    fn download(&mut self, sink: Sink, extents: &[Extent]) {
        self.downloads.add(&self.cx, sink, extents, Sources::Nearest);
        self.downloads.next(&mut self.cx, &self.store, sink);
    }

    fn uploaded(&mut self, job: Job, result: Result<Outcome, Error>) {
        match job {
            Job::Client(id) => self.gateway.ended(&mut self.cx, Transfer(id), result),
            Job::Record(from, id) => self.cx.send_head(from, gateway::recorded(id, &result)),
            Job::Conversion(_) => unreachable!("a conversion has no upload"),
            Job::Compaction(_) => self.compaction.written(matches!(result, Ok(Ok(_)))),
        }
    }

    fn downloaded(&mut self, sink: Sink, result: Result<Bytes, Error>) {
        let Self { cx, store, .. } = self;
        match (sink, result) {
            (Sink::Client(id), result) => cx.out.push(Output::Data(id, result)),
            (Sink::Copy(chunk), Ok(bytes)) => self.copies.write(cx, store, chunk, bytes),
            (Sink::Copy(chunk), Err(_)) => self.copies.abandon(cx, store, chunk),
            (Sink::Compaction, Ok(bytes)) => {
                self.compaction.read(cx, &mut self.uploads, bytes);
                self.downloads.next(cx, store, sink);
            }
            (Sink::Conversion(id, index), result) => {
                self.conversions.downloaded(cx, id, index, result);
                self.downloads.next(cx, store, sink);
            }
            (Sink::Compaction, Err(_)) => self.compaction.stop_reading(),
        }
    }
}

/// Whether a read's error can be the replica's fault. A shortage, a hang or an absent disk is not.
fn may_be_damage(error: ErrorKind) -> bool {
    !matches!(error, ErrorKind::OutOfMemory | ErrorKind::TimedOut | ErrorKind::NotConnected)
}
