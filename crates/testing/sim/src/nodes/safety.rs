//! Checks Raft's five safety properties (Figure 3) after every step, and checks that data is
//! durable before it is acknowledged. The checks are incremental, which keeps them cheap.

use std::collections::BTreeMap;
use std::fmt;

use quorate_contracts::{EntryId, LogIndex, NodeId, RaftService, Record, StateMachine, Term};
use quorate_raft::{Body, Message, Replica};

use crate::nodes::servers::Servers;

/// A violated property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The property's name, taken from the paper where possible.
    pub property: &'static str,
    /// A description of the violation, including the observed values.
    pub what: String,
}

/// Formats the violation as in `Election Safety: n1 and n3 both lead term 4`.
impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.what)
    }
}

/// A global view of all servers, used to check the safety properties.
#[derive(Debug, Default)]
pub struct Safety {
    leaders: BTreeMap<Term, NodeId>,
    /// Every entry ever written, with its checksum and predecessor.
    entries: BTreeMap<EntryId, (u32, EntryId)>,
    /// The committed entry at each index, with the term in which the commit was first observed.
    committed: Vec<(EntryId, Term)>,
    /// The state digest at each applied index observed so far.
    digests: Vec<Option<u64>>,
    views: Servers<View>,
    /// The vote that each server sent in each term.
    votes: BTreeMap<(NodeId, Term), NodeId>,
    /// The number of terms that had a leader.
    pub elections: u64,
}

/// A server's state after its last step.
#[derive(Clone, Copy, Debug, Default)]
struct View {
    term: Term,
    voted_for: Option<NodeId>,
    leads: bool,
    commit: LogIndex,
    applied: LogIndex,
    last: EntryId,
    /// How often the replica has failed. A failure discards its state.
    failures: u64,
}

impl View {
    fn of<S: RaftService>(replica: &Replica<S>) -> Self {
        let raft = replica.raft();
        Self {
            term: raft.term(),
            voted_for: raft.hard_state().voted_for,
            leads: raft.is_leader(),
            commit: raft.commit(),
            applied: replica.applied().index,
            last: raft.last(),
            failures: replica.failures().count,
        }
    }
}

type Checked = Result<(), Violation>;

fn violated(property: &'static str, what: String) -> Checked {
    Err(Violation { property, what })
}

impl Safety {
    /// The highest index known to be committed.
    pub fn committed(&self) -> LogIndex {
        LogIndex(self.committed.len() as u64)
    }

    /// Records a restart and checks **Log Matching** on the recovered log: each entry must have the
    /// same predecessor as when it was first written.
    pub fn started<S: RaftService>(&mut self, replica: &Replica<S>) -> Checked {
        let raft = replica.raft();
        // A restart may reset the term to its last durable value. This is safe because no sent
        // message depended on a higher term.
        self.views.set(raft.node(), View::of(replica));
        let mut previous = raft.base();
        for index in (previous.index.0 + 1..=raft.last().index.0).map(LogIndex) {
            let id = EntryId::new(index, raft.term_at(index).unwrap_or(Term(0)));
            if self.entries.get(&id).is_some_and(|(_, known)| *known != previous) {
                let what = format!("{} starts with {id} behind {previous}", raft.node());
                return violated("Log Matching", what);
            }
            previous = id;
        }
        Ok(())
    }

    /// Clears the history of a server that was replaced. The new server is not bound by the old
    /// server's votes.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.views.set(node, View::default());
        self.votes.retain(|(voter, _), _| *voter != node);
    }

    /// **One vote per term** (section 5.2): a server never votes for two candidates in a term, even
    /// across crashes. A server that requests votes is considered to have voted for itself.
    pub(crate) fn leaves(&mut self, from: NodeId, to: NodeId, message: &Message) -> Checked {
        let candidate = match message.body {
            Body::Vote { pre_vote: false, granted: true } => to,
            Body::RequestVote { pre_vote: false, .. } => from,
            _ => return Ok(()),
        };
        let first = *self.votes.entry((from, message.term)).or_insert(candidate);
        if first == candidate {
            return Ok(());
        }
        let what = format!("{from} votes for {candidate} in term {} after {first}", message.term);
        violated("One vote a term", what)
    }

    /// Checks a log write against two properties. **Log Matching** requires an entry to have the
    /// same data and predecessor in every log, which implies that all earlier entries match too.
    /// **Leader Completeness** requires that no server removes a committed entry. If the write
    /// removes entries, returns the terms of the first and last of them.
    pub fn writes<S: RaftService>(
        &mut self,
        replica: &Replica<S>,
        record: &Record,
    ) -> Result<Option<(Term, Term)>, Violation> {
        // A parked replica writes its existing entries again. That does not count as a truncation.
        let end = self.views.get(replica.raft().node()).map(|view| view.last);
        let is_rewritten = record.entries.iter().any(|entry| Some(entry.id) == end);
        let removed = match record.truncate_from {
            Some(from) if !is_rewritten => self.removes(replica.raft().node(), from)?,
            _ => None,
        };
        let Some(first) = record.entries.first() else { return Ok(removed) };
        let before = LogIndex(first.id.index.0 - 1);
        let mut previous = EntryId::new(before, replica.raft().term_at(before).unwrap_or(Term(0)));
        for entry in &record.entries {
            let known = *self.entries.entry(entry.id).or_insert((entry.checksum, previous));
            if known != (entry.checksum, previous) {
                let node = replica.raft().node();
                let what = format!("{node} has another entry {} after {previous}", entry.id);
                return Err(Violation { property: "Log Matching", what });
            }
            previous = entry.id;
        }
        Ok(removed)
    }

    /// Checks the entries that a server is about to truncate, from last to first.
    fn removes(&self, node: NodeId, from: LogIndex) -> Result<Option<(Term, Term)>, Violation> {
        let end = self.views.get(node).map_or(EntryId::ZERO, |view| view.last);
        let mut first = None;
        let mut id = end;
        while id.index >= from && id.index > LogIndex::ZERO {
            if self.committed.get(id.index.0 as usize - 1).is_some_and(|(known, _)| *known == id) {
                let what = format!("{node} removes the committed {id}");
                return Err(Violation { property: "Leader Completeness", what });
            }
            first = Some(id.term);
            let Some((_, previous)) = self.entries.get(&id) else { break };
            id = *previous;
        }
        Ok(first.map(|first| (first, end.term)))
    }

    /// Checks a server after a step. `durable_on_majority` is called for each newly committed entry.
    pub fn stepped<S: RaftService>(
        &mut self,
        replica: &Replica<S>,
        durable_on_majority: impl Fn(EntryId) -> bool,
    ) -> Checked {
        let raft = replica.raft();
        let node = raft.node();
        let mut before = self.views.get(node).copied().unwrap_or_default();
        let view = View::of(replica);
        if view.failures > before.failures {
            before.applied = LogIndex::ZERO;
        }
        check_monotonic(node, &before, &view)?;
        if view.leads {
            self.leads(replica, &before, &view)?;
        }
        if view.commit > before.commit {
            self.commits(replica, view.commit, durable_on_majority)?;
        }
        if view.applied > before.applied {
            self.applies(node, view.applied, replica.machine().digest())?;
        }
        self.views.set(node, view);
        Ok(())
    }

    fn leads<S: RaftService>(
        &mut self,
        replica: &Replica<S>,
        before: &View,
        view: &View,
    ) -> Checked {
        let raft = replica.raft();
        let node = raft.node();
        if before.leads && before.term == view.term {
            return leader_append_only(replica, before, view);
        }
        let leader = *self.leaders.entry(view.term).or_insert(node);
        if leader != node {
            let what = format!("{leader} and {node} both lead term {}", view.term);
            return violated("Election Safety", what);
        }
        self.elections += 1;
        // If a candidate is paused while its votes arrive, it can become the leader of an outdated
        // term. Such a leader is only required to have the entries that were committed before that
        // term.
        let earlier = self.committed.iter().rev().find(|(_, in_term)| *in_term < view.term);
        let Some((newest, _)) = earlier else { return Ok(()) };
        if raft.base().index >= newest.index || raft.term_at(newest.index) == Some(newest.term) {
            return Ok(());
        }
        let what = format!("{node} leads term {} without the committed {newest}", view.term);
        violated("Leader Completeness", what)
    }

    /// **State Machine Safety**: different entries are never committed at the same index. An entry must be durable on a
    /// majority when it is first committed.
    fn commits<S: RaftService>(
        &mut self,
        replica: &Replica<S>,
        commit: LogIndex,
        durable_on_majority: impl Fn(EntryId) -> bool,
    ) -> Checked {
        let raft = replica.raft();
        let node = raft.node();
        let known = self.committed.len() as u64;
        // Older entries were checked when they were committed, so check only the new ones. By Log
        // Matching, if the last entry matches, so do all entries before it.
        for index in (known + 1..=commit.0).map(LogIndex) {
            let Some(term) = raft.term_at(index) else {
                let what = format!("{node} commits {index}, which it does not have");
                return violated("State Machine Safety", what);
            };
            let id = EntryId::new(index, term);
            self.committed.push((id, raft.term()));
            if index == commit && !durable_on_majority(id) {
                let what = format!("{node} commits {id}, which is not durable on a majority");
                return violated("Durable before committed", what);
            }
        }
        let (id, _) = self.committed[commit.0 as usize - 1];
        if raft.base().index < commit && raft.term_at(commit) != Some(id.term) {
            let what = format!("{node} commits {commit}@{:?}, others {id}", raft.term_at(commit));
            return violated("State Machine Safety", what);
        }
        Ok(())
    }

    /// **State Machine Safety**: servers that applied the same entries have the same state.
    fn applies(&mut self, node: NodeId, applied: LogIndex, digest: u64) -> Checked {
        if applied > self.committed() {
            return violated(
                "State Machine Safety",
                format!("{node} applied {applied} uncommitted"),
            );
        }
        let place = applied.0 as usize;
        self.digests.resize(self.digests.len().max(place + 1), None);
        let known = *self.digests[place].get_or_insert(digest);
        if known != digest {
            let what = format!("{node} has digest {digest:x} after {applied}, another {known:x}");
            return violated("State Machine Safety", what);
        }
        Ok(())
    }
}

/// **Leader Append-Only**: a leader never removes or replaces an entry of its log.
fn leader_append_only<S: RaftService>(replica: &Replica<S>, before: &View, view: &View) -> Checked {
    let raft = replica.raft();
    let kept = raft.base().index >= before.last.index
        || raft.term_at(before.last.index) == Some(before.last.term);
    if view.last.index >= before.last.index && kept {
        return Ok(());
    }
    let what = format!("{} leads and replaced {} by {}", raft.node(), before.last, view.last);
    violated("Leader Append-Only", what)
}

/// The term, commit index and applied index never decrease while a process runs.
fn check_monotonic(node: NodeId, before: &View, view: &View) -> Checked {
    for (name, was, is) in [
        ("term", before.term.0, view.term.0),
        ("commit index", before.commit.0, view.commit.0),
        ("applied index", before.applied.0, view.applied.0),
    ] {
        if is < was {
            return violated("Monotony", format!("{node}: {name} went back from {was} to {is}"));
        }
    }
    match (before.voted_for, view.voted_for) {
        (Some(was), is) if before.term == view.term && is != Some(was) => {
            let what = format!("{node}: its vote in term {} went from {was} to {is:?}", view.term);
            violated("Monotony", what)
        }
        _ => Ok(()),
    }
}
