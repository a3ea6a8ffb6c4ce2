//! The new addresses of members, while the roster still has the old ones. After a whole site has been
//! renumbered, the members must find each other before they can change the roster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

use crate::threads::sync::lock;

/// One member's change of address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Move {
    /// The `host:port` in the roster.
    pub from: String,
    /// The `host:port` to dial instead.
    pub to: String,
}

/// The address changes, by node id. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Moves(Arc<Mutex<BTreeMap<NodeId, Move>>>);

impl Moves {
    /// Changes the moves.
    pub fn update<T>(&self, change: impl FnOnce(&mut BTreeMap<NodeId, Move>) -> T) -> T {
        change(&mut lock(&self.0))
    }

    /// Returns the address to dial for a node that the roster lists at `address`.
    pub fn resolve(&self, node: NodeId, address: &str) -> String {
        let moves = lock(&self.0);
        moves.get(&node).filter(|it| it.from == address).map_or(address, |it| &it.to).to_owned()
    }
}
