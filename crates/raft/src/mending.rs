//! Repairs damaged or lost log entries from the leader (Alagappan et al., "Protocol-Aware Recovery for Consensus-Based
//! Storage", FAST '18).
//!
//! - *Damaged*: an entry's id is known but its payload is corrupt. The server votes as usual but cannot lead. It
//!   acknowledges and commits only the entries before the damage, and asks the leader for intact copies.
//! - *Lost*: the tail of the log is gone, including the ids, and may have been acknowledged. The server does not vote
//!   until a leader has restored everything it may have acknowledged.
//!
//! A disk can also lose durable data silently. The leader that received the acknowledgement detects this when the
//! server rejects entries it had accepted. The leader sends `Reverted`, and the server then treats the entries as lost.
//!
//! Without an intact, running majority, there may be no leader to repair the log, and any progress would put
//! acknowledged writes at risk. After a timeout the server reports itself to operators as *stranded*. It keeps refusing
//! votes and requests, and repair starts once there is a leader.
//!
//! The `storage` crate detects the damage.

use std::collections::BTreeSet;
use std::fmt;

use quorate_contracts::{Entry, EntryId, LogIndex, NodeId, Record, Recovered, Term, Time, When};

use crate::Body;
use crate::node::{Outputs, Raft};

/// A server that needs repair counts as stranded once it has had no leader for this many times the
/// maximum election timeout.
const STRANDED_AFTER: u32 = 5;

/// A summary of a server's damaged and lost entries, for operators.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Missing {
    /// The first and the last entry whose data is damaged, and how many there are.
    pub damaged: Option<(LogIndex, LogIndex, usize)>,
    /// The last remaining entry, if the entries after it were lost completely.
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
pub(crate) struct Mending {
    /// The time at which this server becomes stranded unless it hears from a leader. `None` once it
    /// is stranded.
    stranded_at: Option<Time>,
    damaged: BTreeSet<LogIndex>,
    /// The highest index that may have been lost.
    lost: Option<LogIndex>,
    /// The term in which the loss was discovered, either at startup or through a leader's report.
    /// The lost entries were never acknowledged in a later term.
    started_in: Term,
}

impl Mending {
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

    /// Whether this server knows the true end of its log, which it needs to judge a candidate.
    pub(crate) fn may_vote(&self) -> bool {
        self.lost.is_none()
    }

    /// The end of the log's intact prefix, capped at `index`.
    pub(crate) fn whole_up_to(&self, index: LogIndex) -> LogIndex {
        let before = self.damaged.first().and_then(|first| first.prev());
        before.map_or(index, |before| before.min(index))
    }

    /// Forgets damage at `index` and later after a truncation.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        self.damaged.split_off(&index);
    }

    /// Forgets damage up to `index`, which a snapshot has replaced.
    pub(crate) fn record_snapshot(&mut self, index: LogIndex) {
        self.damaged = self.damaged.split_off(&index.next());
    }
}

impl Raft {
    /// Whether this server may campaign and has an intact log.
    pub(crate) fn is_electable(&self) -> bool {
        self.may_campaign() && self.mending.is_whole()
    }

    /// Whether this server still has every entry it acknowledged.
    pub fn is_whole(&self) -> bool {
        self.mending.is_whole()
    }

    /// The damaged and lost entries, if any.
    pub fn missing(&self) -> Option<Missing> {
        let Mending { damaged, lost, .. } = &self.mending;
        let ends = damaged.first().zip(damaged.last());
        let damaged = ends.map(|(first, last)| (*first, *last, damaged.len()));
        let lost_behind = lost.map(|_| self.log.last().index);
        (!self.is_whole()).then_some(Missing { damaged, lost_behind })
    }

    /// Whether this server needs repair and has had no leader for a long time. The likely cause is that no majority is
    /// both running and intact.
    pub fn is_stranded(&self) -> bool {
        !self.is_whole() && self.mending.stranded_at.is_none()
    }

    /// The time at which this server becomes stranded unless it hears from a leader.
    pub(crate) fn mending_deadline(&self) -> Option<(Time, &'static str)> {
        let at = self.mending.stranded_at.filter(|_| !self.is_whole())?;
        Some((at, "log repair timeout"))
    }

    /// Restarts the timer that marks this server as stranded. Called at startup and after hearing
    /// from a leader.
    pub(crate) fn postpone_stranded(&mut self, now: Time) {
        if !self.is_whole() {
            self.mending.stranded_at = Some(now + STRANDED_AFTER * self.config.timing.election_max);
        }
    }

    /// Marks this server as stranded if the timer has expired.
    pub(crate) fn check_stranded(&mut self, now: Time) {
        if self.mending_deadline().is_some_and(|(at, _)| at <= now) {
            self.mending.stranded_at = None;
        }
    }

    /// If an append starts after a damaged or lost entry, tells the leader where to resend from and returns true.
    pub(crate) fn request_repair(
        &mut self,
        from: NodeId,
        prev: EntryId,
        round: u64,
        out: &mut Outputs,
    ) -> bool {
        let whole = self.mending.whole_up_to(prev.index);
        let damaged = whole < prev.index;
        // The lost entries were acknowledged, so the leader assumes that this server has them.
        let lost = self.mending.lost.is_some()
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
        self.hear_leader(now, from);
        if last.index <= self.log.base().index || self.log.holds(last) {
            return;
        }
        self.mending.lost = self.mending.lost.max(Some(last.index));
        self.mending.started_in = self.term();
        self.postpone_stranded(now);
        // This term's vote may be lost too. Recording a vote for the leader is safe, because no other server can win
        // this term.
        if self.hard_state.voted_for.is_none() {
            self.hard_state.voted_for = Some(from);
            self.durability.mark_hard_state_dirty();
        }
        self.persist(Record { lost: self.mending.lost, ..Record::default() }, out);
        let hint = self.log.last_not_above(last.index, last.term);
        let when = When::Durable(self.durability.mark());
        self.send(out, when, from, Body::Damaged { hint, round });
    }

    /// Rewrites damaged entries from the copies in `known`.
    pub(crate) fn mend(&mut self, known: &[Entry], out: &mut Outputs) {
        let is_damaged = |entry: &Entry| self.mending.damaged.contains(&entry.id.index);
        let same = |a: &Entry, b: &Entry| is_damaged(a) == is_damaged(b);
        let runs = known.chunk_by(same).filter(|run| is_damaged(&run[0]));
        let runs: Vec<Vec<Entry>> = runs.map(<[Entry]>::to_vec).collect();
        for run in runs {
            let first = run[0].id.index;
            run.iter().for_each(|entry| {
                self.mending.damaged.remove(&entry.id.index);
            });
            self.persist(Record { entries: run, ..Record::default() }, out);
            let whole = self.mending.whole_up_to(self.log.last().index);
            self.durability.record_repair(first, whole);
        }
    }

    /// Marks the loss as repaired once all acknowledged entries are known to be restored. The log
    /// matches the leader's up to `agreed`. If that entry is from the leader's term, all entries
    /// committed in earlier terms are present. The current term's entries are present too if the
    /// term began after the loss or the log has regained its length.
    pub(crate) fn confirm(&mut self, agreed: LogIndex, out: &mut Outputs) {
        let Some(lost) = self.mending.lost else { return };
        let long_enough = agreed >= lost || self.term() > self.mending.started_in;
        if long_enough && self.log.term_at(agreed) == Some(self.term()) {
            self.mending.lost = None;
            self.persist(Record { confirmed: true, ..Record::default() }, out);
        }
    }
}
