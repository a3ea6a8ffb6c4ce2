//! Writes a point-in-time snapshot in slices, while clients continue to modify the tree. The
//! `restore` module reads the snapshot back.
//!
//! Sessions are written in id order, followed by nodes in slot order. The snapshot uses
//! copy-on-write: if an item is modified before the snapshot has reached it, the old value is
//! encoded and saved first. A write therefore copies at most its session and the nodes that it
//! touches, regardless of the size of the tree. ACLs are immutable, so the snapshot collects the
//! ACLs in use when it starts and encodes them later.
//!
//! ```text
//! version 4 | last zxid 8 | zxid offset 8 | the state of loads, only in version 2
//! lists 4   | (id 4 | list) ...
//! sessions 4| (id 8 | password 16 | timeout 4 | attachment 8 | next sequence 8 | server 8 | created by 8 + 8
//!           |  nonces 4 | (server 8 | nonce 8) ...) ...
//! nodes     | (1 | node) ... | 0
//! ```

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use quorate_contracts::{Progress, WireWriter};

use super::acl::AclId;
use super::node::{Kind, Node, Nodes, Slot};
use super::sessions::Sessions;
use super::{Session, Tree};
use crate::codec::encode_acl;
use crate::command::{AclList, SessionId};

/// The format version for a tree on which no import or restore step has ever run.
pub(super) const VERSION_WITHOUT_LOADS: u32 = 1;
pub(super) const VERSION: u32 = 2;
/// The memory that a saved znode takes besides its encoding.
const ORIGINAL_OVERHEAD_BYTES: u64 = 64;

/// A snapshot being taken.
#[derive(Debug)]
pub(super) struct Snapshotting {
    /// The header, if it has not been written yet.
    head: Vec<u8>,
    /// The ACLs that have not been written yet.
    lists: std::vec::IntoIter<(AclId, AclList)>,
    pub(super) sessions: SessionsLeft,
    /// The next slot to write.
    cursor: u32,
    /// The number of slots that existed when the snapshot began.
    end: u32,
    /// The original content of each slot that has changed since the snapshot began. The content is
    /// empty if the slot was free.
    pub(super) originals: BTreeMap<Slot, Vec<u8>>,
    /// The memory of `originals`.
    original_bytes: u64,
}

/// The sessions that have not been written yet.
#[derive(Debug)]
pub(super) struct SessionsLeft {
    /// The number of sessions when the snapshot began, or `None` once that number has been written.
    count: Option<u32>,
    /// The last session that was written.
    last: Option<SessionId>,
    all_written: bool,
    /// The original content of each session that has changed since the snapshot began. `None` marks
    /// a session that did not exist then.
    pub(super) originals: BTreeMap<SessionId, Option<Vec<u8>>>,
}

impl Tree {
    pub(super) fn begin_snapshotting(&mut self) {
        let lists: Vec<_> = self.acls.iter().map(|(id, list)| (id, list.clone())).collect();
        let sessions = SessionsLeft {
            count: Some(self.sessions.len() as u32),
            last: None,
            all_written: false,
            originals: BTreeMap::new(),
        };
        self.snapshotting = Some(Snapshotting {
            head: encode_head(self, lists.len()),
            lists: lists.into_iter(),
            sessions,
            cursor: 0,
            end: self.nodes.slots(),
            originals: BTreeMap::new(),
            original_bytes: 0,
        });
    }

    /// The memory of the old znodes that a snapshot in progress keeps.
    pub fn snapshot_memory_bytes(&self) -> u64 {
        self.snapshotting.as_ref().map_or(0, |it| it.original_bytes)
    }

    /// Saves a slot's content before it is modified, if a snapshot in progress still needs it.
    pub(super) fn save_for_snapshot(&mut self, slot: Slot) {
        let Some(snapshotting) = &mut self.snapshotting else { return };
        if slot.0 >= snapshotting.cursor && slot.0 < snapshotting.end {
            snapshotting.originals.entry(slot).or_insert_with(|| {
                let old = self.nodes.at(slot).map_or(Vec::new(), encode_node);
                snapshotting.original_bytes += ORIGINAL_OVERHEAD_BYTES + old.len() as u64;
                old
            });
        }
    }

    /// Saves a session's current state for the snapshot in progress. This is called before the
    /// session is created, changed or removed.
    pub(super) fn save_original_session(&mut self, id: SessionId) {
        let Some(Snapshotting { sessions: left, .. }) = &mut self.snapshotting else { return };
        if !left.all_written && left.last.is_none_or(|last| id > last) {
            let old = self.sessions.get(&id);
            left.originals.entry(id).or_insert_with(|| old.map(|old| encode_session(id, old)));
        }
    }

    pub(super) fn next_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let Some(mut snapshotting) = self.snapshotting.take() else { return Progress::Done };
        let end = out.len() + bytes;
        out.append(&mut snapshotting.head);
        while out.len() < end {
            if snapshotting.write_list(out) || snapshotting.sessions.write_next(&self.sessions, out)
            {
                continue;
            }
            if snapshotting.cursor == snapshotting.end {
                out.push(0);
                return Progress::Done;
            }
            snapshotting.write_slot(&self.nodes, out);
        }
        self.snapshotting = Some(snapshotting);
        Progress::More
    }
}

impl Snapshotting {
    /// Writes the next ACL, if one is left.
    fn write_list(&mut self, out: &mut Vec<u8>) -> bool {
        let Some((id, list)) = self.lists.next() else { return false };
        let mut encoded = WireWriter::default();
        encoded.u32(id.0);
        encode_acl(&list, &mut encoded);
        out.extend_from_slice(&encoded.finish());
        true
    }

    /// Writes the next slot as it was when the snapshot began. A slot that was free is skipped.
    fn write_slot(&mut self, nodes: &Nodes, out: &mut Vec<u8>) {
        let slot = Slot(self.cursor);
        self.cursor += 1;
        match self.originals.remove(&slot) {
            Some(node) => {
                self.original_bytes -= ORIGINAL_OVERHEAD_BYTES + node.len() as u64;
                out.extend_from_slice(&node);
            }
            None => nodes.at(slot).into_iter().for_each(|node| out.extend(encode_node(node))),
        }
    }
}

impl SessionsLeft {
    /// Writes the session count on the first call. Each later call writes the next session as it
    /// was when the snapshot began. Returns false once all sessions have been written.
    fn write_next(&mut self, sessions: &Sessions, out: &mut Vec<u8>) -> bool {
        if let Some(count) = self.count.take() {
            out.extend_from_slice(&count.to_be_bytes());
            return true;
        }
        while !self.all_written {
            let rest = (self.last.map_or(Unbounded, Excluded), Unbounded);
            let here = sessions.range(rest).next().map(|(id, _)| *id);
            let changed = self.originals.first_key_value().map(|(id, _)| *id);
            let Some(id) = here.into_iter().chain(changed).min() else {
                self.all_written = true;
                break;
            };
            self.last = Some(id);
            match self.originals.remove(&id) {
                Some(None) => continue,
                Some(Some(old)) => out.extend_from_slice(&old),
                None => out.extend(encode_session(id, &sessions[&id])),
            }
            return true;
        }
        false
    }
}

fn encode_head(tree: &Tree, lists: usize) -> Vec<u8> {
    let mut out = WireWriter::default();
    out.u32(if tree.load.is_used() { VERSION } else { VERSION_WITHOUT_LOADS });
    out.u64(tree.last_zxid.0 as u64);
    out.u64(tree.zxid_offset as u64);
    if tree.load.is_used() {
        out.put(&tree.load);
    }
    out.u32(lists as u32);
    out.finish().to_vec()
}

fn encode_session(id: SessionId, session: &Session) -> Vec<u8> {
    let mut out = WireWriter::with_capacity(64 + 16 * session.nonces.len());
    out.u64(id.0 as u64);
    out.raw(&session.password);
    out.u32(session.timeout_ms);
    out.u64(session.attachment.0);
    out.u64(session.next_sequence);
    out.u64(session.server.0);
    out.u64(session.creation.0.0);
    out.u64(session.creation.1.0);
    out.u32(session.nonces.len() as u32);
    for (server, nonce) in &session.nonces {
        out.u64(server.0);
        out.u64(nonce.0);
    }
    out.finish().to_vec()
}

fn encode_node(node: &Node) -> Vec<u8> {
    let mut out = WireWriter::with_capacity(128 + node.bytes() as usize);
    out.u8(1);
    out.bytes(node.path().as_bytes());
    out.bool(node.data().is_some());
    out.bytes(node.data().unwrap_or_default());
    out.u32(node.acl.0);
    let (kind, owner) = match node.kind() {
        Kind::Persistent => (0, 0),
        Kind::Ephemeral(session) => (1, session.0),
        Kind::Container => (2, 0),
        Kind::Ttl(ttl) => (3, ttl),
    };
    out.u8(kind);
    out.u64(owner as u64);
    for word in [node.czxid.0, node.mzxid.0, node.pzxid().0, node.ctime, node.mtime] {
        out.u64(word as u64);
    }
    out.u32(node.version as u32);
    out.u32(node.aversion as u32);
    out.u64(node.created());
    out.finish().to_vec()
}
