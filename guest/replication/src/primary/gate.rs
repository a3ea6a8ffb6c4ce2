//! Holds output until the backup has the entries that produced it. The connections' windows limit
//! how much output is held.

use std::collections::VecDeque;

use crate::links::LinkId;
use crate::message::Down;

pub(super) struct Held {
    pub(super) turns: u64,
    pub(super) link: LinkId,
    pub(super) items: Vec<Down>,
}

#[derive(Default)]
pub(super) struct Gate(VecDeque<Held>);

impl Gate {
    pub(super) fn hold(&mut self, turns: u64, link: LinkId, items: Vec<Down>) {
        self.0.push_back(Held { turns, link, items });
    }

    /// Removes the oldest output if it comes from the first `safe` turns.
    pub(super) fn pop(&mut self, safe: u64) -> Option<Held> {
        self.0.pop_front_if(|held| held.turns <= safe)
    }

    /// The acknowledgement that would empty the gate.
    pub(super) fn awaited(&self) -> Option<u64> {
        self.0.back().map(|held| held.turns)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().flat_map(|held| &held.items).map(Down::size).sum()
    }
}
