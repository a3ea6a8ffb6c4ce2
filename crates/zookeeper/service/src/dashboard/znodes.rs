//! Dashboard views of znodes, sessions and clients. Znodes are read as `world:anyone`, because users of the admin port
//! have no ZooKeeper identity.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate_runtime::catalog::query::{Clients, LISTED_MAX, Sessions};
use quorate_zookeeper::command::{AclEntry, SessionId, Stat};
use quorate_zookeeper::server::{ClientView, Server, WatchView};
use quorate_zookeeper::tree::{Tree, Znode, anyone};
use serde_json::{Value, json};

/// The maximum number of watches that each member lists for a znode.
const WATCHES_MAX: usize = 100;
/// Displayed znode data is truncated to this many bytes.
const DATA_BYTES_MAX: usize = 64 << 10;

/// A znode and its children, or `None` if it does not exist.
pub(super) fn znode(path: &str, tree: &Tree) -> Option<Value> {
    let znode = tree.znode(path)?;
    let Ok(readable) = tree.readable(path, &[anyone()]) else {
        return Some(json!({ "path": path, "hidden": true }));
    };
    let data = readable.data();
    let shown = data.map(|data| BASE64.encode(&data[..data.len().min(DATA_BYTES_MAX)]));
    let acl = readable.acl_for(&[anyone()]).unwrap_or_default();
    Some(json!({
        "path": path,
        "data": shown,
        "data_bytes": data.map_or(0, <[u8]>::len),
        "stat": stat(&znode.stat()),
        "holder": holder(&znode, tree),
        "acl": acl.iter().map(acl_entry).collect::<Vec<_>>(),
        "children": children(path, &readable, tree),
        "descendants": readable.descendants(),
    }))
}

/// Builds the view of an ancestor of the granted subtrees `tops`. It lists only the children that lead to
/// those subtrees, and is computed from their paths without reading any znode.
pub(super) fn ancestor_view(path: &str, tops: &[String]) -> Option<Value> {
    let base = format!("{}/", path.trim_end_matches('/'));
    let names = BTreeSet::from_iter(
        tops.iter().filter_map(|top| top.strip_prefix(&base)?.split('/').next()),
    );
    let children =
        Vec::from_iter(names.iter().map(|name| json!({ "name": name, "children": true })));
    (!names.is_empty()).then(|| json!({ "path": path, "is_above": true, "children": children }))
}

/// Returns the `LISTED_MAX` most recently created children, sorted by name.
fn children(path: &str, znode: &Znode<'_>, tree: &Tree) -> Vec<Value> {
    let mut names: Vec<&str> = znode.children().take(LISTED_MAX).collect();
    names.sort_unstable();
    let base = if path == "/" { "" } else { path };
    let child = |name: &&str| {
        let stat = tree.znode(&format!("{base}/{name}")).map(|child| child.stat());
        let (children, ephemeral) =
            stat.map_or((0, false), |stat| (stat.num_children, stat.ephemeral_owner > 0));
        json!({ "name": name, "children": children, "ephemeral": ephemeral })
    };
    names.iter().map(child).collect()
}

/// For an ephemeral znode, returns the server to which the owning session is attached.
fn holder(znode: &Znode<'_>, tree: &Tree) -> Option<Value> {
    let id = SessionId(znode.stat().ephemeral_owner);
    let session = tree.session(id)?;
    Some(json!({ "session": hex(id.0), "server": session.server.0 }))
}

fn stat(stat: &Stat) -> Value {
    json!({
        "czxid": hex(stat.czxid.0), "mzxid": hex(stat.mzxid.0), "pzxid": hex(stat.pzxid.0),
        "ctime": stat.ctime, "mtime": stat.mtime, "version": stat.version,
        "cversion": stat.cversion, "aversion": stat.aversion,
        "ephemeral_owner": hex(stat.ephemeral_owner), "data_length": stat.data_length,
        "num_children": stat.num_children,
    })
}

fn acl_entry(entry: &AclEntry) -> Value {
    let letters = ["r", "w", "c", "d", "a"];
    let perms: String =
        (0..5).filter(|bit| entry.perms & 1 << bit != 0).map(|bit| letters[bit]).collect();
    json!({ "perms": perms, "scheme": entry.identity.scheme, "id": entry.identity.id })
}

pub(super) fn sessions(tree: &Tree) -> Sessions {
    let sessions = tree.sessions().take(LISTED_MAX).map(|(id, session)| {
        json!({
            "session": hex(id.0), "server": session.server.0, "timeout_ms": session.timeout_ms,
            "ephemerals": session.ephemerals(),
        })
    });
    Sessions { sessions: sessions.collect(), sessions_total: tree.sessions().len() }
}

pub(super) fn clients(server: &Server) -> Clients {
    let clients = server.clients_view().take(LISTED_MAX).map(client).collect();
    Clients { clients, clients_total: server.connections() }
}

fn client(client: ClientView) -> Value {
    json!({
        "service": "zookeeper", "peer": client.peer.to_string(), "port": client.port,
        "session": client.session.map(|session| hex(session.0)),
        "timeout_ms": client.timeout_ms, "idle_ms": client.idle.as_millis() as u64,
        "outstanding": client.outstanding, "received": client.received, "sent": client.sent,
        "watches": client.watches, "last": client.last_operation,
        "mean_ms": client.mean_latency_ms,
    })
}

/// Lists this node's watches on a znode, unless the viewer cannot read the znode. The watches are
/// also hidden if the znode is not found, because it may exist with a restrictive ACL that this
/// node has not yet seen.
pub(super) fn watches(path: &str, tree: &Tree, server: &Server) -> Value {
    if tree.readable(path, &[anyone()]).is_err() {
        return json!({ "hidden": true });
    }
    let watches: Vec<Value> = server.watches_at(path).take(WATCHES_MAX).map(watch).collect();
    json!({ "watches": watches, "total": server.watches_at(path).count() })
}

fn watch(watch: WatchView) -> Value {
    json!({ "kind": watch.kind, "session": watch.session.map(|session| hex(session.0)) })
}

/// Formats an id as a hexadecimal string, as ZooKeeper's tools do. A string is needed because a
/// 64-bit number would lose precision in JavaScript.
fn hex(id: i64) -> String {
    format!("0x{id:x}")
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, NodeId, RequestId, StateMachine, WireWriter};
    use quorate_zookeeper::command::{Attachment, Body, Command, CreateMode, Identity, Op};
    use quorate_zookeeper::server::ServerConfig;
    use quorate_zookeeper::tree::perms;

    use super::*;

    /// A tree in which anyone can read `/open` and only bob can read `/closed`.
    fn tree() -> Tree {
        let mut tree = Tree::new();
        let mut apply = |at: u64, body: Body<'_>| {
            let mut command = WireWriter::default();
            Command { unix_ms: 1_000, body }.encode(&mut command);
            tree.apply(LogIndex(at), &command.finish(), &mut Vec::new());
        };
        let server = NodeId(1);
        let nonce = RequestId(1);
        let password = [1; 16];
        apply(1, Body::CreateSession { server, nonce, password, timeout_ms: 4_000 });
        let bob = Identity { scheme: "digest".to_string(), id: "bob:x".to_string() };
        for (sequence, path, identity) in [(1, "/open", anyone()), (2, "/closed", bob)] {
            let acl = vec![AclEntry { perms: perms::ALL, identity }];
            let op = Op::Create { path, data: None, acl, mode: CreateMode::Persistent };
            let session = SessionId(1 << 56 | 1);
            let attachment = Attachment(1);
            let identities = Vec::new();
            apply(sequence + 1, Body::Write { session, attachment, sequence, identities, op });
        }
        tree
    }

    /// No member reveals the watches on a znode that the viewer cannot read.
    #[test]
    fn watches_are_hidden_with_their_znode() {
        let tree = tree();
        let server = Server::new(ServerConfig::new(NodeId(1), RequestId(1)));
        let output = |path| watches(path, &tree, &server);
        assert!(tree.znode("/closed").is_some());
        assert_eq!(output("/open"), json!({ "watches": [], "total": 0 }));
        assert_eq!(output("/closed"), json!({ "hidden": true }));
        assert_eq!(output("/not/there"), json!({ "hidden": true }));
    }
}
