//! What a scripted run has observed, and the one check of all Raft lessons.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{EntryId, EntryKind, LogIndex, NodeId, Term};
use quorate_raft::Raft;
use quorate_sim::PRELOADED_COMMAND;

use crate::story::Verdict;

#[derive(Default)]
pub(super) struct Facts {
    pub(super) rejections: u64,
    /// The results of the script's `expect` commands.
    pub(super) expectations: Vec<Verdict>,
    /// The entries that the client was told are safe, each with the term of the answer.
    pub(super) acknowledged: Vec<(EntryId, Term)>,
    leaders: BTreeMap<Term, BTreeSet<NodeId>>,
    /// The entries that were committed at each index, each with the first server that did so.
    committed: BTreeMap<LogIndex, BTreeMap<String, NodeId>>,
    /// Acknowledged entries that a later leader lacks.
    lost: BTreeMap<EntryId, String>,
}

impl Facts {
    /// `known` is the server's commit index before its last step.
    pub(super) fn observe(&mut self, raft: &Raft, known: LogIndex) {
        let (node, term) = (raft.node(), raft.term());
        for index in (known.0 + 1..=raft.commit().0).map(LogIndex) {
            if raft.entry(index).is_some() {
                self.committed.entry(index).or_default().entry(name(raft, index)).or_insert(node);
            }
        }
        if !raft.is_leader() {
            return;
        }
        self.leaders.entry(term).or_default().insert(node);
        for (entry, answered_in) in &self.acknowledged {
            if term > *answered_in && !holds(raft, *entry) {
                let text =
                    format!("{entry} was acknowledged, but {node} leads term {term} without it.");
                self.lost.entry(*entry).or_insert(text);
            }
        }
    }

    /// Lists the first violation of each kind.
    pub(super) fn check(&self) -> Verdict {
        let rivals = self.leaders.iter().find(|(_, leaders)| leaders.len() > 1);
        let rivals = rivals.map(|(term, leaders)| {
            format!("{} both lead term {term}.", join(leaders.iter().map(NodeId::to_string)))
        });
        let conflict = self.committed.values().find(|entries| entries.len() > 1).map(|entries| {
            format!(
                "{}.",
                join(entries.iter().map(|(name, node)| format!("{node} commits {name}")))
            )
        });
        let unmet = self.expectations.iter().find_map(|it| it.clone().err());
        let found = [rivals, self.lost.values().next().cloned(), conflict, unmet];
        let violations: Vec<_> = found.into_iter().flatten().collect();
        if !violations.is_empty() {
            return Err(violations.join("\n"));
        }
        let safe =
            "no term has two leaders, no commits conflict, and no acknowledged entry is lost.";
        let met = self.expectations.iter().flatten().map(String::as_str);
        Ok(met.chain([safe]).collect::<Vec<_>>().join("\n"))
    }
}

/// An entry in a snapshot cannot be compared, and counts as held.
pub(super) fn holds(raft: &Raft, entry: EntryId) -> bool {
    entry.index < raft.base().index || raft.term_at(entry.index) == Some(entry.term)
}

/// Formats an entry as `2@1`, or as `2@1(pay)` if a client has proposed it.
pub(super) fn name(raft: &Raft, index: LogIndex) -> String {
    let id = EntryId::new(index, raft.term_at(index).unwrap_or_default());
    match raft.entry(index) {
        Some(it) if it.kind == EntryKind::Command && it.data != PRELOADED_COMMAND => {
            format!("{id}({})", String::from_utf8_lossy(&it.data))
        }
        _ => id.to_string(),
    }
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(" and ")
}
