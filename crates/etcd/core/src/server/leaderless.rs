//! Handles clients that require a leader (Go's `WithRequireLeader`) while the server has no leader.
//!
//! The Go client permanently cancels a watch if the server rejects the watch's new stream. During a
//! normal election, the server therefore keeps streams open, accepts new streams and delays calls.
//! If there is still no leader after [`TIMEOUT`], this server is probably partitioned from the
//! cluster. It then rejects streams and calls, so that clients fail over to another server.
//!
//! A follower that has stopped applying committed entries also closes the watch streams that require a leader.

use std::time::Duration;

use quorate_contracts::{ServiceOutput, Time};

use super::call::{CallId, ClientReply, Context, Request};
use super::{Server, Step, TICK};
use crate::Refusal;

/// How long clients wait for a leader. This is three times etcd's election timeout.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a lagging follower may go without applying an entry, as during a disk hang.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The time at which the leader was lost, and the calls that are waiting for a new leader.
#[derive(Debug, Default)]
pub(super) struct Leaderless {
    since: Option<Time>,
    calls: Vec<(CallId, Context, Request)>,
    /// The time since this server last applied an entry or was known to be up to date. It is counted in
    /// ticks, so that a pause of the whole process does not count as a stall.
    stall: Duration,
}

impl Leaderless {
    pub(super) fn note_progress(&mut self) {
        self.stall = Duration::ZERO;
    }
}

impl Server {
    /// Whether to reject clients that require a leader.
    pub(super) fn is_cut_off(&self, now: Time) -> bool {
        self.leaderless.since.is_some_and(|since| now.since(since) >= TIMEOUT)
    }

    fn note_leader(&mut self, now: Time) {
        let since = self.leaderless.since.unwrap_or(now);
        self.leaderless.since = self.leader.is_none().then_some(since);
    }

    /// Defers a call until there is a leader.
    pub(super) fn wait_for_leader(
        &mut self,
        call: CallId,
        context: &Context,
        request: Request,
        step: &mut Step<'_>,
    ) {
        if self.is_cut_off(step.now) {
            return step.answer(call, Err(Refusal::NoLeader));
        }
        self.leaderless.calls.push((call, context.clone(), request));
    }

    /// Handles a leader change, resuming deferred calls if there is a new leader.
    pub(super) fn resume_calls(&mut self, step: &mut Step<'_>) {
        self.note_leader(step.now);
        if self.leader.is_some() {
            for (call, context, request) in std::mem::take(&mut self.leaderless.calls) {
                self.call(call, &context, request, step);
            }
        }
    }

    /// Rejects the calls and streams that require a leader if the server has had no leader for too
    /// long.
    pub(super) fn end_leaderless(&mut self, step: &mut Step<'_>) {
        self.note_leader(step.now);
        if !self.is_cut_off(step.now) {
            return;
        }
        for (call, ..) in self.leaderless.calls.drain(..) {
            step.answer(call, Err(Refusal::NoLeader));
        }
        self.end_leaderless_watches(step);
        self.end_leaderless_keep_alives(step);
    }

    /// Ends the watches that require a leader if this follower has stalled. An idle follower applies
    /// nothing either, so a read barrier is used to tell the two apart: it completes only if the follower
    /// is up to date.
    pub(super) fn check_progress(&mut self, step: &mut Step<'_>) {
        self.leaderless.stall += TICK;
        if self.leaderless.stall <= STALL_MAX / 2 {
            return;
        }
        let follows = self.leader.is_some() && !self.leads();
        if !follows || self.watch_registry.requiring_leader().is_empty() {
            self.leaderless.note_progress();
        } else if self.leaderless.stall > STALL_MAX {
            self.end_leaderless_watches(step);
        } else {
            step.out.push(ServiceOutput::ReadBarrier { id: self.new_request() });
        }
    }

    fn end_leaderless_watches(&mut self, step: &mut Step<'_>) {
        for stream in self.watch_registry.requiring_leader() {
            self.watch_registry.close(stream);
            step.reply(ClientReply::End { stream, refusal: Refusal::NoLeader });
        }
    }
}
