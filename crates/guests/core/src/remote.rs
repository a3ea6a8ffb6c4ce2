//! Tells workers about the guests that they host. A worker sends its replicas' commands to a voter,
//! and the leader sends it a new excerpt after each change.
//!
//! A late excerpt is harmless, because a change of the view names the epoch that it replaces. An
//! excerpt that goes back in time is not: the worker would stop a replica that the older record does
//! not list. Two rules prevent that:
//!
//! 1. A leader sends nothing until a read barrier has shown that it has applied all entries that earlier
//!    leaders committed.
//! 2. A worker ignores the leaders of terms before the newest that it has followed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, RequestId, Term, Time, wire_format};

use crate::Leb128;
use crate::hosts::Guests;

/// How soon a read barrier is requested again.
const REPEAT: Duration = Duration::from_millis(200);

/// The leader's message to a worker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Excerpt {
    term: u64,
    guests: Guests,
}

wire_format!(Leb128: struct Excerpt { term, guests });

/// A voter's record of what it has sent to each linked worker.
#[derive(Debug, Default)]
pub(crate) struct Feeds {
    sent: BTreeMap<NodeId, Option<Guests>>,
    /// The term in which this replica leads.
    term: Option<Term>,
    /// When to request a read barrier, until one has completed in that term.
    ask_at: Option<Time>,
}

impl Feeds {
    /// Keeps only which workers are linked.
    pub(crate) fn restarted(&self) -> Self {
        Self { sent: self.sent.keys().map(|node| (*node, None)).collect(), ..Self::default() }
    }

    pub(crate) fn set_linked(&mut self, node: NodeId, is_linked: bool) {
        _ = if is_linked { self.sent.insert(node, None) } else { self.sent.remove(&node) };
    }

    /// Starts again after a change of leader. `term` is set if this replica leads.
    pub(crate) fn change_leader(&mut self, term: Option<Term>) {
        self.term = term;
        self.ask_at = term.map(|_| Time::ZERO);
        self.sent.values_mut().for_each(|sent| *sent = None);
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.term.is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        if self.sent.is_empty() { None } else { self.ask_at }
    }

    /// Returns the id of a read barrier, if one is due. The id is the term.
    pub(crate) fn take_barrier(&mut self, now: Time) -> Option<RequestId> {
        self.deadline().filter(|at| *at <= now)?;
        self.ask_at = Some(now + REPEAT);
        self.term.map(|term| RequestId(term.0))
    }

    /// Handles a completed read barrier. Returns whether excerpts have become due.
    pub(crate) fn confirm(&mut self, id: RequestId) -> bool {
        self.ask_at.take_if(|_| self.term == Some(Term(id.0))).is_some()
    }

    /// Returns the changed guest records, grouped by the worker that needs them.
    pub(crate) fn take_excerpts(&mut self, all: &Guests) -> Vec<(NodeId, Excerpt)> {
        let Some(Term(term)) = self.term else { return Vec::new() };
        if self.ask_at.is_some() {
            return Vec::new();
        }
        let mut by_host: BTreeMap<NodeId, Guests> = BTreeMap::new();
        for (name, guest) in all {
            for host in guest.hosts.iter().filter(|host| self.sent.contains_key(host)) {
                by_host.entry(*host).or_default().insert(name.clone(), guest.clone());
            }
        }
        let mut excerpts = Vec::new();
        for (node, sent) in &mut self.sent {
            let guests = by_host.remove(node).unwrap_or_default();
            if sent.as_ref() != Some(&guests) {
                *sent = Some(guests.clone());
                excerpts.push((*node, Excerpt { term, guests }));
            }
        }
        excerpts
    }
}

/// A worker's end of its links.
#[derive(Debug, Default)]
pub struct Follower {
    voters: BTreeSet<NodeId>,
    /// The newest term that the worker has followed, and its leader.
    newest: Option<(u64, NodeId)>,
}

impl Follower {
    /// Records that the link to a voter is connected or lost. The guests keep running either way.
    pub fn set_linked(&mut self, voter: NodeId, is_linked: bool) {
        _ = if is_linked { self.voters.insert(voter) } else { self.voters.remove(&voter) };
    }

    /// Returns the guests that this worker must host, unless the excerpt may be out of date.
    pub fn receive(&mut self, voter: NodeId, Excerpt { term, guests }: Excerpt) -> Option<Guests> {
        if self.newest.is_some_and(|(newest, _)| term < newest) {
            return None;
        }
        self.newest = Some((term, voter));
        Some(guests)
    }

    /// The voter to which commands go.
    pub fn voter(&self) -> Option<NodeId> {
        let leader = self.newest.map(|(_, leader)| leader);
        leader.filter(|it| self.voters.contains(it)).or(self.voters.first().copied())
    }
}
