//! Replays a ZooKeeper transaction on top of a snapshot, which may already include that
//! transaction.
//!
//! Transactions record the resulting values rather than deltas. If the znode to create already
//! exists, or the znode to delete is already gone, the snapshot includes the change. In that case,
//! only the parent is updated.

use super::log::Header;
use super::{ImportedTree, ImportedZnode, Owner};
use crate::command::{AclList, Stat};
use crate::path;
use crate::wire::{BadPacket, JuteReader, opcode};

/// Transaction types that are internal to the server.
mod kind {
    pub(super) const ERROR: i32 = -1;
    pub(super) const CREATE_SESSION: i32 = -10;
    pub(super) const CLOSE_SESSION: i32 = -11;
    pub(super) const RECONFIG: i32 = 16;
    pub(super) const DELETE_CONTAINER: i32 = 20;
}

impl ImportedTree {
    /// Reads the body of a transaction from `input` and replays it.
    pub(super) fn replay(
        &mut self,
        header: Header,
        input: &mut JuteReader<'_>,
    ) -> Result<(), BadPacket> {
        match header.kind {
            opcode::MULTI => self.replay_multi(header, input),
            _ => self.replay_one(header, input),
        }
    }

    fn replay_one(&mut self, header: Header, input: &mut JuteReader<'_>) -> Result<(), BadPacket> {
        match header.kind {
            opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
                self.replay_create(header, input)?
            }
            opcode::DELETE | kind::DELETE_CONTAINER => {
                let path = input.str()?.to_owned();
                self.replay_delete(header, &path);
            }
            opcode::SET_DATA | kind::RECONFIG => self.replay_set_data(header, input)?,
            opcode::SET_ACL => self.replay_set_acl(input)?,
            kind::CREATE_SESSION => {
                self.sessions.insert(header.session, input.int()?);
            }
            kind::CLOSE_SESSION => self.replay_close(header, input),
            kind::ERROR | opcode::CHECK => {}
            _ => return Err(BadPacket("a transaction of an unknown type")),
        }
        Ok(())
    }

    /// Replays a multi. A failed multi is logged with an error per operation and has no effect.
    fn replay_multi(
        &mut self,
        header: Header,
        input: &mut JuteReader<'_>,
    ) -> Result<(), BadPacket> {
        let mut parts = Vec::new();
        for _ in 0..input.count(8)? {
            parts.push((input.int()?, input.buffer()?.unwrap_or_default()));
        }
        if parts.iter().any(|(part, _)| *part == kind::ERROR) {
            return Ok(());
        }
        for (part, body) in parts {
            self.replay_one(Header { kind: part, ..header }, &mut JuteReader::new(body))?;
        }
        Ok(())
    }

    fn replay_create(
        &mut self,
        header: Header,
        input: &mut JuteReader<'_>,
    ) -> Result<(), BadPacket> {
        let path = input.str()?.to_owned();
        let data = input.buffer()?.map(<[u8]>::to_vec);
        let acl = AclList::from(input.acl()?);
        let mut owner = match header.kind {
            opcode::CREATE_CONTAINER => Owner::Container,
            opcode::CREATE_TTL => Owner::Ttl(0),
            _ if input.bool()? => Owner::Session(header.session),
            _ => Owner::Nobody,
        };
        // This field is missing from records written before ZooKeeper 3.4.
        let parent_created = if input.is_empty() { -1 } else { input.int()? };
        if let Owner::Ttl(ttl) = &mut owner {
            *ttl = input.long()?;
        }
        self.count_new_child(header, &path, parent_created);
        match self.znodes.get_mut(&path) {
            // Fill in the ACL if it is missing. The snapshot's ACL table may have been written
            // before this znode was created.
            Some(there) => {
                there.acl.get_or_insert(acl);
            }
            None => {
                let Header { zxid, time, .. } = header;
                let czxid = zxid;
                let mzxid = zxid;
                let pzxid = zxid;
                let stat =
                    Stat { czxid, mzxid, pzxid, ctime: time, mtime: time, ..Stat::default() };
                let znode = ImportedZnode { data, acl: Some(acl), owner, stat, created: 0 };
                self.insert(path, znode);
            }
        }
        Ok(())
    }

    /// Updates a parent after a child has been created. `created` is the number of children ever
    /// created under this parent. If it is -1, the stored number is incremented instead.
    fn count_new_child(&mut self, header: Header, path: &str, created: i32) {
        let parent = path::parent(path).and_then(|parent| self.znodes.get_mut(parent));
        let Some(parent) = parent else { return };
        let created = u64::try_from(created).unwrap_or(parent.created + 1);
        if created > parent.created {
            parent.created = created;
            parent.stat.pzxid = parent.stat.pzxid.max(header.zxid);
        }
    }

    fn replay_delete(&mut self, header: Header, path: &str) {
        self.remove(path);
        if let Some(parent) = path::parent(path).and_then(|parent| self.znodes.get_mut(parent)) {
            parent.stat.pzxid = parent.stat.pzxid.max(header.zxid);
        }
    }

    fn replay_set_data(
        &mut self,
        header: Header,
        input: &mut JuteReader<'_>,
    ) -> Result<(), BadPacket> {
        let path = input.str()?;
        let data = input.buffer()?;
        let version = input.int()?;
        if let Some(znode) = self.znodes.get_mut(path) {
            znode.data = data.map(<[u8]>::to_vec);
            znode.stat.version = version;
            znode.stat.mzxid = header.zxid;
            znode.stat.mtime = header.time;
        }
        Ok(())
    }

    fn replay_set_acl(&mut self, input: &mut JuteReader<'_>) -> Result<(), BadPacket> {
        let path = input.str()?;
        let acl = AclList::from(input.acl()?);
        let version = input.int()?;
        if let Some(znode) = self.znodes.get_mut(path) {
            znode.acl = Some(acl);
            znode.stat.aversion = version;
        }
        Ok(())
    }

    /// Deletes a session and its ephemeral znodes. Since ZooKeeper 3.6, the transaction lists these znodes.
    /// If a fuzzy snapshot already lacks them, that list is the only record of which parents changed.
    fn replay_close(&mut self, header: Header, input: &mut JuteReader<'_>) {
        self.sessions.remove(&header.session);
        // If the server wrote no list, the record either ends here or continues with a digest of the tree.
        for path in input.strs().unwrap_or_default() {
            self.replay_delete(header, path);
        }
        for path in self.ephemerals.remove(&header.session).unwrap_or_default() {
            self.replay_delete(header, &path);
        }
    }
}
