//! Watches a scripted Raft cluster: tells what the servers do, and answers their client.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{EntryId, LogIndex, NodeId, Term, When};
use quorate_raft::{Body, Raft, RoleName};
use quorate_sim::golden::{InFlight, Observer, Start, describe_log, describe_message};
use quorate_sim::{NodeRole, NodeState, TraceEventKind};

use super::RaftRule;
use super::explanations::Explanations;
use super::facts::{self, Facts};
use crate::stage::A;
use crate::story::Story;

/// The servers of one script may take this many steps.
pub(super) const STEPS_MAX: u64 = 20_000;
/// A longer log is shown in runs of one term.
const ENTRIES_SHOWN: u64 = 6;

/// Unwinds a run that has used up its steps.
pub(super) struct TooLong;

#[derive(Default)]
struct Seen {
    role: Option<(RoleName, Term)>,
    commit: LogIndex,
    last: EntryId,
    /// The first entry of each term in the log.
    term_starts: Vec<EntryId>,
}

#[derive(Default)]
pub(super) struct Narrator {
    pub(super) story: Story,
    pub(super) facts: Facts,
    pub(super) defeat: Option<RaftRule>,
    pub(super) explanations: Explanations,
    pub(super) shows_messages: bool,
    pub(super) grants_pre_votes: bool,
    /// The sides of the last partition.
    pub(super) sides: Vec<Vec<NodeId>>,
    pub(super) up: BTreeSet<NodeId>,
    /// The entries that the client waits for, each with the server that it has asked.
    pub(super) awaited: Vec<(NodeId, EntryId)>,
    seen: BTreeMap<NodeId, Seen>,
    steps: u64,
}

impl Narrator {
    pub(super) fn crashed(&mut self, node: NodeId) {
        self.up.remove(&node);
        self.awaited.retain(|(server, _)| *server != node);
        self.story.crash(node);
    }

    /// Forgets the last cluster, but not the steps that it has taken.
    pub(super) fn begin_cluster(&mut self) {
        (self.up, self.awaited, self.sides, self.seen) = Default::default();
    }

    pub(super) fn answer_client(&mut self, raft: &Raft) {
        let node = raft.node();
        let waiting: Vec<_> = self.awaited.extract_if(.., |(server, _)| *server == node).collect();
        for (_, entry) in waiting {
            if !facts::holds(raft, entry) {
                self.story.message(node, A, format!("{entry} was replaced"));
            } else if raft.commit() >= entry.index || self.answers_early(raft, entry) {
                self.story.message(node, A, format!("OK, {entry} is safe"));
                self.facts.acknowledged.push((entry, raft.term()));
            } else {
                self.awaited.push((node, entry));
            }
        }
    }

    /// Decides about an entry that is not committed. Without the rule `own-term`, it is enough that
    /// a majority has acknowledged it.
    fn answers_early(&mut self, raft: &Raft, entry: EntryId) -> bool {
        let mut matched = raft.matched();
        matched.insert(raft.node(), raft.durable_index());
        matched.retain(|_, index| *index >= entry.index);
        if !raft.is_leader() || !raft.membership().is_quorum(|node| matched.contains_key(&node)) {
            return false;
        }
        let holders = Vec::from_iter(matched.keys().map(NodeId::to_string)).join(", ");
        if self.defeat == Some(RaftRule::OwnTerm) {
            self.story.defeat(format!("The lesson sees {entry} on {holders}, and answers."));
            return true;
        }
        self.narrate_rule(self.explanations.at_waiting(raft, entry, &holders));
        false
    }

    pub(super) fn narrate_rule(&mut self, line: Option<String>) {
        if let Some(line) = line {
            self.story.rule(line);
        }
    }

    fn narrate_defeat(&mut self, line: Option<String>) {
        if let Some(line) = line {
            self.story.defeat(line);
        }
    }

    fn tell_role(&mut self, raft: &Raft, before: &Seen) {
        let (node, term) = (raft.node(), raft.term());
        match raft.role() {
            role if before.role == Some((role, term)) => {}
            RoleName::Leader => self.story.act(node, "lead", &format!("term {term}")),
            RoleName::PreCandidate => self.story.act(node, "time", "out"),
            RoleName::Candidate => self.story.act(node, "campaign", &format!("in term {term}")),
            _ if matches!(before.role, Some((RoleName::Leader, _))) => {
                self.story.act(node, "step", "down");
            }
            _ => {}
        }
    }

    fn tell_log(&mut self, raft: &Raft, before: &Seen) {
        let node = raft.node();
        let old_entry = |index| {
            let start = before.term_starts.iter().rfind(|start| start.index <= index);
            EntryId::new(index, start.map_or(Term(0), |start| start.term))
        };
        let kept = (raft.base().index.0 + 1..=before.last.index.0).rev().map(LogIndex);
        let removed = kept.map(old_entry).take_while(|entry| !facts::holds(raft, *entry)).last();
        if let Some(entry) = removed {
            match raft.term_at(entry.index) {
                Some(_) => {
                    let text = format!("{entry} with {}", facts::name(raft, entry.index));
                    self.story.act(node, "replace", &text);
                }
                None => self.story.act(node, "lose", &entry.to_string()),
            }
        }
    }

    fn show(&mut self, raft: &Raft) {
        let (node, term, commit) = (raft.node(), raft.term(), raft.commit());
        let (role, base, last) = (raft.role(), raft.base(), raft.last());
        let log = if base == EntryId::ZERO && (1..=ENTRIES_SHOWN).contains(&last.index.0) {
            Vec::from_iter((1..=last.index.0).map(|at| facts::name(raft, LogIndex(at)))).join(" ")
        } else {
            describe_log(raft)
        };
        let name = format!("{role:?}").to_lowercase().replace("pre", "pre-");
        self.story.show(node, format!("{name:13}  term {term:<2}  commit {commit:<2}  log {log}"));
        self.story.trace(TraceEventKind::State(NodeState {
            node,
            role: NodeRole::Raft(role),
            term,
            voted_for: raft.hard_state().voted_for,
            leader: raft.leader(),
            base,
            last,
            commit,
            applied: LogIndex::ZERO,
            durable: raft.durable_index(),
            digest: 0,
        }));
    }
}

impl Observer for Narrator {
    fn before_start(&mut self, start: &mut Start) {
        let node = start.config.node;
        self.story.lane(node, node);
        if self.up.insert(node) && self.seen.contains_key(&node) {
            self.story.show(node, "restarting");
            self.story.act(node, "restart", "");
        }
        self.story.trace(TraceEventKind::Restarted { node });
        let seen = self.seen.entry(node).or_default();
        (seen.role, seen.commit) = (None, LogIndex::ZERO);
        let side = self.sides.iter().find(|side| side.contains(&node)).map(Vec::as_slice);
        self.narrate_defeat(self.defeat.and_then(|defeat| defeat.at_start(start, side)));
    }

    fn before_gate(&mut self, when: &mut When) {
        let line = self.defeat.and_then(|defeat| defeat.at_gate(when));
        if !self.story.is_quiet {
            self.narrate_defeat(line);
        }
    }

    fn sent(&mut self, sent: &mut InFlight) {
        if let Body::RequestVote { pre_vote: true, .. } = sent.message.body
            && self.grants_pre_votes
            && self.up.contains(&sent.to)
        {
            (sent.from, sent.to) = (sent.to, sent.from);
            sent.message.body = Body::Vote { pre_vote: true, granted: true };
        }
        let explanation = self.explanations.at_sending(sent);
        self.narrate_rule(explanation);
        let InFlight { number, from, to, message } = sent;
        self.story.send(*number, *from, *to, &describe_message(message));
        match message.body {
            Body::Vote { pre_vote: false, granted: true } => {
                self.story.act(*from, "vote", &format!("for {to}"));
            }
            Body::Vote { granted: false, .. } => {
                self.story.act(*from, "refuse", &format!("to vote for {to}"));
            }
            Body::Rejected { .. } => self.facts.rejections += 1,
            _ => {}
        }
    }

    fn before_arrival(&mut self, sent: &mut InFlight, receiver: &Raft) {
        self.narrate_defeat(self.defeat.and_then(|defeat| defeat.at_arrival(sent, receiver)));
        let InFlight { number, from, to, message } = sent;
        self.story.deliver(*number, [*from, *to], &describe_message(message), self.shows_messages);
        let explanation = self.explanations.at_arrival(sent, receiver);
        self.narrate_rule(explanation);
    }

    fn after_step(&mut self, raft: &Raft) {
        self.steps += 1;
        if self.steps > STEPS_MAX {
            std::panic::resume_unwind(Box::new(TooLong));
        }
        let (role, term_starts) = (Some((raft.role(), raft.term())), raft.term_starts().collect());
        let now = Seen { role, commit: raft.commit(), last: raft.last(), term_starts };
        let before = self.seen.insert(raft.node(), now).unwrap_or_default();
        self.facts.observe(raft, before.commit);
        self.tell_role(raft, &before);
        if raft.last() != before.last {
            self.tell_log(raft, &before);
        }
        if raft.is_leader() && raft.commit() > before.commit {
            let text = format!("up to {}", facts::name(raft, raft.commit()));
            self.story.act(raft.node(), "commit", &text);
        }
        self.show(raft);
        self.answer_client(raft);
    }
}
