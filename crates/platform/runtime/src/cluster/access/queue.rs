//! The queue of access log lines that have not been written yet. This module does no I/O, and the caller
//! passes in the time.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Access, Outcome};

const BYTES_MAX: usize = 2 << 20;
/// After a failed login has been logged, identical failures are only counted for this long, and then logged
/// as one line.
pub(super) const SUM_MS: u64 = 60_000;
/// Once this many distinct failures are being counted, those of further clients are counted per service.
pub(super) const SUMS_MAX: usize = 1_000;

/// The key by which identical failed logins are aggregated.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    service: String,
    from: Option<IpAddr>,
    user: String,
    detail: String,
}

struct Sum {
    since_ms: u64,
    count: u64,
}

#[derive(Default)]
pub(super) struct Queue {
    batch: Batch,
    sums: BTreeMap<Failure, Sum>,
    /// The total number of dropped events. The next field counts those that no line has reported yet.
    pub(super) dropped: u64,
    unreported_drops: u64,
}

/// Lines that are written together.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) bytes: Vec<u8>,
    /// The number of events that the lines represent.
    events: u64,
    /// The number of dropped events that the lines report.
    reported_drops: u64,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.batch.bytes.is_empty()
    }

    pub(super) fn has_sums(&self) -> bool {
        !self.sums.is_empty()
    }

    pub(super) fn push(&mut self, line: &mut Access<'_>, now_ms: u64) {
        if self.batch.bytes.len() >= BYTES_MAX {
            return self.count_dropped(line.count.max(1));
        }
        line.unix_ms = now_ms;
        line.write_to(&mut self.batch.bytes);
        self.batch.events += line.count.max(1);
    }

    pub(super) fn push_failure(&mut self, mut line: Access<'_>, now_ms: u64) {
        let Access { service, user, from, detail, .. } = line.clone();
        let mut failure =
            Failure { service: service.into(), from, user: user.into(), detail: detail.into() };
        let is_new = !self.sums.contains_key(&failure);
        let has_room = self.sums.len() < SUMS_MAX;
        if is_new && !has_room {
            let detail = "from further clients".into();
            failure = Failure { service: failure.service, detail, ..Failure::default() };
        }
        let sum = self.sums.entry(failure).or_insert(Sum { since_ms: now_ms, count: 0 });
        if is_new && has_room {
            self.push(&mut line, now_ms);
        } else {
            sum.count += line.count.max(1);
        }
    }

    pub(super) fn count_dropped(&mut self, events: u64) {
        self.dropped += events;
        self.unreported_drops += events;
    }

    /// Writes one line for each aggregate of failed logins whose period has ended by `due_ms`.
    pub(super) fn end_sums(&mut self, due_ms: u64, now_ms: u64) {
        let is_due = |_: &Failure, sum: &mut Sum| due_ms.abs_diff(sum.since_ms) >= SUM_MS;
        let due = Vec::from_iter(self.sums.extract_if(.., is_due));
        for (failure, Sum { count, .. }) in due.into_iter().filter(|(_, sum)| sum.count > 0) {
            let mut line = Access {
                service: failure.service.into(),
                user: failure.user.into(),
                from: failure.from,
                action: "login".into(),
                outcome: Outcome::Denied,
                detail: failure.detail.into(),
                count,
                ..Access::default()
            };
            self.push(&mut line, now_ms);
        }
    }

    /// Takes all lines. If events have been dropped, the last line says so.
    pub(super) fn take(&mut self, now_ms: u64) -> Batch {
        self.end_sums(now_ms, now_ms);
        let mut batch = std::mem::take(&mut self.batch);
        batch.reported_drops = std::mem::take(&mut self.unreported_drops);
        if batch.reported_drops > 0 {
            let mut gap = Access {
                unix_ms: now_ms,
                service: super::search::GAP_SERVICE.into(),
                action: "dropped".into(),
                outcome: Outcome::Failed,
                count: batch.reported_drops,
                ..Access::default()
            };
            gap.write_to(&mut batch.bytes);
        }
        batch
    }

    /// Counts the events of a batch that could not be written as dropped. Returns whether this starts a new
    /// gap in the log.
    pub(super) fn give_up(&mut self, batch: &Batch) -> bool {
        self.unreported_drops += batch.reported_drops;
        self.count_dropped(batch.events);
        batch.reported_drops == 0
    }
}
