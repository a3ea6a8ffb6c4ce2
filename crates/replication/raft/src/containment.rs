//! Contains a panic of the state machine or of the service. Both are discarded and rebuilt, while
//! Raft keeps its log and continues to vote.
//!
//! ```text
//!   serving ──panic──▶ discarded ──▶ replaying: own snapshot, then the log ──▶ serving
//!                          ▲                   │ the same entry fails again
//!                          └───────────────────┘ stuck: replays only up to that entry (`parking`)
//! ```
//!
//! Invariants: a state that has panicked is never read, digested or saved. The new service gets no
//! input before the state has reached the last entry that the old one saw, so no client sees time
//! go back.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use quorate_contracts::admin::ErrorCode;
use quorate_contracts::{EntryId, LogIndex, RaftService, ServiceInput, Snapshottable, Term, Time};

use crate::Replica;
use crate::loading::Loading;

/// The pause before the second consecutive rebuild. It doubles up to [`PAUSE_MAX`].
const PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Failures count as consecutive, for the backoff, until the replica has served for this long.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);
/// After this many failed rebuilds, the replica suspects its own files, and asks the leader for its state.
const LOCAL_REBUILDS_MAX: u32 = 3;

/// Why a replica serves no clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outage {
    /// Its state is being replaced. Other replicas may serve.
    Rebuilding,
    /// It cannot apply this entry. A leader that has applied the entry will send its state.
    Stuck(EntryId),
    /// A majority cannot apply this entry, and no replica serves.
    Parked(EntryId),
}

impl Outage {
    /// The code for clients of the admin port.
    pub fn code(self) -> Option<ErrorCode> {
        matches!(self, Self::Parked(_)).then_some(ErrorCode::Parked)
    }

    /// The entry that the replica cannot apply.
    pub fn entry(self) -> Option<EntryId> {
        match self {
            Self::Rebuilding => None,
            Self::Stuck(entry) | Self::Parked(entry) => Some(entry),
        }
    }
}

/// The explanation for clients.
impl fmt::Display for Outage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rebuilding => write!(out, "the service is being rebuilt on this node"),
            Self::Stuck(entry) => write!(out, "this node cannot apply the service's entry {entry}"),
            Self::Parked(entry) => write!(
                out,
                "the service is parked, because its replicas cannot apply the entry {entry}; see \
                 `quorate status`"
            ),
        }
    }
}

/// The panics that a replica has contained since it started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Failures {
    /// How many there were.
    pub count: u64,
    /// The message of the last one.
    pub cause: String,
    consecutive: u32,
    resumed_at: Time,
}

/// The progress from a failure back to service.
#[derive(Debug)]
pub(crate) struct Recovery {
    /// When the replay begins, if it has not begun yet.
    begins_at: Option<Time>,
    /// The service resumes once the state includes this entry.
    pub(crate) resumes_after: LogIndex,
    /// The entry at which the last attempt failed, if it failed at one.
    failed_at: Option<EntryId>,
    /// Whether the replica has stopped retrying that entry.
    pub(crate) is_stuck: bool,
    attempts: u32,
}

impl Recovery {
    /// The entry that the replica has given up on.
    pub(crate) fn stuck_at(&self) -> Option<EntryId> {
        if self.is_stuck { self.failed_at } else { None }
    }

    /// Whether only another replica's state can end the outage.
    pub(crate) fn needs_help(&self) -> bool {
        self.is_stuck || self.attempts > LOCAL_REBUILDS_MAX
    }

    /// Whether the replay may apply the entry at `index`.
    pub(crate) fn may_apply(&self, index: LogIndex) -> bool {
        self.begins_at.is_none() && self.stuck_at().is_none_or(|entry| entry.index != index)
    }
}

/// The message of a panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message")
}

impl<S: RaftService> Replica<S> {
    /// Why this replica serves no clients, if it has failed or was contradicted.
    #[inline]
    pub fn outage(&self) -> Option<Outage> {
        let Some(recovery) = &self.recovery else {
            return self.raft.is_quarantined().then_some(Outage::Rebuilding);
        };
        Some(match recovery.stuck_at() {
            None => Outage::Rebuilding,
            Some(entry) if self.is_parked_at(entry) => Outage::Parked(entry),
            Some(entry) => Outage::Stuck(entry),
        })
    }

    /// The panics that this replica has contained.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Runs code of the state machine or the service, and catches a panic. After a panic, it marks the
    /// replica as failed and returns `None`. `entry` is the entry being applied, if any.
    #[inline]
    pub(crate) fn contain<T>(
        &mut self,
        now: Time,
        entry: Option<EntryId>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> Option<T> {
        let result = catch_unwind(AssertUnwindSafe(|| work(self)));
        result.map_err(|panic| self.fail(now, entry, panic)).ok()
    }

    /// Discards the state and the service, and schedules the rebuild.
    #[cold]
    pub(crate) fn fail(&mut self, now: Time, entry: Option<EntryId>, panic: Box<dyn Any + Send>) {
        let Some(service) = self.restarted_service() else { resume_unwind(panic) };
        let before = self.recovery.take();
        let pause = self.count_failure(now, before.is_some(), panic_message(&*panic));
        let reached = entry.map_or(self.applied.index, |entry| entry.index);
        let stuck_at = before.as_ref().and_then(Recovery::stuck_at);
        let is_repeated =
            entry.is_some() && before.as_ref().is_some_and(|it| it.failed_at == entry);
        self.recovery = Some(Recovery {
            begins_at: Some(now.next() + pause),
            resumes_after: before.as_ref().map_or(reached, |it| it.resumes_after.max(reached)),
            failed_at: entry.or(stuck_at),
            is_stuck: is_repeated || entry.is_none() && stuck_at.is_some(),
            attempts: before.map_or(1, |it| it.attempts + 1),
        });
        self.discard(now, service);
    }

    /// Discards a healthy state, because a snapshot that replaces it needs the memory. The service
    /// has an outage until that is loaded.
    pub(crate) fn make_room(&mut self, now: Time) {
        let Some(service) = self.restarted_service() else { return };
        self.recovery.get_or_insert(Recovery {
            begins_at: None,
            resumes_after: self.applied.index,
            failed_at: None,
            is_stuck: false,
            attempts: 0,
        });
        self.discard(now, service);
    }

    /// Whether the outage was caused by freeing memory for a snapshot, and not by a failure. It ends when the
    /// snapshot has been loaded.
    pub fn has_made_room(&self) -> bool {
        self.recovery.as_ref().is_some_and(|it| it.attempts == 0)
    }

    /// A new service, if the service and the driver support an outage.
    fn restarted_service(&mut self) -> Option<S> {
        if !self.raft.config.contains_panics {
            return None;
        }
        self.service.restarted(self.raft.random.next_u64())
    }

    /// Counts a failure, and returns the pause before the rebuild.
    fn count_failure(&mut self, now: Time, is_recovering: bool, cause: &str) -> Duration {
        let failures = &mut self.failures;
        if !is_recovering && now >= failures.resumed_at + BACKOFF_RESET_AFTER {
            failures.consecutive = 0;
        }
        let doublings = failures.consecutive.checked_sub(1);
        failures.count += 1;
        failures.consecutive += 1;
        cause.clone_into(&mut failures.cause);
        doublings.map_or(Duration::ZERO, |count| PAUSE_MAX.min(PAUSE * (1 << count.min(16))))
    }

    fn discard(&mut self, now: Time, service: S) {
        let machine = self.machine.blank();
        let service = std::mem::replace(&mut self.service, service);
        let machine = std::mem::replace(&mut self.machine, machine);
        // The destructors may panic on the same broken invariant.
        _ = catch_unwind(AssertUnwindSafe(|| drop(service)));
        _ = catch_unwind(AssertUnwindSafe(|| drop(machine)));
        self.withheld.extend(self.long_entry.take().into_iter().flat_map(|it| it.into_requests()));
        self.forget_service();
        self.applied = EntryId::ZERO;
        self.reading = false;
        self.digests.restored(now, EntryId::ZERO);
        // If taking a snapshot caused the panic, retrying at once would fail again. Serve until the next one
        // is due.
        self.snapshot_progress.postpone();
        (self.raft.compaction_requested, self.raft.compaction_urgent) = Default::default();
        self.raft.lacks_state = true;
        self.parking.note_change(now);
    }

    /// When the replay can begin, or `None` if it waits for something other than a timer.
    pub(crate) fn replay_deadline(&self) -> Option<Time> {
        let begins_at = self.recovery.as_ref()?.begins_at?;
        // The replay needs a snapshot or a complete log. If the snapshot was set aside by a quarantine, or
        // was lost, the leader must send a new one.
        let has_start = self.raft.snapshot.is_some() || self.raft.base() == EntryId::ZERO;
        let is_free = self.snapshot_progress.is_idle() && !self.raft.is_quarantined();
        (has_start && is_free).then_some(begins_at)
    }

    /// Begins the replay when it is due, and resumes the service once the state is back.
    pub(crate) fn recover(&mut self, now: Time) {
        let is_due = self.replay_deadline().is_some_and(|at| at <= now);
        let Some(recovery) = &mut self.recovery else { return };
        if is_due {
            recovery.begins_at = None;
            if self.raft.snapshot.is_some() && !self.loading.is_on() {
                self.loading = Loading::Wanted;
            }
        }
        let is_back = recovery.begins_at.is_none() && self.applied.index >= recovery.resumes_after;
        if is_back && self.is_between_entries() {
            self.resume(now);
        }
    }

    /// Ends the pauses between rebuilds, because an operator has acted.
    pub(crate) fn expedite_recovery(&mut self, now: Time) {
        self.failures.consecutive = 0;
        self.recovery.iter_mut().for_each(|it| it.begins_at = it.begins_at.min(Some(now)));
    }

    /// Notes that a snapshot has been loaded, which may have come from the leader.
    pub(crate) fn continue_from_snapshot(&mut self) {
        if let Some(recovery) = &mut self.recovery {
            recovery.begins_at = None;
            recovery.is_stuck &= recovery.failed_at.is_some_and(|it| it.index > self.applied.index);
        }
    }

    fn resume(&mut self, now: Time) {
        self.recovery = None;
        self.failures.resumed_at = now;
        self.raft.lacks_state = false;
        self.raft.wanted_snapshot = None;
        self.snapshot_progress.postpone();
        self.parking.note_change(now);
        self.announced_leader = (None, Term(0));
        self.announced_members = None;
        if let Some((unix_ms, at)) = self.wall_clock {
            let unix_ms = unix_ms + now.since(at).as_millis() as i64;
            self.serve(now, ServiceInput::WallClock { unix_ms });
        }
        self.resume_after_loading(now);
    }
}
