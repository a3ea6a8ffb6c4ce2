//! Applies znode edits from the dashboard, and creates the paths that are granted to users. Each edit uses
//! its own short-lived session.

use std::cell::Cell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use bytes::Bytes;
use quorate_runtime::catalog::edits::{
    Author, EditError, EditResult, PendingEdit, base64, in_time, read_edit,
};
use quorate_runtime::groups::GroupQueue;
use quorate_zookeeper::command::{AclEntry, CreateMode, ErrorCode, Op};
use quorate_zookeeper::server::{ClientRequest, ConnectionId};
use quorate_zookeeper::tree::{acl_of_grants, anyone, perms};
use quorate_zookeeper::wire::{
    ConnectRequest, ConnectResponse, JuteReader, JuteWriter, ReplyHeader, opcode,
};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::mpsc;

use super::super::adapter::NodeMessage;

/// The name of each [`Edit`].
pub(crate) const ACTS: [&str; 3] = ["create_znode", "set_znode", "delete_znode"];

/// An edit to a znode. An edit to an existing znode specifies the version that the znode is
/// expected to have.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(tag = "act", deny_unknown_fields)]
enum Edit {
    /// Creates a znode with an open ACL. The znode must not exist yet.
    #[serde(rename = "create_znode")]
    Create {
        path: String,
        #[serde(deserialize_with = "base64")]
        data: Vec<u8>,
    },
    #[serde(rename = "set_znode")]
    Set {
        path: String,
        #[serde(deserialize_with = "base64")]
        data: Vec<u8>,
        version: u32,
    },
    /// Deletes a znode that has no children.
    #[serde(rename = "delete_znode")]
    Delete { path: String, version: u32 },
}

const SESSION_TIMEOUT_MS: i32 = 10_000;
/// The first connection id for edits. These ids lie between the ranges used for clients and for
/// admin commands.
const FIRST_EDIT_CONNECTION: u64 = 1 << 62;

/// An in-process ZooKeeper client for the dashboard.
#[derive(Clone)]
pub(crate) struct DashboardClient {
    queue: GroupQueue<NodeMessage>,
    next_visit: Rc<Cell<u64>>,
}

impl DashboardClient {
    pub(crate) fn new(queue: GroupQueue<NodeMessage>) -> Self {
        Self { queue, next_visit: Rc::new(Cell::new(FIRST_EDIT_CONNECTION)) }
    }

    /// Applies an edit.
    pub(crate) fn edit(&self, edit: &Value, author: &Author) -> PendingEdit {
        let dashboard_client = self.clone();
        let edit = read_edit(edit);
        let author = author.clone();
        in_time(async move { dashboard_client.make(edit?, &author).await })
    }

    /// Creates a znode and its ancestors with the open ACL of grants, except for those that exist.
    pub(crate) async fn create_path(&self, path: &str) -> Result<(), String> {
        let own = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        for end in path.match_indices('/').skip(1).map(|(at, _)| at).chain([path.len()]) {
            let path = &path[..end];
            let exists = request(1, opcode::EXISTS, |out| {
                out.str(path);
                out.bool(false);
            });
            let acl = acl_of_grants();
            let create = Op::Create { path, data: Some(&[]), acl, mode: CreateMode::Persistent };
            let create = request(1, opcode::CREATE2, |out| create.encode_request(out));
            let cause = match self.exchange(create, own).await {
                Ok(_) | Err(EditError::Moved) => continue,
                Err(EditError::Refused(cause)) => cause,
                Err(_) => "the outcome is unknown".into(),
            };
            // The parent's ACL can forbid creating a znode that exists already.
            if self.exchange(exists, own).await.is_err() {
                return Err(format!("cannot create the znode {path}: {cause}"));
            }
        }
        Ok(())
    }

    async fn make(&self, edit: Edit, author: &Author) -> EditResult {
        match edit {
            Edit::Create { path, data } => {
                author.note("create znode", &path);
                let path = path.as_str();
                let data = Some(data.as_slice());
                let acl = vec![AclEntry { perms: perms::ALL, identity: anyone() }];
                let create = Op::Create { path, data, acl, mode: CreateMode::Persistent };
                self.local(opcode::CREATE2, &create, author).await
            }
            Edit::Set { path, data, version } => {
                author.note("set znode", &path);
                let path = path.as_str();
                let data = Some(data.as_slice());
                let set = Op::SetData { path, data, version: numbered(version)? };
                self.local(opcode::SET_DATA, &set, author).await
            }
            Edit::Delete { path, version } => {
                author.note("delete znode", &path);
                let delete = Op::Delete { path: &path, version: numbered(version)? };
                self.local(opcode::DELETE, &delete, author).await
            }
        }
    }

    async fn local(&self, opcode: i32, op: &Op<'_>, author: &Author) -> EditResult {
        self.exchange(request(1, opcode, |out| op.encode_request(out)), author.address).await
    }

    /// Opens a session, sends one request and closes the session.
    async fn exchange(&self, packet: Bytes, from: SocketAddr) -> EditResult {
        let connection = ConnectionId(self.next_visit.get());
        self.next_visit.set(connection.0 + 1);
        let (sender, receiver) = mpsc::unbounded_channel();
        self.queue.push(NodeMessage::LocalConnection { connection, output: sender });
        let mut local =
            LocalConnection { connection, queue: &self.queue, receiver, rest: Bytes::new() };
        let peer = from.ip();
        let port = from.port();
        let mut secret = [0; 16];
        getrandom::fill(&mut secret).map_err(|error| EditError::Refused(error.to_string()))?;
        let opened = ClientRequest::Opened { connection, peer, port, secret, certificate: None };
        local.ask(opened);
        let hello = ConnectRequest {
            timeout_ms: SESSION_TIMEOUT_MS,
            password: vec![0; 16],
            ..ConnectRequest::default()
        };
        local.send(hello.encode());
        let no_session = || EditError::Refused("the node is not accepting new sessions".to_owned());
        let greeting = local.answer().await.ok_or_else(no_session)?;
        if ConnectResponse::decode(&greeting).map_or(0, |response| response.session) == 0 {
            return Err(no_session());
        }
        local.send(packet);
        let answer = local.answer().await;
        local.send(request(2, opcode::CLOSE_SESSION, |_| {}));
        local.answer().await;
        let header =
            answer.and_then(|answer| ReplyHeader::decode(&mut JuteReader::new(&answer)).ok());
        outcome(header.map(|header| header.error))
    }
}

/// An in-process connection without a socket. The connection is closed on drop.
struct LocalConnection<'a> {
    connection: ConnectionId,
    queue: &'a GroupQueue<NodeMessage>,
    receiver: mpsc::UnboundedReceiver<Bytes>,
    /// Received bytes that are not parsed yet.
    rest: Bytes,
}

const LENGTH_BYTES: usize = 4;

impl LocalConnection<'_> {
    fn ask(&self, request: ClientRequest) {
        self.queue.push(NodeMessage::Request(request));
    }

    /// Sends a packet, which must include its length prefix.
    fn send(&self, packet: Bytes) {
        let connection = self.connection;
        let packet = packet.slice(LENGTH_BYTES..);
        self.ask(ClientRequest::Packet { connection, packet });
    }

    /// Receives the next packet and strips its length prefix. Returns `None` if the service closes
    /// the connection.
    async fn answer(&mut self) -> Option<Bytes> {
        if self.rest.is_empty() {
            self.rest = self.receiver.recv().await?;
        }
        let length = u32::from_be_bytes(self.rest.get(..LENGTH_BYTES)?.try_into().ok()?) as usize;
        let end = (LENGTH_BYTES + length).min(self.rest.len());
        Some(self.rest.split_to(end).slice(LENGTH_BYTES..))
    }
}

impl Drop for LocalConnection<'_> {
    fn drop(&mut self) {
        self.ask(ClientRequest::Closed { connection: self.connection });
    }
}

fn request(xid: i32, opcode: i32, body: impl FnOnce(&mut JuteWriter)) -> Bytes {
    let mut out = JuteWriter::with_capacity(64);
    out.int(xid);
    out.int(opcode);
    body(&mut out);
    out.finish()
}

/// Converts a version to the wire type. The conversion is checked, because a value that wrapped
/// around to -1 would match any version.
fn numbered(version: u32) -> Result<i32, EditError> {
    i32::try_from(version).map_err(|_| EditError::Moved)
}

/// Interprets the reply's error code. `None` means that no reply was received.
fn outcome(error: Option<i32>) -> EditResult {
    let refused = |why: &str| Err(EditError::Refused(why.to_owned()));
    const MOVED: [ErrorCode; 3] = [ErrorCode::BadVersion, ErrorCode::NodeExists, ErrorCode::NoNode];
    match error {
        None => Err(EditError::Unknown),
        Some(0) => Ok(None),
        Some(code) if code == ErrorCode::OperationTimeout as i32 => Err(EditError::Unknown),
        Some(code) if MOVED.iter().any(|moved| *moved as i32 == code) => Err(EditError::Moved),
        Some(code) if code == ErrorCode::NoAuth as i32 => {
            refused("its access control list does not allow this for anonymous clients")
        }
        Some(code) if code == ErrorCode::NotEmpty as i32 => {
            refused("it has children: delete them first")
        }
        Some(code) if code == ErrorCode::BadArguments as i32 => {
            refused("the path or the change is invalid")
        }
        Some(code) if code == ErrorCode::QuotaExceeded as i32 => refused("a quota is exceeded"),
        Some(code) if code == ErrorCode::NoChildrenForEphemerals as i32 => {
            refused("an ephemeral znode cannot have children")
        }
        Some(code) => refused(&format!("the request failed with ZooKeeper error {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_requires_the_expected_version() {
        let edit = |text: &str| serde_json::from_str::<Edit>(text).ok();
        let set = edit(r#"{"act": "set_znode", "path": "/a", "data": "eA==", "version": 3}"#);
        let expected = Edit::Set { path: "/a".into(), data: b"x".to_vec(), version: 3 };
        assert_eq!(set, Some(expected));
        // Unconditional edits are not allowed, so the version must be present and must not be -1.
        assert_eq!(edit(r#"{"act": "delete_znode", "path": "/a", "version": -1}"#), None);
        assert_eq!(edit(r#"{"act": "delete_znode", "path": "/a"}"#), None);
    }

    #[test]
    fn refusals_and_unknown_outcomes_are_distinct() {
        assert_eq!(outcome(Some(0)), Ok(None));
        assert_eq!(outcome(Some(ErrorCode::BadVersion as i32)), Err(EditError::Moved));
        assert_eq!(outcome(None), Err(EditError::Unknown));
        assert!(matches!(outcome(Some(-102)), Err(EditError::Refused(_))));
    }
}
