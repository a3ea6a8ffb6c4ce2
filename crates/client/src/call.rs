//! Request encoding. Each request is encoded once, and its xid is filled in when it is sent.

use bytes::{Bytes, BytesMut};
use quorate_zookeeper::command::{AclEntry, CreateMode, Identity, Op};
use quorate_zookeeper::wire::{JuteWriter, opcode, xid};

use crate::watches::WatchId;

/// An encoded request and the metadata needed while it is in flight.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    packet: Bytes,
    /// Whether the request is idempotent and can be resent on another connection.
    pub(crate) repeatable: bool,
    /// The watch to register when the reply arrives.
    pub(crate) watch: Option<WatchRequest>,
    /// Whether the request carries credentials, which must be resent on every new connection.
    pub(crate) is_auth: bool,
}

/// A watch that the client registers when the server answers the corresponding read.
#[derive(Clone, Debug)]
pub(crate) struct WatchRequest {
    /// The watch's id.
    pub(crate) id: WatchId,
    /// The znode.
    pub(crate) path: String,
    /// True for a child watch, false for a data or existence watch.
    pub(crate) children: bool,
    /// Whether to set the watch even if the znode does not exist.
    pub(crate) on_absence: bool,
}

const XID_AT: std::ops::Range<usize> = 4..8;

impl Call {
    fn new(opcode: i32, bytes: usize, encode: impl FnOnce(&mut JuteWriter)) -> Self {
        let mut out = JuteWriter::with_capacity(8 + bytes);
        out.int(0);
        out.int(opcode);
        encode(&mut out);
        Self { packet: out.finish(), repeatable: false, watch: None, is_auth: false }
    }

    fn read(opcode: i32, path: &str, watch: Option<WatchId>) -> Self {
        let call = Self::new(opcode, path.len() + 5, |out| {
            out.str(path);
            out.bool(watch.is_some());
        });
        let watch = watch.map(|id| WatchRequest {
            id,
            path: path.to_owned(),
            children: opcode == opcode::GET_CHILDREN2,
            on_absence: opcode == opcode::EXISTS,
        });
        Self { repeatable: true, watch, ..call }
    }

    pub(crate) fn exists(path: &str, watch: Option<WatchId>) -> Self {
        Self::read(opcode::EXISTS, path, watch)
    }

    pub(crate) fn get_data(path: &str, watch: Option<WatchId>) -> Self {
        Self::read(opcode::GET_DATA, path, watch)
    }

    pub(crate) fn children(path: &str, watch: Option<WatchId>) -> Self {
        Self::read(opcode::GET_CHILDREN2, path, watch)
    }

    pub(crate) fn get_acl(path: &str) -> Self {
        Self { repeatable: true, ..Self::new(opcode::GET_ACL, path.len() + 4, |out| out.str(path)) }
    }

    pub(crate) fn sync(path: &str) -> Self {
        Self { repeatable: true, ..Self::write(opcode::SYNC, &Op::Sync { path }) }
    }

    pub(crate) fn write(opcode: i32, op: &Op<'_>) -> Self {
        Self::new(opcode, 64, |out| op.encode_request(out))
    }

    pub(crate) fn auth(scheme: &str, data: &[u8]) -> Self {
        let call = Self::new(opcode::AUTH, scheme.len() + data.len() + 12, |out| {
            out.int(0);
            out.str(scheme);
            out.buffer(Some(data));
        });
        Self { packet: call.packet_with(xid::AUTH), is_auth: true, ..call }
    }

    pub(crate) fn close_session() -> Self {
        Self::new(opcode::CLOSE_SESSION, 0, |_| {})
    }

    /// The packet size, excluding the length prefix.
    pub(crate) fn len(&self) -> usize {
        self.packet.len() - 4
    }

    /// Returns the packet with the given xid.
    pub(crate) fn packet_with(&self, xid: i32) -> Bytes {
        let mut packet = BytesMut::from(&self.packet[..]);
        packet[XID_AT].copy_from_slice(&xid.to_be_bytes());
        packet.freeze()
    }
}

/// An atomic transaction (ZK-3).
#[derive(Debug)]
pub struct Multi {
    out: JuteWriter,
    operations: usize,
}

impl Default for Multi {
    fn default() -> Self {
        Self::new()
    }
}

impl Multi {
    /// An empty transaction.
    pub fn new() -> Self {
        let mut out = JuteWriter::with_capacity(256);
        out.int(0);
        out.int(opcode::MULTI);
        Self { out, operations: 0 }
    }

    /// Creates a znode.
    #[must_use]
    pub fn create(self, path: &str, data: &[u8], mode: CreateMode, acl: Acl) -> Self {
        let op = Op::Create { path, data: Some(data), acl: acl.0, mode };
        self.push(create_opcode(mode, opcode::CREATE), &op)
    }

    /// Deletes a znode. Version -1 matches any version.
    #[must_use]
    pub fn delete(self, path: &str, version: i32) -> Self {
        self.push(opcode::DELETE, &Op::Delete { path, version })
    }

    /// Sets a znode's data. Version -1 matches any version.
    #[must_use]
    pub fn set_data(self, path: &str, data: &[u8], version: i32) -> Self {
        self.push(opcode::SET_DATA, &Op::SetData { path, data: Some(data), version })
    }

    /// Fails the transaction unless the znode exists and has this version. Version -1 matches any version.
    #[must_use]
    pub fn check(self, path: &str, version: i32) -> Self {
        self.push(opcode::CHECK, &Op::Check { path, version })
    }

    fn push(mut self, opcode: i32, op: &Op<'_>) -> Self {
        self.header(opcode, false);
        op.encode_request(&mut self.out);
        self.operations += 1;
        self
    }

    fn header(&mut self, opcode: i32, done: bool) {
        self.out.int(opcode);
        self.out.bool(done);
        self.out.int(-1);
    }

    pub(crate) fn into_call(mut self) -> Call {
        self.header(-1, true);
        Call { packet: self.out.finish(), repeatable: false, watch: None, is_auth: false }
    }
}

/// Returns the opcode for this create mode, or `plain` if the mode has no opcode of its own.
pub(crate) fn create_opcode(mode: CreateMode, plain: i32) -> i32 {
    match mode {
        CreateMode::Container => opcode::CREATE_CONTAINER,
        CreateMode::Ttl(_) | CreateMode::SequentialTtl(_) => opcode::CREATE_TTL,
        _ => plain,
    }
}

/// A znode's access control list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acl(pub Vec<AclEntry>);

impl Acl {
    /// All permission bits: READ (1), WRITE (2), CREATE (4), DELETE (8) and ADMIN (16).
    pub const ALL: i32 = 31;

    /// Grants all permissions to everyone.
    pub fn open() -> Self {
        Self::one(Self::ALL, "world", "anyone")
    }

    /// Grants read permission to everyone.
    pub fn read_only() -> Self {
        Self::one(1, "world", "anyone")
    }

    /// Grants all permissions to the creator, which must be authenticated.
    pub fn creator() -> Self {
        Self::one(Self::ALL, "auth", "")
    }

    fn one(perms: i32, scheme: &str, id: &str) -> Self {
        let identity = Identity { scheme: scheme.to_owned(), id: id.to_owned() };
        Self(vec![AclEntry { perms, identity }])
    }
}

#[cfg(test)]
mod tests {
    use quorate_zookeeper::wire::Request;

    use super::*;

    fn served(call: &Call) -> (i32, i32, Request<'static>) {
        let packet: &'static [u8] = Box::leak(call.packet_with(9).to_vec().into_boxed_slice());
        let (header, request) = Request::decode(&packet[4..]).expect("a server reads it");
        (header.xid, header.opcode, request)
    }

    /// The server decodes this client's requests correctly.
    #[test]
    fn the_server_decodes_encoded_requests() {
        let id = Some(WatchId(1));
        assert_eq!(
            served(&Call::exists("/a", id)),
            (9, 3, Request::Exists { path: "/a", watch: true })
        );
        assert_eq!(
            served(&Call::get_data("/a", None)),
            (9, 4, Request::GetData { path: "/a", watch: false })
        );
        let children = Request::GetChildren { path: "/a", watch: false, stat: true };
        assert_eq!(served(&Call::children("/a", None)), (9, 12, children));
        assert_eq!(served(&Call::get_acl("/a")), (9, 6, Request::GetAcl { path: "/a" }));
        assert_eq!(served(&Call::sync("/a")), (9, 9, Request::Write(Op::Sync { path: "/a" })));
        let auth = Request::Auth { scheme: "digest", data: b"bob:pw" };
        assert_eq!(served(&Call::auth("digest", b"bob:pw")), (9, 100, auth));
        assert_eq!(served(&Call::close_session()), (9, -11, Request::Write(Op::CloseSession)));
    }

    #[test]
    fn the_server_decodes_an_encoded_transaction() {
        let multi = Multi::new()
            .create("/a", b"x", CreateMode::Ephemeral, Acl::open())
            .set_data("/a", b"y", 0)
            .check("/b", 3)
            .delete("/c", -1);
        let (_, _, request) = served(&multi.into_call());
        let acl = Acl::open().0;
        let create = Op::Create { path: "/a", data: Some(b"x"), acl, mode: CreateMode::Ephemeral };
        let set = Op::SetData { path: "/a", data: Some(b"y"), version: 0 };
        let check = Op::Check { path: "/b", version: 3 };
        let delete = Op::Delete { path: "/c", version: -1 };
        assert_eq!(request, Request::Multi(vec![(1, create), (5, set), (13, check), (2, delete)]));
    }
}
