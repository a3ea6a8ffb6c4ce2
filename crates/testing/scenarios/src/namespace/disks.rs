//! The volumes of the masters' pages.

use quorate_contracts::{NodeId, Random};
use quorate_files::State;

use crate::pages::volume::{Faults, SimVolume};
use crate::pages::{draw_options, open_pool};

/// The node with a cache of four pages. Each further node has four times as many.
pub(super) const SMALLEST: NodeId = NodeId(1);

#[derive(Clone)]
pub(crate) struct Disks(Vec<SimVolume>);

impl Disks {
    pub(crate) fn new(random: &mut Random, nodes: u64) -> Self {
        Self((0..nodes).map(|_| SimVolume::new(random.next_u64())).collect())
    }

    pub(super) fn of(&self, node: NodeId) -> &SimVolume {
        &self.0[node.0 as usize - 1]
    }

    pub(super) fn clear_faults(&self) {
        self.0.iter().for_each(|volume| volume.lock().faults = Faults::default());
    }

    /// The empty state of a node that starts after a power loss, with a new size of pages.
    pub(crate) fn start(&self, node: NodeId, seed: u64) -> State {
        let mut random = Random::new(seed).derive("pages");
        let page_bytes = 256 << random.below(3);
        let options = draw_options(&mut random, page_bytes, 1 << (2 * node.0));
        self.of(node).lock().crash();
        State::with_pool(open_pool(self.of(node), options))
    }
}
