//! Builds a new cluster's initial tree from a ZooKeeper import or a backup (ZK-19).
//!
//! All sessions and their ephemeral znodes are dropped. A client that reconnects finds that its
//! session has expired and must recreate its ephemeral znodes. The new zxids are higher than any
//! that the old cluster issued, so no client appears to be ahead of the new cluster.

use quorate_contracts::{LogIndex, token_after_loss};

use super::node::{Kind, Node};
use super::{CONFIG, CommandStamp, Tree};
use crate::command::{SessionId, Zxid};
use crate::import::{ImportedTree, ImportedZnode, Owner};
use crate::path;

/// The log index and zxid at which a new cluster starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartPosition {
    /// The log index of the initial state.
    pub index: LogIndex,
    /// The zxid of the initial state.
    pub zxid: Zxid,
}

impl StartPosition {
    /// Chooses a starting point in the epoch after that of `seen`. ZooKeeper keeps the leader's
    /// epoch in the upper half of a zxid, so any further writes in the old epoch still have lower
    /// zxids.
    pub fn after(seen: Zxid) -> Self {
        Self { index: LogIndex(1), zxid: Zxid(((seen.0 >> 32) + 1) << 32) }
    }

    /// Chooses a starting point for a state whose later writes are lost, such as a backup.
    pub fn after_loss(last: Zxid, unix_ms: u64) -> Self {
        Self { index: LogIndex(1), zxid: Zxid(token_after_loss(last.0, unix_ms)) }
    }
}

impl Tree {
    /// Builds a new cluster's tree from an imported one. If the imported tree is inconsistent, the
    /// error names the affected znode.
    pub fn bootstrap(
        imported: &ImportedTree,
        start_position: StartPosition,
    ) -> Result<Self, String> {
        if let Some(flaw) = imported.flaw() {
            return Err(flaw);
        }
        let mut tree = Self::empty();
        // Skip the old ensemble's configuration.
        for (path, znode) in imported.znodes.iter().filter(|(path, _)| *path != CONFIG) {
            let kept = !matches!(znode.owner, Owner::Session(_));
            if kept {
                tree.add_imported(path, znode);
            } else if let Some(parent) = path::parent(path) {
                tree.change(parent, |node| node.record_child_change(start_position.zxid, false));
            }
        }
        tree.add_system_znodes();
        // Recount quota usage, because ZooKeeper tracks it in memory and the values in its files
        // are stale.
        imported.znodes.keys().for_each(|path| tree.begin_count(path));
        tree.begin(start_position);
        Ok(tree)
    }

    /// Prepares a restored backup for a new cluster by ending all sessions and starting a new
    /// history.
    pub fn reset_for_new_cluster(&mut self, start_position: StartPosition) {
        let at = CommandStamp { zxid: start_position.zxid, unix_ms: 0 };
        let sessions: Vec<SessionId> = self.sessions.keys().copied().collect();
        for session in sessions {
            self.begin_session_end(at, session, false);
            while !self.continue_session_end(&mut Vec::new()) {}
        }
        self.begin(start_position);
    }

    fn begin(&mut self, start_position: StartPosition) {
        self.last_zxid = start_position.zxid;
        self.zxid_offset = start_position.zxid.0 - start_position.index.0 as i64;
    }

    pub(super) fn add_imported(&mut self, path: &str, znode: &ImportedZnode) {
        let list = znode.acl.as_ref().expect("a tree without flaws has all its lists");
        let acl = self.acls.intern(list);
        let mut node = Node::new(path, znode.data.as_deref(), acl, Kind::Persistent, Zxid(0), 0);
        node.set_history(Kind::of_owner(znode.owner), &znode.stat, znode.created);
        self.add(node);
    }
}
