//! OpenTelemetry traces of writes, enabled by the `tracing` table. All members contribute spans to
//! the same trace, but they do not need to exchange a trace context. Instead, each member derives
//! the trace id and the sampling decision from the first bytes of the log entry.
//!
//! ```text
//!  the server with the client   write ├─propose─┤                          ├answer┤
//!  every member                                 ├──log──┤
//!                                               ├────commit────┤├──apply──┤
//! ```
//!
//! | span | from | to |
//! | --- | --- | --- |
//! | `write` | the request was received | the reply was sent |
//! | `propose` | received | in the leader's log, or on its way to the leader |
//! | `log` | the disk write started | the entry is durable |
//! | `commit` | the disk write started | this member knows that a majority has it |
//! | `apply` | known to be committed | applied on this member |
//! | `answer` | applied | the reply was sent |
//!
//! Reads are not traced. The `exporter` module sends the spans to the collector.

mod exporter;
mod otlp;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, Entry, EntryId, EntryKind, LogIndex, NodeId, Proposal, Random, Record, RequestId,
    WriteMark,
};

use crate::os::since_1970;

pub use exporter::SpanCounts;
pub(crate) use exporter::{Exporter, Span, collector};

/// The maximum number of writes to track at once. If there are more, the oldest write is no longer
/// traced.
const TRACKED_WRITES_MAX: usize = 16_384;

/// Nanoseconds since the Unix epoch.
pub(crate) type UnixNanos = u64;

pub(crate) fn stamp() -> UnixNanos {
    u64::try_from(since_1970().as_nanos()).unwrap_or(u64::MAX)
}

/// Identifies a write by the server that proposed it and by its request id.
type WriteId = (NodeId, RequestId);

/// Traces the writes of one group.
pub(crate) struct Tracer {
    group: &'static str,
    node: NodeId,
    /// A seed that makes trace ids unique. It is derived from the cluster id and the group.
    seed: u64,
    /// The sampling threshold.
    sampling_threshold: u64,
    exporter: Exporter,
    /// The time at which this round's client requests arrived. It is `None` if there were no
    /// requests, for example when the node makes a proposal of its own.
    received: Option<UnixNanos>,
    /// Writes that this node has proposed but not yet appended to its log.
    proposed: BTreeMap<WriteId, Start>,
    /// The traced writes that have reached this node's log, ordered by log index.
    logged: VecDeque<WriteProgress>,
}

/// When a write arrived and when it was proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Start {
    received: UnixNanos,
    proposed: UnixNanos,
}

/// A write's progress on this node.
#[derive(Debug)]
struct WriteProgress {
    id: WriteId,
    entry: EntryId,
    /// The times at which the write arrived and was proposed. They are known only on the node that
    /// received the request.
    start: Option<Start>,
    mark: WriteMark,
    logged: UnixNanos,
    durable: Option<UnixNanos>,
    committed: Option<UnixNanos>,
    applied: Option<UnixNanos>,
    answered: Option<UnixNanos>,
}

impl Tracer {
    /// Creates a tracer that samples a fraction (0 to 1) of a group's writes. Every member samples
    /// the same writes.
    pub(crate) fn new(
        group: &'static str,
        node: NodeId,
        cluster: ClusterId,
        share: f64,
        exporter: Exporter,
    ) -> Self {
        let seed = Random::new(cluster.0).derive(group).next_u64();
        Self {
            group,
            node,
            seed,
            sampling_threshold: (share * u64::MAX as f64) as u64,
            exporter,
            received: None,
            proposed: BTreeMap::new(),
            logged: VecDeque::new(),
        }
    }

    /// This node's span counters.
    pub(crate) fn counts(&self) -> SpanCounts {
        self.exporter.counts()
    }

    /// Records that client requests were received.
    pub(crate) fn received(&mut self) {
        self.received = Some(stamp());
    }

    /// Records that these proposals were forwarded to the leader.
    pub(crate) fn forwarded(&mut self, proposals: &[Bytes]) {
        for proposal in proposals {
            let Some(id) = self.traced(proposal) else { continue };
            if self.proposed.len() >= TRACKED_WRITES_MAX {
                self.proposed.pop_first();
            }
            // If a proposal is resent after a leader change, keep its original start time.
            let start = self.start();
            self.proposed.entry(id).or_insert(start);
        }
    }

    /// Records that a write to the disk has started.
    pub(crate) fn logged(&mut self, mark: WriteMark, record: &Record) {
        let first = record.entries.first().map(|entry| entry.id.index);
        if let Some(replaced) = record.truncate_from.or(first) {
            while self.logged.back().is_some_and(|progress| progress.entry.index >= replaced) {
                self.logged.pop_back();
            }
        }
        for entry in record.entries.iter().filter(|entry| entry.kind == EntryKind::Command) {
            self.follow(mark, entry);
        }
    }

    fn follow(&mut self, mark: WriteMark, entry: &Entry) {
        let Some(id) = self.traced(&entry.data) else { return };
        if self.logged.len() >= TRACKED_WRITES_MAX {
            self.logged.pop_front();
        }
        let proposed = self.proposed.remove(&id);
        let here = (id.0 == self.node).then(|| self.start());
        let logged = stamp();
        let progress = WriteProgress {
            id,
            entry: entry.id,
            start: proposed.or(here),
            mark,
            logged,
            durable: None,
            committed: None,
            applied: None,
            answered: None,
        };
        self.logged.push_back(progress);
    }

    /// The timestamps for a local proposal.
    fn start(&self) -> Start {
        let proposed = stamp();
        Start { received: self.received.unwrap_or(proposed), proposed }
    }

    /// Records that the log is durable up to this mark.
    pub(crate) fn durable(&mut self, mark: WriteMark, now: UnixNanos) {
        let written = self.logged.iter_mut().take_while(|progress| progress.mark <= mark);
        written.for_each(|progress| progress.durable = progress.durable.or(Some(now)));
    }

    /// Records the commit and applied indexes after the step that started at `began`.
    pub(crate) fn reached(&mut self, began: UnixNanos, commit: LogIndex, applied: LogIndex) {
        if self.logged.is_empty() {
            return;
        }
        let now = stamp();
        for progress in self.logged.iter_mut().take_while(|progress| progress.entry.index <= commit)
        {
            progress.committed = progress.committed.or(Some(began.max(progress.logged)));
            if progress.entry.index <= applied {
                progress.applied = progress.applied.or(Some(now));
            }
        }
    }

    /// Records that replies were sent, and exports the spans of the completed writes.
    pub(crate) fn answered(&mut self) {
        self.received = None;
        if self.logged.is_empty() {
            return;
        }
        let now = stamp();
        for progress in self.logged.iter_mut().take_while(|progress| progress.applied.is_some()) {
            progress.answered = progress.answered.or(Some(now));
        }
        while let Some(progress) = self.logged.pop_front_if(|progress| progress.is_complete()) {
            self.export(&progress);
        }
    }

    /// Returns the id of the write in a log entry, or `None` if the write is not sampled.
    fn traced(&self, data: &Bytes) -> Option<WriteId> {
        let proposal = Proposal::from_data(data.clone())?;
        let id = (proposal.origin(), proposal.id());
        (self.numbers(id).next_u64() <= self.sampling_threshold).then_some(id)
    }

    /// Returns a random number generator for a write, seeded identically on every member. The first
    /// number determines whether the write is sampled.
    fn numbers(&self, (origin, request): WriteId) -> Random {
        Random::new(self.seed ^ origin.0.rotate_left(48) ^ request.0)
    }

    fn export(&self, progress: &WriteProgress) {
        let mut numbers = self.numbers(progress.id);
        let _chooses = numbers.next_u64();
        let trace = u128::from(numbers.next_u64()) << 64 | u128::from(numbers.next_u64() | 1);
        let write = numbers.next_u64() | 1;
        let mut own = numbers.derive(&self.node.to_string());
        let mut export = |name, from: UnixNanos, to: Option<UnixNanos>| {
            let is_write = name == WRITE;
            self.exporter.export(Span {
                trace,
                id: if is_write { write } else { own.next_u64() | 1 },
                parent: (!is_write).then_some(write),
                name,
                from,
                to: to.unwrap_or(from).max(from),
                group: self.group,
                entry: progress.entry,
            });
        };
        if let Some(Start { received, proposed }) = progress.start {
            export(WRITE, received, progress.answered);
            export("propose", received, Some(proposed));
        }
        export("log", progress.logged, progress.durable);
        export("commit", progress.logged, progress.committed);
        export("apply", progress.committed.unwrap_or(progress.logged), progress.applied);
        if progress.start.is_some() {
            export("answer", progress.applied.unwrap_or(progress.logged), progress.answered);
        }
    }
}

/// The name of the root span.
const WRITE: &str = "write";

impl WriteProgress {
    fn is_complete(&self) -> bool {
        self.durable.is_some() && self.answered.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::Receiver;

    use quorate_contracts::Term;

    use super::*;

    fn tracer(node: u64, share: f64) -> (Tracer, Receiver<Span>) {
        let (exporter, spans) = Exporter::for_test(64);
        (Tracer::new("kv", NodeId(node), ClusterId(7), share, exporter), spans)
    }

    fn entry(index: u64, origin: u64, request: u64) -> Entry {
        let proposal = Proposal::encode(NodeId(origin), RequestId(request), |_| ());
        let id = EntryId::new(LogIndex(index), Term(2));
        Entry::new(id, EntryKind::Command, proposal.into_data())
    }

    /// Drives one entry through every stage, from the disk write to the reply.
    fn pass(tracer: &mut Tracer, entry: &Entry) {
        let record = Record { entries: vec![entry.clone()], ..Record::default() };
        tracer.logged(WriteMark(entry.id.index.0), &record);
        tracer.durable(WriteMark(entry.id.index.0), stamp());
        tracer.reached(stamp(), entry.id.index, entry.id.index);
        tracer.answered();
    }

    /// When a follower forwards a write to the leader, the spans from both nodes end up in the same
    /// trace without any coordination.
    #[test]
    fn leader_and_follower_spans_belong_to_one_trace() {
        let (mut follower, at_follower) = tracer(2, 1.0);
        let (mut leader, at_leader) = tracer(1, 1.0);
        let entry = entry(5, 2, 900);
        follower.received();
        follower.forwarded(std::slice::from_ref(&entry.data));
        pass(&mut leader, &entry);
        pass(&mut follower, &entry);
        let leader: Vec<Span> = at_leader.try_iter().collect();
        let follower: Vec<Span> = at_follower.try_iter().collect();
        let names = |spans: &[Span]| spans.iter().map(|span| span.name).collect::<Vec<_>>();
        assert_eq!(names(&follower), ["write", "propose", "log", "commit", "apply", "answer"]);
        assert_eq!(names(&leader), ["log", "commit", "apply"]);
        let write = &follower[0];
        assert_eq!(write.parent, None);
        let parts = follower[1..].iter().chain(&leader);
        assert!(
            parts.clone().all(|span| (span.trace, span.parent) == (write.trace, Some(write.id)))
        );
        let mut ids: Vec<u64> = parts.map(|span| span.id).collect();
        ids.sort_unstable();
        ids.dedup();
        assert_eq!(ids.len(), 8, "two spans have one id");
        assert!(follower.iter().all(|span| write.from <= span.from && span.to <= write.to));
    }

    /// No spans are exported for an entry that a new leader has overwritten, because that entry was
    /// never committed.
    #[test]
    fn an_entry_that_is_replaced_is_forgotten() {
        let (mut tracer, spans) = tracer(1, 1.0);
        let record = Record { entries: vec![entry(5, 2, 1), entry(6, 2, 2)], ..Record::default() };
        tracer.logged(WriteMark(1), &record);
        pass(&mut tracer, &entry(5, 3, 1));
        assert_eq!(spans.try_iter().map(|span| span.entry.index.0).collect::<Vec<_>>(), [5, 5, 5]);
        assert!(tracer.logged.is_empty());
    }

    /// Every member samples the same writes without coordination.
    #[test]
    fn every_node_samples_the_same_writes() {
        let chosen = |node| {
            let (tracer, _spans) = tracer(node, 0.25);
            let is_traced = |request: &u64| tracer.traced(&entry(1, 1, *request).data).is_some();
            (0..4_000).filter(is_traced).collect::<Vec<u64>>()
        };
        assert_eq!(chosen(1), chosen(2));
        assert!((800..1_200).contains(&chosen(1).len()), "{}", chosen(1).len());
    }
}
