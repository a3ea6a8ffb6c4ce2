//! Serves reads from the local tree without contacting other servers (ZK-7).

use bytes::Bytes;
use quorate_contracts::Time;

use super::watches::Table;
use super::{ConnectionId, Outputs, Server};
use crate::command::{ErrorCode, Identity, Stat, Zxid};
use crate::tree::{Tree, Znode};
use crate::wire::{
    JuteWriter, ReplyHeader, Request, RequestHeader, SetWatches, multi_end, multi_error,
    multi_header, notification, opcode, packet,
};

/// Either an error code or a function that writes the reply body.
type Answer = Result<Box<dyn FnOnce(&mut JuteWriter)>, ErrorCode>;

fn write_data(znode: &Znode<'_>, out: &mut JuteWriter) {
    out.buffer(znode.data());
    out.stat(&znode.stat());
}

/// Builds the notification for an event that a client missed while it was disconnected.
fn missed(kind: i32, path: &str) -> Bytes {
    notification(kind, path, Zxid::UNKNOWN)
}

fn write_children(znode: &Znode<'_>, out: &mut JuteWriter) {
    out.count(znode.stat().num_children as usize);
    znode.children().for_each(|name| out.str(name));
}

/// The user name of an identity, without the password hash.
fn user_of<'i>(scheme: &str, id: &'i str) -> &'i str {
    match scheme {
        "digest" => id.split(':').next().unwrap_or_default(),
        _ => id,
    }
}

/// The state of a znode as it appears to a client, given the client's permissions.
enum Shown {
    Now(Stat),
    Hidden,
    Absent,
}

fn body(write: impl FnOnce(&mut JuteWriter) + 'static) -> Answer {
    Ok(Box::new(write))
}

/// Lists the client's authenticated identities.
fn who_am_i(identities: &[Identity]) -> Answer {
    let identities = identities.to_vec();
    body(move |out| {
        out.count(identities.len());
        for Identity { scheme, id } in &identities {
            out.str(scheme);
            out.str(user_of(scheme, id));
        }
    })
}

impl Server {
    pub(super) fn answer_read(
        &mut self,
        now: Time,
        connection: ConnectionId,
        packet_bytes: &[u8],
        arrived: Time,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let Ok((header, request)) = Request::decode(packet_bytes) else {
            return self.close(connection, out);
        };
        if let Request::Reconfig(wanted) = &request {
            return self.reconfigure(connection, (header, arrived), wanted, tree, out);
        }
        self.account(now, connection, header, arrived, tree);
        // Fast path: the results of the most common reads are encoded directly into the reply
        // packet.
        match request {
            Request::GetData { path, watch } => {
                return self.get_data(connection, header, path, watch, tree, out);
            }
            Request::Exists { path, watch } => {
                return self.exists(connection, header, path, watch, tree, out);
            }
            Request::GetChildren { path, watch, stat } => {
                return self.get_children(connection, header, (path, watch, stat), tree, out);
            }
            Request::MultiRead(ref reads) => {
                return self.multi_read(connection, header, reads, tree, out);
            }
            Request::Unknown => {
                self.reply_error(connection, header, ErrorCode::Unimplemented, tree, out);
                return self.close(connection, out);
            }
            // Disconnect if the watches cannot be restored. Otherwise, the client would silently
            // miss events.
            Request::SetWatches(ref watches)
                if self.set_watches(connection, watches, tree, out).is_err() =>
            {
                return self.close(connection, out);
            }
            _ => {}
        }
        let identities = self.identities(connection).to_vec();
        match self.answer_other(connection, &request, &identities, tree) {
            Ok(write) => {
                let reply = packet(ReplyHeader::ok(header.xid, tree.last_zxid()), write);
                if self.is_too_long(reply.len()) {
                    return self.reply_error(connection, header, ErrorCode::Marshalling, tree, out);
                }
                self.write(connection, reply, out);
            }
            Err(error) => self.reply_error(connection, header, error, tree, out),
        }
    }

    fn get_data(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        path: &str,
        watch: bool,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let found = tree.readable(path, self.identities(connection));
        let watched = found.is_ok() && watch;
        match self.watch(connection, watched, Table::Data, path).and(found) {
            Ok(znode) => {
                let header = ReplyHeader::ok(header.xid, tree.last_zxid());
                let reply = packet(header, |out| write_data(&znode, out));
                self.write(connection, reply, out);
            }
            Err(error) => self.reply_error(connection, header, error, tree, out),
        }
    }

    /// Handles `exists`, which sets a watch even if the znode is absent.
    fn exists(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        path: &str,
        watch: bool,
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let found = if path.contains('\0') {
            Err(ErrorCode::BadArguments)
        } else {
            tree.readable(path, self.identities(connection))
        };
        let watched = watch && matches!(found, Ok(_) | Err(ErrorCode::NoNode));
        match self.watch(connection, watched, Table::Data, path).and(found) {
            Ok(znode) => {
                let header = ReplyHeader::ok(header.xid, tree.last_zxid());
                let reply = packet(header, |out| out.stat(&znode.stat()));
                self.write(connection, reply, out);
            }
            Err(error) => self.reply_error(connection, header, error, tree, out),
        }
    }

    fn get_children(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        (path, watch, stat): (&str, bool, bool),
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let ok = ReplyHeader::ok(header.xid, tree.last_zxid());
        let listing = tree.readable(path, self.identities(connection)).and_then(|znode| {
            let reply = packet(ok, |out| {
                write_children(&znode, out);
                if stat {
                    out.stat(&znode.stat());
                }
            });
            if self.is_too_long(reply.len()) { Err(ErrorCode::Marshalling) } else { Ok(reply) }
        });
        let watched = listing.is_ok() && watch;
        match self.watch(connection, watched, Table::Child, path).and(listing) {
            Ok(reply) => self.write(connection, reply, out),
            Err(error) => self.reply_error(connection, header, error, tree, out),
        }
    }

    /// Whether a reply of this size is too large for clients.
    fn is_too_long(&self, bytes: usize) -> bool {
        let most = self.config.listing_bytes_max;
        most > 0 && bytes >= most
    }

    /// Returns one page of child names. The client passes the last name to request the next page.
    fn piece_of_listing(&self, znode: Znode<'_>, after: &str) -> Answer {
        // Leave room for the header and for the count that precedes the names.
        let mut bytes = 64;
        let fits = |name: &&str| {
            bytes += 4 + name.len();
            !self.is_too_long(bytes)
        };
        let names: Vec<String> = if after.is_empty() {
            znode.children().take_while(fits).map(str::to_string).collect()
        } else {
            let older = znode.children_after(after).ok_or(ErrorCode::NoNode)?;
            older.take_while(fits).map(str::to_string).collect()
        };
        body(move |out| {
            out.count(names.len());
            names.iter().for_each(|name| out.str(name));
        })
    }

    /// Runs several reads against the same state. Each read has its own result or error.
    fn multi_read(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        reads: &[(i32, &str)],
        tree: &Tree,
        out: &mut Outputs,
    ) {
        let identities = self.identities(connection);
        let mut reply = JuteWriter::with_capacity(112);
        ReplyHeader::ok(header.xid, tree.last_zxid()).encode(&mut reply);
        for (opcode, path) in reads {
            match tree.readable(path, identities) {
                Ok(znode) if *opcode == opcode::GET_DATA => {
                    multi_header(&mut reply, *opcode, 0);
                    write_data(&znode, &mut reply);
                }
                Ok(znode) => {
                    multi_header(&mut reply, *opcode, 0);
                    write_children(&znode, &mut reply);
                }
                Err(error) => multi_error(error as i32, &mut reply),
            }
            if reply.len() > self.config.unread_bytes_max || self.is_too_long(reply.len()) {
                return self.reply_error(connection, header, ErrorCode::Marshalling, tree, out);
            }
        }
        multi_end(&mut reply);
        self.write(connection, reply.finish(), out);
    }

    /// Builds the reply body for the less common requests.
    fn answer_other(
        &mut self,
        connection: ConnectionId,
        request: &Request<'_>,
        identities: &[Identity],
        tree: &Tree,
    ) -> Answer {
        match request {
            Request::GetAcl { path } => {
                let znode = tree.znode(path).ok_or(ErrorCode::NoNode)?;
                let (acl, stat) = (znode.acl_for(identities)?, znode.stat());
                body(move |out| {
                    out.acl(&acl);
                    out.stat(&stat);
                })
            }
            Request::ListAfter { path, name } => {
                self.piece_of_listing(tree.readable(path, identities)?, name)
            }
            Request::GetEphemerals { prefix } => self.own_ephemerals(connection, prefix, tree),
            Request::GetAllChildrenNumber { path } => {
                let count = tree.readable(path, identities)?.descendants();
                body(move |out| out.count(count))
            }
            Request::WhoAmI => who_am_i(identities),
            Request::AddWatch { path, mode } => {
                let table = match mode {
                    0 => Table::Persistent,
                    1 => Table::Recursive,
                    _ => return Err(ErrorCode::Marshalling),
                };
                self.watch(connection, true, table, path)?;
                body(|out| out.int(0))
            }
            Request::CheckWatches { kind, .. } | Request::RemoveWatches { kind, .. }
                if !(1..=5).contains(kind) =>
            {
                Err(ErrorCode::Marshalling)
            }
            Request::CheckWatches { path, kind } => {
                let there = self.watches.has(connection, path, *kind);
                if there { body(|_| {}) } else { Err(ErrorCode::NoWatcher) }
            }
            Request::RemoveWatches { path, kind } => {
                let removed = self.watches.remove(connection, path, *kind);
                if removed { body(|_| {}) } else { Err(ErrorCode::NoWatcher) }
            }
            Request::SetWatches(_) => body(|_| {}),
            Request::BadMulti | Request::Malformed => Err(ErrorCode::Marshalling),
            _ => Err(ErrorCode::BadArguments),
        }
    }

    /// Lists the session's ephemeral znodes whose paths start with `prefix`.
    fn own_ephemerals(&self, connection: ConnectionId, prefix: &str, tree: &Tree) -> Answer {
        let session = self.connections.get(&connection).and_then(|c| c.session());
        let paths = session.map_or(Vec::new(), |id| tree.ephemerals_of(id, prefix));
        let paths: Vec<String> = paths.into_iter().map(str::to_string).collect();
        body(move |out| {
            out.count(paths.len());
            paths.iter().for_each(|path| out.str(path));
        })
    }

    /// Restores a reconnecting client's watches. A watch fires immediately if its znode has changed
    /// (ZK-12).
    fn set_watches(
        &mut self,
        connection: ConnectionId,
        watches: &SetWatches<'_>,
        tree: &Tree,
        out: &mut Outputs,
    ) -> Result<(), ErrorCode> {
        let since = watches.relative_zxid;
        // If the client is not allowed to read a znode, treat the znode as unchanged. The watch is
        // still set, but the client learns nothing about the znode.
        let identities = self.identities(connection).to_vec();
        let shown = |path: &str| match tree.readable(path, &identities) {
            Ok(znode) => Shown::Now(znode.stat()),
            Err(ErrorCode::NoAuth) => Shown::Hidden,
            Err(_) => Shown::Absent,
        };
        for path in &watches.data {
            match shown(path) {
                Shown::Absent => self.write(connection, missed(2, path), out),
                Shown::Now(stat) if stat.mzxid.0 > since => {
                    self.write(connection, missed(3, path), out);
                }
                _ => self.watch(connection, true, Table::Data, path)?,
            }
        }
        for path in &watches.exist {
            match shown(path) {
                Shown::Now(_) => self.write(connection, missed(1, path), out),
                _ => self.watch(connection, true, Table::Data, path)?,
            }
        }
        for path in &watches.child {
            match shown(path) {
                Shown::Absent => self.write(connection, missed(2, path), out),
                Shown::Now(stat) if stat.pzxid.0 > since => {
                    self.write(connection, missed(4, path), out);
                }
                _ => self.watch(connection, true, Table::Child, path)?,
            }
        }
        for (paths, table) in
            [(&watches.persistent, Table::Persistent), (&watches.recursive, Table::Recursive)]
        {
            for path in paths {
                self.watch(connection, true, table, path)?;
            }
        }
        Ok(())
    }

    /// Sets a watch, subject to the per-connection limit (ZK-20).
    fn watch(
        &mut self,
        connection: ConnectionId,
        wanted: bool,
        table: Table,
        path: &str,
    ) -> Result<(), ErrorCode> {
        if !wanted || !self.connections.contains_key(&connection) {
            return Ok(());
        }
        if self.watches.bytes_of(connection) + path.len() > self.config.watch_bytes_max {
            return Err(ErrorCode::QuotaExceeded);
        }
        self.watches.add(connection, table, path);
        Ok(())
    }

    pub(super) fn identities(&self, connection: ConnectionId) -> &[Identity] {
        self.connections.get(&connection).map_or(&[], |known| &known.identities)
    }
}
