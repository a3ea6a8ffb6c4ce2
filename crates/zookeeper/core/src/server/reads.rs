//! Serves reads from the local tree without contacting other servers (ZK-7).

use bytes::Bytes;
use quorate_contracts::Time;

use super::loads::reads_below;
use super::watches::Table;
use super::{ConnectionId, Server, Step};
use crate::command::{ErrorCode, Identity, Stat, Zxid};
use crate::limits::Limit;
use crate::tree::{Tree, Znode, acl_check_ns};
use crate::wire::{
    JuteWriter, ReplyHeader, Request, RequestHeader, SetWatches, multi_end, multi_error,
    multi_header, notification, opcode, packet, sized_packet,
};

/// Each connection may use this much memory for watches, even if the server's limit has been reached.
const OWN_WATCH_BYTES: usize = 8 << 10;
/// The time to list a child, in addition to the bytes of its name.
const CHILD_NS: u64 = 50;
/// The bytes that `write_data` adds to the data: a length prefix and a Stat.
const AROUND_DATA_BYTES: usize = 4 + 68;

fn write_data(znode: &Znode<'_>, out: &mut JuteWriter) {
    out.buffer(znode.data());
    out.stat(&znode.stat());
}

/// Builds the notification for an event that a client missed while it was disconnected.
fn missed(kind: i32, path: &str) -> Bytes {
    notification(kind, path, Zxid::UNKNOWN)
}

/// The user name of an identity, without the password hash.
fn user_of<'i>(scheme: &str, id: &'i str) -> &'i str {
    match scheme {
        "digest" => id.split(':').next().unwrap_or_default(),
        _ => id,
    }
}

/// The state of a znode as it appears to a client, given the client's permissions.
enum VisibleZnode {
    Now(Stat),
    Hidden,
    Absent,
}

fn write_strings(strings: &[&str], out: &mut JuteWriter) {
    out.count(strings.len());
    strings.iter().for_each(|string| out.str(string));
}

impl Server {
    pub(super) fn answer_read(
        &mut self,
        connection: ConnectionId,
        packet_bytes: &[u8],
        arrived: Time,
        step: &mut Step,
    ) {
        let Ok((header, mut request)) = Request::decode(packet_bytes) else {
            return self.close(connection, step);
        };
        if self.is_anonymous(connection) {
            return self.refuse_anonymous(connection, header, &request, step);
        }
        if let Request::SetWatches(watches) = &mut request {
            self.retain_granted_watches(connection, watches);
        }
        if !self.is_granted(connection, &request) {
            return self.refuse_ungranted(connection, header, &request, step);
        }
        if let Request::Reconfig(wanted) = &request {
            return self.reconfigure(connection, header, arrived, wanted, step);
        }
        self.account(step.now, connection, header, arrived, step.tree);
        if step.tree.fence().is_some_and(|top| reads_below(&request, top)) {
            return self.reply_error(connection, header, ErrorCode::OperationTimeout, step);
        }
        if let Some(limit) = self.exhausted()
            && self.is_costly(connection, &request, step.tree)
        {
            self.count_refusal(limit);
            return match request {
                Request::SetWatches(_) => self.close(connection, step),
                _ => self.reply_error(connection, header, limit.error(), step),
            };
        }
        // Fast path: the results of the most common reads are encoded directly into the reply
        // packet.
        match request {
            Request::GetData { path, watch } => {
                return self.get_data(connection, header, path, watch, step);
            }
            Request::Exists { path, watch } => {
                return self.exists(connection, header, path, watch, step);
            }
            Request::GetChildren { path, watch, stat } => {
                return self.get_children(connection, header, path, watch, stat, step);
            }
            Request::MultiRead(ref reads) => {
                return self.multi_read(connection, header, reads, step);
            }
            Request::Unknown => {
                self.reply_error(connection, header, ErrorCode::Unimplemented, step);
                return self.close(connection, step);
            }
            // Disconnect if the watches cannot be restored. Otherwise, the client would silently
            // miss events.
            Request::SetWatches(ref watches)
                if self.set_watches(connection, watches, step).is_err() =>
            {
                return self.close(connection, step);
            }
            _ => {}
        }
        let mut reply = JuteWriter::with_capacity(112);
        ReplyHeader::ok(header.xid, step.tree.last_zxid()).encode(&mut reply);
        let answered = self.answer_other(connection, &request, step.tree, &mut reply);
        self.replies.ns += reply.len() as u64;
        match answered {
            Ok(()) if self.is_too_long(reply.len()) => {
                self.reply_error(connection, header, ErrorCode::Marshalling, step);
            }
            Ok(()) => self.write(connection, reply.finish(), step),
            Err(error) => self.reply_error(connection, header, error, step),
        }
    }

    fn get_data(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        path: &str,
        watch: bool,
        step: &mut Step,
    ) {
        let found = self.readable(connection, path, step.tree);
        let watched = found.is_ok() && watch;
        match self.watch(connection, watched, Table::Data, path).and(found) {
            Ok(znode) => {
                let header = ReplyHeader::ok(header.xid, step.tree.last_zxid());
                let bytes = AROUND_DATA_BYTES + znode.data().map_or(0, <[u8]>::len);
                let reply = sized_packet(header, bytes, |body| write_data(&znode, body));
                self.write(connection, reply, step);
            }
            Err(error) => self.reply_error(connection, header, error, step),
        }
    }

    /// Handles `exists`, which sets a watch even if the znode is absent.
    fn exists(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        path: &str,
        watch: bool,
        step: &mut Step,
    ) {
        let found = if path.contains('\0') {
            Err(ErrorCode::BadArguments)
        } else {
            self.readable(connection, path, step.tree)
        };
        let watched = watch && matches!(found, Ok(_) | Err(ErrorCode::NoNode));
        match self.watch(connection, watched, Table::Data, path).and(found) {
            Ok(znode) => {
                let header = ReplyHeader::ok(header.xid, step.tree.last_zxid());
                let reply = packet(header, |body| body.stat(&znode.stat()));
                self.write(connection, reply, step);
            }
            Err(error) => self.reply_error(connection, header, error, step),
        }
    }

    fn get_children(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        path: &str,
        watch: bool,
        stat: bool,
        step: &mut Step,
    ) {
        let ok = ReplyHeader::ok(header.xid, step.tree.last_zxid());
        let listing = self.readable(connection, path, step.tree).and_then(|znode| {
            let reply = packet(ok, |body| {
                self.write_children(&znode, body);
                if stat {
                    body.stat(&znode.stat());
                }
            });
            if self.is_too_long(reply.len()) { Err(ErrorCode::Marshalling) } else { Ok(reply) }
        });
        let watched = listing.is_ok() && watch;
        match self.watch(connection, watched, Table::Child, path).and(listing) {
            Ok(reply) => self.write(connection, reply, step),
            Err(error) => self.reply_error(connection, header, error, step),
        }
    }

    fn readable<'t>(
        &mut self,
        connection: ConnectionId,
        path: &str,
        tree: &'t Tree,
    ) -> Result<Znode<'t>, ErrorCode> {
        let identities = self.connections.get(&connection).map_or(&[][..], |it| &it.identities);
        self.replies.readable(tree, path, identities)
    }

    /// Lists a znode's children. It stops once the reply is too long to be sent.
    fn write_children(&mut self, znode: &Znode<'_>, out: &mut JuteWriter) {
        out.count(znode.stat().num_children as usize);
        for name in znode.children() {
            if self.is_too_long(out.len()) {
                break;
            }
            self.replies.ns += CHILD_NS + name.len() as u64;
            out.str(name);
        }
    }

    /// Fails once a request with many paths has taken too long. `began_ns` is the round's work
    /// before the request.
    fn check_work(&self, began_ns: u64) -> Result<(), ErrorCode> {
        if self.replies.ns - began_ns <= self.config.limits.work_ns() {
            return Ok(());
        }
        self.count_refusal(Limit::Work);
        Err(Limit::Work.error())
    }

    /// Whether a reply of this size is too large for clients.
    fn is_too_long(&self, bytes: usize) -> bool {
        let most = self.config.listing_bytes_max;
        most > 0 && bytes >= most
    }

    /// Returns one page of child names. The client passes the last name to request the next page.
    fn piece_of_listing<'t>(&self, znode: Znode<'t>, after: &str) -> Option<Vec<&'t str>> {
        // Leave room for the header and for the count that precedes the names.
        let mut bytes = 64;
        let fits = |name: &&str| {
            bytes += 4 + name.len();
            !self.is_too_long(bytes)
        };
        if after.is_empty() {
            Some(znode.children().take_while(fits).collect())
        } else {
            Some(znode.children_after(after)?.take_while(fits).collect())
        }
    }

    /// Runs several reads against the same state. Each read has its own result or error.
    fn multi_read(
        &mut self,
        connection: ConnectionId,
        header: RequestHeader,
        reads: &[(i32, &str)],
        step: &mut Step,
    ) {
        let began_ns = self.replies.ns;
        let mut reply = JuteWriter::with_capacity(112);
        ReplyHeader::ok(header.xid, step.tree.last_zxid()).encode(&mut reply);
        for (opcode, path) in reads {
            if let Err(error) = self.check_work(began_ns) {
                return self.reply_error(connection, header, error, step);
            }
            match self.readable(connection, path, step.tree) {
                Ok(znode) if *opcode == opcode::GET_DATA => {
                    multi_header(&mut reply, *opcode, 0);
                    write_data(&znode, &mut reply);
                }
                Ok(znode) => {
                    multi_header(&mut reply, *opcode, 0);
                    self.write_children(&znode, &mut reply);
                }
                Err(error) => multi_error(error as i32, &mut reply),
            }
            if reply.len() > self.config.unread_bytes_max || self.is_too_long(reply.len()) {
                self.replies.ns += reply.len() as u64;
                return self.reply_error(connection, header, ErrorCode::Marshalling, step);
            }
        }
        multi_end(&mut reply);
        self.write(connection, reply.finish(), step);
    }

    /// Writes the reply body for the less common requests.
    fn answer_other(
        &mut self,
        connection: ConnectionId,
        request: &Request<'_>,
        tree: &Tree,
        reply: &mut JuteWriter,
    ) -> Result<(), ErrorCode> {
        let identities = self.connections.get(&connection).map_or(&[][..], |it| &it.identities);
        match request {
            Request::GetAcl { path } => {
                let znode = tree.znode(path).ok_or(ErrorCode::NoNode)?;
                self.replies.ns += 2 * acl_check_ns(znode.acl().len(), identities);
                reply.acl(&znode.acl_for(identities)?);
                reply.stat(&znode.stat());
            }
            Request::ListAfter { path, name } => {
                let znode = self.replies.readable(tree, path, identities)?;
                let names = self.piece_of_listing(znode, name);
                write_strings(&names.ok_or(ErrorCode::NoNode)?, reply);
            }
            Request::GetEphemerals { prefix } => {
                let session = self.connections.get(&connection).and_then(|c| c.session());
                let paths = session.map_or(Vec::new(), |id| tree.ephemerals_of(id, prefix));
                write_strings(&paths, reply);
            }
            Request::GetAllChildrenNumber { path } => {
                reply.count(self.replies.readable(tree, path, identities)?.descendants());
            }
            Request::WhoAmI => {
                reply.count(identities.len());
                for Identity { scheme, id } in identities {
                    reply.str(scheme);
                    reply.str(user_of(scheme, id));
                }
            }
            Request::AddWatch { path, mode } => {
                let table = match mode {
                    0 => Table::Persistent,
                    1 => Table::Recursive,
                    _ => return Err(ErrorCode::Marshalling),
                };
                self.watch(connection, true, table, path)?;
                reply.int(0);
            }
            Request::CheckWatches { kind, .. } | Request::RemoveWatches { kind, .. }
                if !(1..=5).contains(kind) =>
            {
                return Err(ErrorCode::Marshalling);
            }
            Request::CheckWatches { path, kind } => {
                if !self.watches.has(connection, path, *kind) {
                    return Err(ErrorCode::NoWatcher);
                }
            }
            Request::RemoveWatches { path, kind } => {
                let removed = self.watches.remove(connection, path, *kind);
                if !removed {
                    return Err(ErrorCode::NoWatcher);
                }
            }
            Request::SetWatches(_) => {}
            Request::BadMulti | Request::Malformed => return Err(ErrorCode::Marshalling),
            _ => return Err(ErrorCode::BadArguments),
        }
        Ok(())
    }

    /// Restores a reconnecting client's watches. A watch fires immediately if its znode has changed
    /// (ZK-12).
    fn set_watches(
        &mut self,
        connection: ConnectionId,
        watches: &SetWatches<'_>,
        step: &mut Step,
    ) -> Result<(), ErrorCode> {
        self.charge_for_watches(connection, watches, step.tree)?;
        let since = watches.relative_zxid;
        // If the client is not allowed to read a znode, treat the znode as unchanged. The watch is
        // still set, but the client learns nothing about the znode.
        let identities = self.identities(connection).to_vec();
        let shown = |path: &str| match step.tree.readable(path, &identities) {
            Ok(znode) => VisibleZnode::Now(znode.stat()),
            Err(ErrorCode::NoAuth) => VisibleZnode::Hidden,
            Err(_) => VisibleZnode::Absent,
        };
        for path in &watches.data {
            match shown(path) {
                VisibleZnode::Absent => self.write(connection, missed(2, path), step),
                VisibleZnode::Now(stat) if stat.mzxid.0 > since => {
                    self.write(connection, missed(3, path), step);
                }
                _ => self.watch(connection, true, Table::Data, path)?,
            }
        }
        for path in &watches.exist {
            match shown(path) {
                VisibleZnode::Now(_) => self.write(connection, missed(1, path), step),
                _ => self.watch(connection, true, Table::Data, path)?,
            }
        }
        for path in &watches.child {
            match shown(path) {
                VisibleZnode::Absent => self.write(connection, missed(2, path), step),
                VisibleZnode::Now(stat) if stat.pzxid.0 > since => {
                    self.write(connection, missed(4, path), step);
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

    /// Counts the work of checking the ACLs of the watched znodes, and fails if it is too much.
    fn charge_for_watches(
        &mut self,
        connection: ConnectionId,
        watches: &SetWatches<'_>,
        tree: &Tree,
    ) -> Result<(), ErrorCode> {
        let paths = watches.data.iter().chain(&watches.exist).chain(&watches.child);
        let entries = paths.map(|path| tree.znode(path).map_or(1, |znode| znode.acl().len()));
        let ns = acl_check_ns(entries.sum(), self.identities(connection));
        if ns > self.config.limits.work_ns() {
            self.count_refusal(Limit::Work);
            return Err(Limit::Work.error());
        }
        self.replies.ns += ns;
        Ok(())
    }

    /// Sets a watch, subject to the limits of the connection and of the server (ZK-20).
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
        let own = self.watches.bytes_of(connection) + path.len();
        let all = (self.watches.bytes() + path.len()) as u64;
        let is_full = own > self.config.watch_bytes_max
            || own > OWN_WATCH_BYTES && all > self.config.limits.watch_bytes;
        if is_full && !self.watches.contains(connection, table, path) {
            self.count_refusal(Limit::Watches);
            return Err(Limit::Watches.error());
        }
        self.watches.add(connection, table, path);
        Ok(())
    }

    pub(super) fn identities(&self, connection: ConnectionId) -> &[Identity] {
        self.connections.get(&connection).map_or(&[], |known| &known.identities)
    }
}
