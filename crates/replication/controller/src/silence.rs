//! Measures how long a member has not heard from each of the others.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::{NodeId, Time};
use quorate_roster::Roster;

/// When each silent member was first found to be silent. Every voter measures this, so a change of
/// leader does not restart the wait.
#[derive(Clone, Debug, Default)]
pub struct Silences(BTreeMap<NodeId, Time>);

impl Silences {
    /// Records which members this node hears, including itself. Time counts only while they are a
    /// majority, because a node that is cut off learns nothing about the others.
    pub fn record(&mut self, now: Time, roster: &Roster, heard: &BTreeSet<NodeId>) {
        let voters = roster.voters();
        let has_majority = voters.intersection(heard).count() > voters.len() / 2;
        let since = |id: &NodeId| match self.0.get(id) {
            Some(since) if has_majority => *since,
            _ => now,
        };
        let silent = roster.members.keys().filter(|id| !heard.contains(id));
        self.0 = silent.map(|id| (*id, since(id))).collect();
    }

    /// How long each silent member has been silent, in milliseconds.
    pub fn durations_ms(&self, now: Time) -> BTreeMap<NodeId, u64> {
        self.0.iter().map(|(id, since)| (*id, now.since(*since).as_millis() as u64)).collect()
    }
}
