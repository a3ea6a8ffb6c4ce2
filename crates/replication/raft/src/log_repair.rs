//! Repairs damaged or lost log entries by fetching them from the leader (Alagappan et al.,
//! "Protocol-Aware Recovery for Consensus-Based Storage", FAST '18).
//!
//! - *Damaged*: an entry's id is known but its payload is corrupt. The server votes as usual but cannot lead. It
//!   acknowledges and commits only the entries before the damage, and asks the leader for intact copies.
//! - *Lost*: the last entries of the log are gone, including their ids. The server may have
//!   acknowledged those entries, so it does not vote until a leader has restored them.
//!
//! A disk can also lose durable data silently. The leader detects such a loss when a server rejects
//! entries that it previously acknowledged to that leader. The leader sends `Reverted`, and the
//! server then treats the entries as lost.
//!
//! Unless a majority of the servers are running and have intact logs, there may be no leader to
//! perform the repair. Continuing in that state could lose acknowledged writes. After a timeout the
//! server reports itself to operators as *stranded*. It continues to refuse votes and requests. The
//! repair starts as soon as a leader is elected.
//!
//! The `storage` crate detects the damage.

use std::collections::BTreeSet;
use std::fmt;

use quorate_contracts::{Entry, EntryId, LogIndex, NodeId, Record, Recovered, Term, Time, When};

use crate::Body;
use crate::node::{Outputs, Raft};

/// How long a server that needs repair waits for a leader before it counts as stranded, as a
/// multiple of the maximum election timeout.
const STRANDED_AFTER: u32 = 5;

/// A summary of a server's damaged and lost entries, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Missing {
    /// The indexes of the first and last damaged entries, and the number of damaged entries.
    pub damaged: Option<(LogIndex, LogIndex, usize)>,
    /// If the tail of the log was lost, the index of the last entry that remains.
    pub lost_behind: Option<LogIndex>,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.damaged {
            Some((first, _, 1)) => write!(f, "entry {first} is damaged")?,
            Some((first, last, count)) => {
                write!(f, "{count} entries are damaged, from {first} to {last}")?;
            }
            None => {}
        }
        let and = if self.damaged.is_some() { "; " } else { "" };
        self.lost_behind.map_or(Ok(()), |last| write!(f, "{and}entries behind {last} are lost"))
    }
}

/// The parts of the log that need repair.
#[derive(Debug, Default)]
pub(crate) struct LogRepair {
    /// The time at which this server becomes stranded unless it hears from a leader. `None` once it
    /// is stranded.
    stranded_at: Option<Time>,
    damaged: BTreeSet<LogIndex>,
    /// The highest index that may have been lost.
    lost: Option<LogIndex>,
    /// The term in which the loss was discovered, either at startup or through a leader's report.
    /// This server cannot have acknowledged the lost entries in any later term.
    started_in: Term,
}

impl LogRepair {
    pub(crate) fn new(recovered: &Recovered) -> Self {
        Self {
            damaged: recovered.damaged.iter().copied().collect(),
            lost: recovered.lost,
            started_in: recovered.hard_state.term,
            stranded_at: Some(Time::ZERO),
        }
    }

    /// Whether nothing is missing.
    pub(crate) fn is_whole(&self) -> bool {
        self.damaged.is_empty() && self.lost.is_none()
    }

    /// Whether this server knows the true end of its log. Without that, it cannot tell whether a
    /// candidate's log is up to date.
    pub(crate) fn may_vote(&self) -> bool {
        self.lost.is_none()
    }

    /// The end of the log's intact prefix, capped at `index`.
    pub(crate) fn whole_up_to(&self, index: LogIndex) -> LogIndex {
        let before = self.damaged.first().and_then(|first| first.prev());
        before.map_or(index, |before| before.min(index))
    }

    /// Stops tracking damaged entries from `index` onwards, because they have been removed from the
    /// log.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        self.damaged.split_off(&index);
    }

    /// Stops tracking damaged entries up to `index`, because a snapshot has replaced them.
    pub(crate) fn record_snapshot(&mut self, index: LogIndex) {
        self.damaged = self.damaged.split_off(&index.next());
    }
}

impl Raft {
    /// Whether this server may campaign, and has an intact log and state.
    pub(crate) fn is_electable(&self) -> bool {
        self.may_campaign() && self.log_repair.is_whole() && !self.is_quarantined()
    }

    /// Whether this server still has every entry it acknowledged.
    pub fn is_whole(&self) -> bool {
        self.log_repair.is_whole()
    }

    /// The damaged and lost entries, if any.
    pub fn missing(&self) -> Option<Missing> {
        let LogRepair { damaged, lost, .. } = &self.log_repair;
        let ends = damaged.first().zip(damaged.last());
        let damaged = ends.map(|(first, last)| (*first, *last, damaged.len()));
        let lost_behind = lost.map(|_| self.log.last().index);
        (!self.is_whole()).then_some(Missing { damaged, lost_behind })
    }

    /// Whether this server needs repair and has had no leader for a long time. This usually means
    /// that too few servers are running with intact logs to form a majority.
    pub fn is_stranded(&self) -> bool {
        !self.is_whole() && self.log_repair.stranded_at.is_none()
    }

    /// The time at which this server becomes stranded unless it hears from a leader.
    pub(crate) fn repair_deadline(&self) -> Option<(Time, &'static str)> {
        let at = self.log_repair.stranded_at?;
        if self.is_whole() { None } else { Some((at, "log repair timeout")) }
    }

    /// Restarts the timer that marks this server as stranded. Called at startup and after hearing
    /// from a leader.
    pub(crate) fn postpone_stranded(&mut self, now: Time) {
        if !self.is_whole() {
            self.log_repair.stranded_at =
                Some(now + STRANDED_AFTER * self.config.timing.election_max);
        }
    }

    /// Marks this server as stranded if the timer has expired.
    pub(crate) fn check_stranded(&mut self, now: Time) {
        if self.repair_deadline().is_some_and(|(at, _)| at <= now) {
            self.log_repair.stranded_at = None;
        }
    }

    /// Checks whether an append starts after a damaged or lost entry. If so, tells the leader which
    /// entries to resend and returns true.
    pub(crate) fn request_repair(
        &mut self,
        from: NodeId,
        prev: EntryId,
        round: u64,
        out: &mut Outputs,
    ) -> bool {
        let whole = self.log_repair.whole_up_to(prev.index);
        let damaged = whole < prev.index;
        // Lost entries must be reported too. This server acknowledged them, so the leader assumes
        // that it still has them.
        let lost = self.log_repair.lost.is_some()
            && prev.index >= self.log.base().index
            && !self.log.holds(prev);
        if !damaged && !lost {
            return false;
        }
        let hint = match self.log.term_at(whole) {
            Some(term) if damaged => EntryId::new(whole, term),
            _ => self.log.last_not_above(prev.index, prev.term),
        };
        let when = self.gate_on_term(out);
        self.send(out, when, from, Body::Damaged { hint, round });
        true
    }

    /// Handles `Reverted`: the leader has proof that this server lost acknowledged entries.
    pub(crate) fn handle_reverted(
        &mut self,
        now: Time,
        from: NodeId,
        last: EntryId,
        round: u64,
        out: &mut Outputs,
    ) {
        self.accept_leader(now, from);
        if last.index <= self.log.base().index || self.log.holds(last) {
            return;
        }
        self.log_repair.lost = self.log_repair.lost.max(Some(last.index));
        self.log_repair.started_in = self.term();
        self.postpone_stranded(now);
        // The vote that this server cast in the current term may have been lost too. Recording a
        // vote for the leader is safe, because no other server can win this term.
        if self.hard_state.voted_for.is_none() {
            self.hard_state.voted_for = Some(from);
            self.durability.mark_hard_state_dirty();
        }
        self.persist(Record { lost: self.log_repair.lost, ..Record::default() }, out);
        let hint = self.log.last_not_above(last.index, last.term);
        let when = When::Durable(self.durability.mark());
        self.send(out, when, from, Body::Damaged { hint, round });
    }

    /// Replaces damaged entries with the intact copies in `known`.
    pub(crate) fn repair(&mut self, known: &[Entry], out: &mut Outputs) {
        let is_damaged = |entry: &Entry| self.log_repair.damaged.contains(&entry.id.index);
        let same = |a: &Entry, b: &Entry| is_damaged(a) == is_damaged(b);
        let runs = known.chunk_by(same).filter(|run| is_damaged(&run[0]));
        let runs: Vec<Vec<Entry>> = runs.map(<[Entry]>::to_vec).collect();
        for run in runs {
            let first = run[0].id.index;
            run.iter().for_each(|entry| {
                self.log_repair.damaged.remove(&entry.id.index);
            });
            self.persist(Record { entries: run, ..Record::default() }, out);
            let whole = self.log_repair.whole_up_to(self.log.last().index);
            self.durability.record_repair(first, whole);
        }
    }

    /// Marks the loss as repaired once all acknowledged entries are known to be restored. `agreed`
    /// is the index up to which the log matches the leader's. If the entry at that index is from
    /// the current term, the log contains all entries committed in earlier terms. Acknowledged
    /// entries of the current term must be present too. That is guaranteed if the term began after
    /// the loss, or if the log has grown back to its previous length.
    pub(crate) fn confirm(&mut self, agreed: LogIndex, out: &mut Outputs) {
        let Some(lost) = self.log_repair.lost else { return };
        let long_enough = agreed >= lost || self.term() > self.log_repair.started_in;
        if long_enough && self.log.term_at(agreed) == Some(self.term()) {
            self.log_repair.lost = None;
            self.persist(Record { confirmed: true, ..Record::default() }, out);
        }
    }
}
