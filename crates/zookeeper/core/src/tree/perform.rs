//! Applies validated operations. This phase cannot fail.

use super::cost::{EPHEMERAL_BYTES, ephemeral_weight};
use super::node::{Kind, Node, Slot};
use super::plan::{Planned, next_version};
use super::quota::Usage;
use super::{CommandStamp, Tree};
use crate::command::{AclList, Event, OpReply};
use crate::path;

impl Tree {
    pub(super) fn perform(
        &mut self,
        at: CommandStamp,
        planned: Planned<'_>,
        events: &mut Vec<Event>,
    ) -> OpReply {
        match planned {
            Planned::Create { path, data, acl, kind } => {
                let id = self.acls.intern(&acl);
                let node = Node::new(&path, data, id, kind, at.zxid, at.unix_ms);
                let stat = node.stat();
                self.add(node);
                events.push(Event::Created { path: path.clone(), acl });
                self.record_child_change(at, &path, true, events);
                let bytes = data.map_or(0, <[u8]>::len) as i64;
                self.count_quota(&path, Usage { count: 1, bytes });
                self.begin_count(&path);
                OpReply::Created { path, stat }
            }
            Planned::Delete { path } => {
                self.perform_delete(at, path, events);
                OpReply::Nothing
            }
            Planned::SetData { path, data } => {
                let before = self.nodes.node(self.slot(path)).stat().data_length;
                let stat = self.change(path, |node| {
                    node.set_data(data);
                    node.version = next_version(node.version);
                    node.mzxid = at.zxid;
                    node.mtime = at.unix_ms;
                });
                let bytes = i64::from(stat.data_length) - i64::from(before);
                self.count_quota(path, Usage { count: 0, bytes });
                let acl = self.acl_of(path);
                events.push(Event::DataChanged { path: path.to_string(), acl });
                OpReply::Stat(stat)
            }
            Planned::SetAcl { path, acl } => {
                let new = self.acls.intern(&acl);
                let old = self.nodes.node(self.slot(path)).acl;
                let stat = self.change(path, |node| {
                    node.acl = new;
                    node.aversion = next_version(node.aversion);
                });
                self.acls.release(old);
                OpReply::Stat(stat)
            }
            Planned::Check => OpReply::Nothing,
        }
    }

    /// Adds a znode and updates the digest, counters and indexes.
    pub(super) fn add(&mut self, node: Node) {
        let parent = path::parent(node.path()).and_then(|parent| self.nodes.find(parent));
        self.add_below(parent, node);
    }

    /// Like `add`, but for callers that have already looked up the parent.
    pub(super) fn add_below(&mut self, parent: Option<Slot>, node: Node) -> Slot {
        let slot = self.nodes.next_slot();
        self.save_for_snapshot(slot);
        if let Kind::Ephemeral(session) = node.kind() {
            self.ephemerals += 1;
            self.ephemeral_bytes += EPHEMERAL_BYTES + node.path().len() as u64;
            if let Some(session) = self.sessions.get_mut(&session) {
                session.ephemerals.insert(node.path().into());
                session.ephemeral_weight += ephemeral_weight(node.path());
            }
        }
        self.digest = self.digest.wrapping_add(node.digest());
        self.bytes += node.bytes();
        if let Some(parent) = parent {
            self.save_for_snapshot(parent);
            self.unmark_reapable(parent);
        }
        self.quotas.register(node.path());
        let slot = self.nodes.insert(parent, node);
        self.mark_reapable(slot);
        parent.into_iter().for_each(|parent| self.mark_reapable(parent));
        slot
    }

    pub(super) fn perform_delete(&mut self, at: CommandStamp, path: &str, events: &mut Vec<Event>) {
        let slot = self.slot(path);
        self.save_for_snapshot(slot);
        self.unmark_reapable(slot);
        let parent = path::parent(path).and_then(|parent| self.nodes.find(parent));
        if let Some(parent) = parent {
            self.save_for_snapshot(parent);
            self.unmark_reapable(parent);
        }
        let node = self.nodes.remove(slot);
        parent.into_iter().for_each(|parent| self.mark_reapable(parent));
        if let Kind::Ephemeral(session) = node.kind() {
            self.ephemerals -= 1;
            self.ephemeral_bytes -= EPHEMERAL_BYTES + path.len() as u64;
            if let Some(session) = self.sessions.get_mut(&session)
                && session.ephemerals.remove(path)
            {
                session.ephemeral_weight -= ephemeral_weight(path);
            }
        }
        self.digest = self.digest.wrapping_sub(node.digest());
        self.bytes -= node.bytes();
        let acl = self.acls.list(node.acl).clone();
        events.push(Event::Deleted { path: path.to_string(), acl });
        self.record_child_change(at, path, false, events);
        self.quotas.unregister(path);
        let bytes = -i64::from(node.stat().data_length);
        self.count_quota(path, Usage { count: -1, bytes });
        self.acls.release(node.acl);
    }

    /// Records that the parent of `path` gained or lost a child. The parent's version and mzxid do
    /// not change.
    fn record_child_change(
        &mut self,
        at: CommandStamp,
        path: &str,
        created: bool,
        events: &mut Vec<Event>,
    ) {
        let Some(parent) = path::parent(path) else { return };
        self.change(parent, |node| node.record_child_change(at.zxid, created));
        let acl = self.acl_of(parent);
        events.push(Event::ChildrenChanged { path: parent.to_string(), acl });
    }

    pub(super) fn acl_of(&self, path: &str) -> AclList {
        self.acls.list(self.nodes.node(self.slot(path)).acl).clone()
    }

    /// Modifies a znode and updates the digest, counters and indexes.
    pub(super) fn change(
        &mut self,
        path: &str,
        change: impl FnOnce(&mut Node),
    ) -> crate::command::Stat {
        let slot = self.slot(path);
        self.save_for_snapshot(slot);
        self.unmark_reapable(slot);
        let node = self.nodes.node_mut(slot);
        let digest = node.digest();
        let bytes = node.bytes();
        change(node);
        let new_digest = node.digest();
        let new_bytes = node.bytes();
        let stat = node.stat();
        self.digest = self.digest.wrapping_sub(digest).wrapping_add(new_digest);
        self.bytes = self.bytes + new_bytes - bytes;
        self.mark_reapable(slot);
        stat
    }
}
