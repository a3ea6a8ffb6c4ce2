//! Restores a tree from a snapshot, one slice at a time. Only the data needed for the current item
//! is buffered. The `snapshot` module describes the format.

use std::collections::BTreeMap;
use std::io::Read;

use quorate_contracts::{BadSnapshot, Items, Malformed, NodeId, Progress, RequestId, WireReader};

use super::acl::AclId;
use super::node::{Kind, Node, Slot};
use super::snapshot::{VERSION, VERSION_WITHOUT_LOADS};
use super::{Session, Tree};
use crate::codec::decode_acl;
use crate::command::{Attachment, SessionId, Zxid};
use crate::path;

/// The highest ACL id that a snapshot may contain. This is far more than the number of ACLs that
/// fit in memory.
const LISTS_MAX: u32 = 1 << 28;

/// The state of a restore in progress.
#[derive(Debug)]
pub(super) struct Restoring {
    items: Items,
    part: Part,
    /// Znodes that were read before their parent. A child can precede its parent in the snapshot
    /// because slots are reused.
    waiting: BTreeMap<String, Vec<Node>>,
    /// The parent of the previous znode. It is cached because consecutive znodes usually have the
    /// same parent.
    parent: Option<Slot>,
}

/// The section being read.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// The ACL section, with the number of ACLs left to read. The session section comes next.
    Lists(u32),
    /// The session section, with the number of sessions left to read.
    Sessions(u32),
    Nodes,
}

impl Tree {
    pub(super) fn restore_next(
        &mut self,
        reader: &mut dyn Read,
        bytes: usize,
    ) -> Result<Progress, BadSnapshot> {
        let mut restoring = match self.restoring.take() {
            Some(restoring) => restoring,
            None => {
                let (tree, restoring) = begin(reader)?;
                *self = tree;
                restoring
            }
        };
        let end = restoring.items.taken().saturating_add(bytes);
        while restoring.items.taken() < end {
            if restoring.read_item(self, reader)? == Progress::Done {
                return Ok(Progress::Done);
            }
        }
        self.restoring = Some(restoring);
        Ok(Progress::More)
    }
}

/// Reads the header.
fn begin(reader: &mut dyn Read) -> Result<(Tree, Restoring), BadSnapshot> {
    let mut items = Items::default();
    let found = items.next(reader, |input| input.u32())?;
    if !(VERSION_WITHOUT_LOADS..=VERSION).contains(&found) {
        return Err(BadSnapshot::Version { found, known: VERSION });
    }
    let mut tree = Tree::empty();
    tree.last_zxid = Zxid(items.next(reader, |input| input.u64())? as i64);
    tree.zxid_offset = items.next(reader, |input| input.u64())? as i64;
    if found == VERSION {
        tree.load = items.next(reader, |input| input.get())?;
    }
    let part = Part::Lists(items.next(reader, |input| input.u32())?);
    Ok((tree, Restoring { items, part, waiting: BTreeMap::new(), parent: None }))
}

impl Restoring {
    fn read_item(
        &mut self,
        tree: &mut Tree,
        reader: &mut dyn Read,
    ) -> Result<Progress, BadSnapshot> {
        match &mut self.part {
            Part::Lists(0) => {
                self.part = Part::Sessions(self.items.next(reader, |input| input.u32())?)
            }
            Part::Lists(left) => {
                *left -= 1;
                let (id, list) =
                    self.items.next(reader, |input| Ok((input.u32()?, decode_acl(input)?)))?;
                if id > LISTS_MAX {
                    return Err(BadSnapshot::Malformed(
                        "the number of an access control list is too high",
                    ));
                }
                tree.acls.put(AclId(id), list.into());
            }
            Part::Sessions(0) => self.part = Part::Nodes,
            Part::Sessions(left) => {
                *left -= 1;
                let (id, session) = self.items.next(reader, decode_session)?;
                tree.add_session(id, session);
            }
            Part::Nodes => match self.items.next(reader, decode_node)? {
                Some(node) => self.add(tree, node)?,
                None => return self.end(reader),
            },
        }
        Ok(Progress::More)
    }

    fn add(&mut self, tree: &mut Tree, node: Node) -> Result<(), BadSnapshot> {
        if !tree.acls.use_again(node.acl) {
            return Err(BadSnapshot::Malformed("a znode without an access control list"));
        }
        tree.newest_ms = tree.newest_ms.max(node.mtime).max(node.ctime);
        let Some(path) = path::parent(node.path()) else {
            self.add_with_waiting(tree, node, None);
            return Ok(());
        };
        if self.parent.is_none_or(|slot| tree.nodes.node(slot).path() != path) {
            self.parent = tree.nodes.find(path);
        }
        match self.parent {
            Some(_) => self.add_with_waiting(tree, node, self.parent),
            None => self.waiting.entry(path.to_string()).or_default().push(node),
        }
        Ok(())
    }

    /// Adds a znode together with any of its descendants that were read before it.
    fn add_with_waiting(&mut self, tree: &mut Tree, node: Node, parent: Option<Slot>) {
        // `first` is kept out of `ready`, so that nothing is allocated for a znode without waiting
        // descendants, which is the common case.
        let mut first = Some((node, parent));
        let mut ready = Vec::new();
        while let Some((node, parent)) = first.take().or_else(|| ready.pop()) {
            let children = self.waiting.remove(node.path());
            let slot = tree.add_below(parent, node);
            ready.extend(children.into_iter().flatten().map(|child| (child, Some(slot))));
        }
    }

    fn end(&mut self, reader: &mut dyn Read) -> Result<Progress, BadSnapshot> {
        if !self.waiting.is_empty() {
            return Err(BadSnapshot::Malformed("a znode without a parent"));
        }
        self.items.end(reader)?;
        Ok(Progress::Done)
    }
}

/// Decodes a znode, or returns `None` at the end marker.
fn decode_node(input: &mut WireReader<'_>) -> Result<Option<Node>, Malformed> {
    if !input.bool()? {
        return Ok(None);
    }
    let path = input.str()?;
    let has_data = input.bool()?;
    let bytes = input.bytes()?;
    let data = if has_data { Some(bytes) } else { None };
    let acl = AclId(input.u32()?);
    let kind = match (input.u8()?, input.u64()?) {
        (0, _) => Kind::Persistent,
        (1, session) => Kind::Ephemeral(SessionId(session as i64)),
        (2, _) => Kind::Container,
        (3, ttl) => Kind::Ttl(ttl as i64),
        _ => return Err(Malformed("a znode of an unknown kind")),
    };
    let mut node = Node::new(path, data, acl, kind, Zxid(0), 0);
    node.czxid = Zxid(input.u64()? as i64);
    node.mzxid = Zxid(input.u64()? as i64);
    let pzxid = Zxid(input.u64()? as i64);
    node.ctime = input.u64()? as i64;
    node.mtime = input.u64()? as i64;
    node.version = input.u32()? as i32;
    node.aversion = input.u32()? as i32;
    node.set_past(pzxid, input.u64()?);
    Ok(Some(node))
}

fn decode_session(input: &mut WireReader<'_>) -> Result<(SessionId, Session), Malformed> {
    let id = SessionId(input.u64()? as i64);
    let session = Session {
        password: input.array()?,
        timeout_ms: input.u32()?,
        attachment: Attachment(input.u64()?),
        next_sequence: input.u64()?,
        server: NodeId(input.u64()?),
        creation: (NodeId(input.u64()?), RequestId(input.u64()?)),
        nonces: {
            let count = input.count(16)?;
            let nonce = |_| Ok((NodeId(input.u64()?), RequestId(input.u64()?)));
            (0..count).map(nonce).collect::<Result<_, Malformed>>()?
        },
        ephemerals: Default::default(),
        ephemeral_weight: 0,
    };
    Ok((id, session))
}
