//! The replicated state: the znode tree, its access control lists, and the sessions.
//!
//! Invariants: every znode except the root has a parent. A znode is ephemeral if and only if a live
//! session lists it among its ephemeral znodes. The digest is the sum of the hashes of all znodes,
//! sessions and ACLs.
//!
//! Connections and watches are handled by the `server` module.

mod acl;
mod bootstrap;
mod cost;
mod load;
mod node;
mod pages;
mod perform;
mod plan;
mod quota;
mod read;
mod reap;
mod restore;
mod session_end;
mod sessions;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

use bytes::Bytes;
use quorate_contracts::{
    BadSnapshot, Defragmentation, LogIndex, NodeId, Progress, RequestId, Snapshottable,
    StateMachine,
};

pub(crate) use acl::masked;
use acl::{AclId, AclTable};
pub use acl::{acl_of_grants, anyone, permits, perms};
pub use bootstrap::StartPosition;
pub(crate) use cost::{Cost, acl_check_ns};
pub use load::{ITEM_OVERHEAD_BYTES, encode_item};
use node::{Kind, Node, Nodes, Slot};
pub use read::Znode;
use restore::Restoring;
use session_end::{SessionEnd, Unfinished};
pub use sessions::Session;
use sessions::Sessions;
use snapshot::Snapshotting;

use crate::command::{
    AclEntry, AclList, Attachment, Body, Command, ErrorCode, Event, Identity, MultiFailure, Op,
    OpReply, Outcome, SessionId, Zxid,
};
use crate::ensemble::config_version;

/// The znode that lists the servers. It cannot be deleted, and only a superuser can change its
/// data.
pub const CONFIG: &str = "/zookeeper/config";

/// The coordination service's state.
#[derive(Debug)]
pub struct Tree {
    nodes: Nodes,
    acls: AclTable,
    sessions: Sessions,
    /// The proposals that created the live sessions.
    creations: BTreeSet<(NodeId, RequestId)>,
    last_zxid: Zxid,
    /// The timestamp of the last command. After a restore, this is the newest timestamp in the
    /// snapshot. It is used only as a lower bound for future timestamps, so it is not included in
    /// the digest or in snapshots.
    newest_ms: i64,
    /// The offset added to a log index to get its zxid.
    zxid_offset: i64,
    digest: u64,
    bytes: u64,
    ephemerals: u64,
    /// The memory of the sessions' lists of ephemeral znodes.
    ephemeral_bytes: u64,
    snapshotting: Option<Snapshotting>,
    restoring: Option<Restoring>,
    session_end: Option<SessionEnd>,
    unfinished: Option<Unfinished>,
    reapable: reap::Reapable,
    quotas: quota::Quotas,
    load: quorate_contracts::load::State,
    defragmentation: Defragmentation,
}

impl Default for Tree {
    fn default() -> Self {
        Self::new()
    }
}

/// A command's zxid and timestamp.
#[derive(Clone, Copy, Debug)]
struct CommandStamp {
    zxid: Zxid,
    unix_ms: i64,
}

impl Tree {
    /// Creates a tree with the root and the system znodes.
    pub fn new() -> Self {
        let mut tree = Self::empty();
        tree.add_system_znodes();
        tree
    }

    /// Adds any missing system znodes.
    fn add_system_znodes(&mut self) {
        let list = |perms| -> AclList { [AclEntry { perms, identity: anyone() }].into() };
        let all = list(perms::ALL);
        let read = list(perms::READ);
        for (path, list) in
            [("/", &all), ("/zookeeper", &all), ("/zookeeper/quota", &all), (CONFIG, &read)]
        {
            if self.nodes.find(path).is_some() {
                continue;
            }
            let acl = self.acls.intern(list);
            let mut node = Node::new(path, Some(b""), acl, Kind::Persistent, Zxid(0), 0);
            node.aversion = if path == CONFIG { -1 } else { 0 };
            self.add(node);
        }
    }

    fn empty() -> Self {
        Self {
            nodes: Nodes::default(),
            acls: AclTable::default(),
            sessions: Sessions::new(),
            creations: BTreeSet::new(),
            last_zxid: Zxid(0),
            newest_ms: 0,
            zxid_offset: 0,
            digest: 0,
            bytes: 0,
            ephemerals: 0,
            ephemeral_bytes: 0,
            snapshotting: None,
            restoring: None,
            session_end: None,
            unfinished: None,
            reapable: reap::Reapable::default(),
            quotas: quota::Quotas::default(),
            load: Default::default(),
            defragmentation: Defragmentation::default(),
        }
    }

    fn apply_body(
        &mut self,
        at: CommandStamp,
        body: &Body<'_>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        match body {
            Body::CreateSession { server, nonce, .. }
                if self.creations.contains(&(*server, *nonce)) =>
            {
                Outcome::Duplicate
            }
            Body::CreateSession { server, nonce, password, timeout_ms } => {
                let id = (server.0 as i64 & 0x7f) << 56 | at.zxid.0 & 0x00ff_ffff_ffff_ffff;
                let session = Session {
                    password: *password,
                    timeout_ms: *timeout_ms,
                    attachment: Attachment(1),
                    next_sequence: 1,
                    server: *server,
                    creation: (*server, *nonce),
                    nonces: BTreeMap::new(),
                    ephemerals: Default::default(),
                    ephemeral_weight: 0,
                };
                let session_id = SessionId(id);
                self.add_session(session_id, session);
                Outcome::SessionCreated { session: session_id }
            }
            Body::Attach { session, server, nonce, password, timeout_ms } => {
                let known = self.sessions.get(session).filter(|s| s.password == *password);
                let Some(known) = known else { return Outcome::AttachRefused };
                if known.nonces.get(server) == Some(nonce) {
                    let here = known.server == *server;
                    let attachment = known.attachment;
                    return if here { Outcome::Attached { attachment } } else { Outcome::Moved };
                }
                self.change_session(*session, |s| {
                    s.attachment = Attachment(s.attachment.0 + 1);
                    s.next_sequence = 1;
                    s.server = *server;
                    s.timeout_ms = *timeout_ms;
                    s.nonces.insert(*server, *nonce);
                });
                let attachment = self.sessions[session].attachment;
                events.push(Event::SessionAttached {
                    session: *session,
                    server: *server,
                    attachment,
                });
                Outcome::Attached { attachment }
            }
            Body::Write { session, attachment, sequence, identities, op } => {
                self.write(at, (*session, *attachment, *sequence), identities, op, events)
            }
            Body::Publish { config } => {
                // Ignore a configuration that is older than the stored one. The leader may have
                // proposed it before seeing the newer version.
                let version = config_version(Some(config.as_bytes()));
                let is_new = |node: &Node| {
                    node.data() != Some(config.as_bytes()) && config_version(node.data()) <= version
                };
                if self.nodes.get(CONFIG).is_some_and(is_new) {
                    let data = Some(config.as_bytes());
                    self.perform(at, plan::Planned::SetData { path: CONFIG, data }, events);
                }
                Outcome::Published
            }
            Body::Load(step) => Outcome::Loaded(Box::new(self.apply_load(at, step, events))),
            Body::JumpZxid => {
                self.move_zxid_to(StartPosition::after_loss(at.zxid, at.unix_ms as u64).zxid);
                Outcome::Jumped
            }
            Body::Reap { path, czxid } => Outcome::Reaped(self.reap(at, path, *czxid, events)),
            Body::Expire { session, attachment } => {
                let due = self.sessions.get(session).is_some_and(|s| s.attachment == *attachment);
                if due {
                    self.begin_session_end(at, *session, true);
                }
                Outcome::Expired(due)
            }
        }
    }

    fn write(
        &mut self,
        at: CommandStamp,
        (id, attachment, sequence): (SessionId, Attachment, u64),
        identities: &[Identity],
        op: &Op<'_>,
        events: &mut Vec<Event>,
    ) -> Outcome {
        let Some(session) = self.sessions.get(&id) else { return Outcome::SessionExpired };
        if session.attachment != attachment {
            return Outcome::Moved;
        }
        match sequence.cmp(&session.next_sequence) {
            std::cmp::Ordering::Less => return Outcome::Duplicate,
            std::cmp::Ordering::Greater => return Outcome::Gap,
            std::cmp::Ordering::Equal => {}
        }
        self.change_session(id, |session| session.next_sequence += 1);
        Outcome::Done(match op {
            Op::Sync { path } => Ok(OpReply::Synced((*path).to_string())),
            Op::CloseSession => {
                self.begin_session_end(at, id, false);
                Ok(OpReply::Nothing)
            }
            Op::Multi(ops) => Ok(OpReply::Multi(self.multi(at, id, identities, ops, events))),
            op => {
                let planned = plan::Planner::new(self, id, identities, false).plan(op);
                planned.map(|planned| self.perform(at, planned, events))
            }
        })
    }

    fn multi(
        &mut self,
        at: CommandStamp,
        id: SessionId,
        identities: &[Identity],
        ops: &[Op<'_>],
        events: &mut Vec<Event>,
    ) -> Result<Vec<OpReply>, MultiFailure> {
        let mut planner = plan::Planner::new(self, id, identities, true);
        let mut planned = Vec::with_capacity(ops.len());
        for (index, op) in ops.iter().enumerate() {
            let failed = |error: ErrorCode| MultiFailure { at: index, ops: ops.len(), error };
            planned.push(planner.plan(op).map_err(failed)?);
        }
        Ok(planned.into_iter().map(|planned| self.perform(at, planned, events)).collect())
    }

    fn add_session(&mut self, id: SessionId, session: Session) {
        self.save_original_session(id);
        self.digest = self.digest.wrapping_add(session.digest(id));
        self.creations.insert(session.creation);
        self.sessions.insert(id, session);
    }

    fn change_session(&mut self, id: SessionId, change: impl FnOnce(&mut Session)) {
        self.save_original_session(id);
        if let Some(session) = self.sessions.get_mut(&id) {
            self.digest = self.digest.wrapping_sub(session.digest(id));
            change(session);
            self.digest = self.digest.wrapping_add(session.digest(id));
        }
    }

    fn begin_command(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<Event>) -> Outcome {
        let command = Command::decode(command)
            .unwrap_or_else(|error| panic!("entry {at} is no command of ours: {error}"));
        self.defragment();
        self.last_zxid = self.zxid_at(at);
        self.newest_ms = command.unix_ms;
        let at = CommandStamp { zxid: self.last_zxid, unix_ms: command.unix_ms };
        self.apply_body(at, &command.body, events)
    }

    /// Gives the current command this zxid. The zxids of later commands continue from it.
    fn move_zxid_to(&mut self, zxid: Zxid) {
        self.zxid_offset += zxid.0 - self.last_zxid.0;
        self.last_zxid = zxid;
    }

    fn defragment(&mut self) {
        if let bytes @ 1.. = self.defragmentation.due_bytes(self.memory_bytes()) {
            let next = &mut self.defragmentation.next_slot;
            *next = self.nodes.defragment(*next, bytes);
        }
    }

    fn slot(&self, path: &str) -> Slot {
        self.nodes
            .find(path)
            .unwrap_or_else(|| panic!("{path} passed validation but does not exist"))
    }

    fn acl(&self, id: AclId) -> &AclList {
        self.acls.list(id)
    }
}

impl StateMachine for Tree {
    type Outcome = Outcome;
    type Event = Event;

    fn apply(&mut self, at: LogIndex, command: &[u8], events: &mut Vec<Event>) -> Outcome {
        let outcome = self.begin_command(at, command, events);
        while !self.continue_session_end(events) {}
        outcome
    }

    fn apply_slice(
        &mut self,
        at: LogIndex,
        command: &Bytes,
        events: &mut Vec<Event>,
    ) -> Option<Outcome> {
        if self.unfinished.is_none() {
            let digest = self.digest();
            let outcome = self.begin_command(at, command, events);
            if self.session_end.is_none() {
                return Some(outcome);
            }
            self.unfinished = Some(Unfinished { outcome, digest });
        }
        if !self.continue_session_end(events) {
            return None;
        }
        self.unfinished.take().map(|it| it.outcome)
    }

    fn digest(&self) -> u64 {
        // Hash the zxid offset only once an import or restore has run, because builds without that feature
        // leave it out of the digest. A wrong offset still shows in the zxids of later writes.
        let offset = if self.load.is_used() { self.zxid_offset as u64 } else { 0 };
        let parts = [self.acls.digest(), self.load.digest(), offset];
        let now = || parts.into_iter().fold(self.digest, u64::wrapping_add);
        self.unfinished.as_ref().map_or_else(now, |it| it.digest)
    }
}

impl Snapshottable for Tree {
    fn begin_snapshot(&mut self) {
        self.begin_snapshotting();
    }

    fn snapshot_slice(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        self.next_slice(bytes, out)
    }

    fn cancel_snapshot(&mut self) {
        self.snapshotting = None;
    }

    fn restore_slice(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        self.restore_next(reader, bytes)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        self.bytes + 100 * self.nodes.len() as u64 + 80 * self.sessions.len() as u64
    }
}
