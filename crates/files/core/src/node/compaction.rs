//! Moves the live extents out of a sparse chunk, or the extents of a file next to each other.
//!
//! The extents are read and then rewritten like a small file. A single log entry then points their
//! files at the new location, so a crash at any point leaves at most unreferenced data behind. The
//! old chunk is freed once its last extent has moved.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use quorate_contracts::Time;
use quorate_namespace::{Command, Extent};

use super::context::{Context, pace};
use super::uploads::Uploads;
use crate::link::{Call, Job};

#[derive(Default)]
pub(super) struct Compaction {
    replication: u16,
    unread: VecDeque<Extent>,
    /// The bytes received so far for the unread extents.
    body: BytesMut,
    /// Whether one entry can move all extents, which needs level 15.
    moves_many: bool,
    writing: usize,
    moved: bool,
    /// The earliest time at which the rate limit allows the running step to finish.
    throttled_until: Option<Time>,
}

impl Compaction {
    pub(super) fn new(cx: &Context, extents: Vec<Extent>, replication: u16) -> Self {
        let duration = pace(Extent::total(&extents) as usize, cx.config.repair_rate);
        let throttled_until = Some(cx.now + duration.max(cx.tick()));
        let moves_many = cx.config.has_level_15();
        Self { replication, unread: extents.into(), throttled_until, moves_many, ..Self::default() }
    }

    pub(super) fn is_running(&self) -> bool {
        self.throttled_until.is_some()
    }

    pub(super) fn read(&mut self, cx: &mut Context, uploads: &mut Uploads, bytes: Bytes) {
        self.body.extend_from_slice(&bytes);
        let count = if self.moves_many { self.unread.len() } else { 1 };
        let ranges = &self.unread.make_contiguous()[..count];
        if Extent::total(ranges) > self.body.len() as u64 {
            return;
        }
        let command = match *ranges {
            [from] if !self.moves_many => Command::Relocate { from, to: from },
            _ => Command::Move { ranges: ranges.to_vec(), extents: Vec::new() },
        };
        self.unread.drain(..count);
        self.writing += 1;
        cx.counters.compacted_bytes += self.body.len() as u64;
        let job = Job::Compaction(cx.serial());
        uploads.write(cx, job, self.replication, self.body.split().freeze(), Some(command));
    }

    pub(super) fn stop_reading(&mut self) {
        self.unread.clear();
    }

    pub(super) fn written(&mut self, moved: bool) {
        self.writing -= 1;
        self.moved |= moved;
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.unread.is_empty() && self.writing == 0 { self.throttled_until } else { None }
    }

    pub(super) fn wake(&mut self, cx: &mut Context) {
        if self.deadline().is_some_and(|end| end <= cx.now) {
            cx.call(Call::Compacted { moved: std::mem::take(self).moved });
        }
    }
}
