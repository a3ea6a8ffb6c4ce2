//! Moves the live extents out of a sparse chunk, or the extents of a file next to each other.
//!
//! Each extent is read and then rewritten like a small file. A single log entry then points its
//! files at the new location, so a crash at any point leaves at most unreferenced data behind. The
//! old chunk is freed once its last extent has moved.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_namespace::{Command, Extent};

use super::context::{Context, join, pace};
use super::uploads::Uploads;
use crate::link::{Call, Job};

#[derive(Default)]
pub(super) struct Compaction {
    replication: u16,
    unread: VecDeque<Extent>,
    /// The bytes received so far for the first unread extent.
    parts: Vec<Bytes>,
    writing: usize,
    moved: bool,
    /// The earliest time at which the rate limit allows the running step to finish.
    paid_until: Option<Time>,
}

impl Compaction {
    pub(super) fn new(cx: &Context, extents: Vec<Extent>, replication: u16) -> Self {
        let duration = pace(Extent::total(&extents) as usize, cx.config.repair_rate);
        let paid_until = Some(cx.now + duration.max(cx.tick()));
        Self { replication, unread: extents.into(), paid_until, ..Self::default() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.paid_until.is_some()
    }

    pub(super) fn read(&mut self, cx: &mut Context, uploads: &mut Uploads, bytes: Bytes) {
        // Copy the bytes, so that a small file does not keep its whole block in memory.
        self.parts.push(Bytes::copy_from_slice(&bytes));
        let length: usize = self.parts.iter().map(Bytes::len).sum();
        let Some(from) = self.unread.pop_front_if(|it| it.length as usize == length) else {
            return;
        };
        let job = Job::Compaction(cx.serial());
        let body = join(&std::mem::take(&mut self.parts));
        self.writing += 1;
        cx.counters.compacted_bytes += length as u64;
        uploads.write(cx, job, self.replication, body, Some(Command::Relocate { from, to: from }));
    }

    pub(super) fn stop_reading(&mut self) {
        self.unread.clear();
    }

    pub(super) fn written(&mut self, moved: bool) {
        self.writing -= 1;
        self.moved |= moved;
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.paid_until.filter(|_| self.unread.is_empty() && self.writing == 0)
    }

    pub(super) fn wake(&mut self, cx: &mut Context) {
        if self.deadline().is_some_and(|end| end <= cx.now) {
            cx.call(Call::Compacted { moved: std::mem::take(self).moved });
        }
    }
}
