//! Holds output until the backup has the entries that produced it. The connections' windows limit
//! how much output is held.

use std::collections::VecDeque;

use crate::context::Context;
use crate::links::LinkId;
use crate::message::{Body, Down};

struct Held {
    turns: u64,
    link: LinkId,
    items: Vec<Down>,
}

#[derive(Default)]
pub(super) struct Gate(VecDeque<Held>);

impl Gate {
    pub(super) fn hold(&mut self, turns: u64, link: LinkId, items: Vec<Down>) {
        self.0.push_back(Held { turns, link, items });
    }

    /// Sends the output of the first `safe` turns.
    pub(super) fn release(&mut self, cx: &mut Context, safe: u64) {
        while let Some(held) = self.0.pop_front_if(|held| held.turns <= safe) {
            cx.send(held.link, Body::Down(cx.epoch(), held.items));
        }
    }

    /// The acknowledgement that would empty the gate.
    pub(super) fn awaited(&self) -> Option<u64> {
        self.0.back().map(|held| held.turns)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.iter().flat_map(|held| &held.items).map(Down::size).sum()
    }
}
