//! Imports or restores znodes into a running tree (`contracts::load`), and copies a subtree for such a
//! load.
//!
//! The root znode of an import is created in the first step, and gets its imported data and Stat only in
//! the last. Its parent therefore cannot be deleted in the meantime. If the root already existed for a
//! user's grant, removing an unfinished import leaves it unchanged.

use bytes::Bytes;
use quorate_contracts::load::{Destination, ITEMS_MAX, Merged, Reply, State, Step};
use quorate_contracts::{Malformed, Progress, WireReader, WireWriter};

use super::node::{Kind, Node};
use super::plan::{Planned, TTL_END_MS};
use super::quota::Usage;
use super::{CommandStamp, StartPosition, Tree, anyone, perms};
use crate::codec::{decode_acl, decode_data, encode_acl, encode_data};
use crate::command::{AclEntry, AclList, Event, Stat, Zxid};
use crate::import::{ImportedTree, ImportedZnode, Owner};
use crate::path::{self, is_below};

/// The memory that a stored znode takes in addition to the size of its encoded item.
pub const ITEM_OVERHEAD_BYTES: u64 = 48;
/// The limit on the zxid of an import's source. A session id has room for a zxid of 56 bits, and half of
/// that range is left for later transactions.
const ZXID_MAX: u64 = 1 << 55;

/// Encodes a znode as an item of a load.
pub fn encode_item(path: &str, znode: &ImportedZnode) -> Bytes {
    let Stat { czxid, mzxid, pzxid, ctime, mtime, version, aversion, .. } = znode.stat;
    let mut out = WireWriter::default();
    out.bytes(path.as_bytes());
    encode_data(znode.data.as_deref(), &mut out);
    encode_acl(znode.acl.as_deref().unwrap_or_default(), &mut out);
    for number in [znode.owner.number(), czxid.0, mzxid.0, pzxid.0, ctime, mtime] {
        out.u64(number as u64);
    }
    out.u32(version as u32);
    out.u32(aversion as u32);
    out.u64(znode.created);
    out.finish_tight()
}

pub(super) fn decode_item(item: &[u8]) -> Result<(&str, ImportedZnode), Malformed> {
    let mut input = WireReader::from_slice(item);
    let path = input.str()?;
    let data = decode_data(&mut input)?.map(<[u8]>::to_vec);
    let acl = Some(decode_acl(&mut input)?.into());
    let owner = Owner::from_number(input.u64()? as i64);
    let stat = Stat {
        czxid: Zxid(input.u64()? as i64),
        mzxid: Zxid(input.u64()? as i64),
        pzxid: Zxid(input.u64()? as i64),
        ctime: input.u64()? as i64,
        mtime: input.u64()? as i64,
        version: input.u32()? as i32,
        aversion: input.u32()? as i32,
        ..Stat::default()
    };
    Ok((path, ImportedZnode { data, acl, owner, stat, created: input.u64()? }))
}

/// Decodes an item, and checks what does not depend on the tree.
fn read_item(item: &[u8]) -> Result<(&str, ImportedZnode), String> {
    let (path, znode) = decode_item(item).map_err(|error| format!("a znode is {error}"))?;
    check_path(path)?;
    let is_sound = match znode.owner {
        Owner::Session(_) => false,
        Owner::Ttl(ttl) => (1..TTL_END_MS).contains(&ttl),
        Owner::Nobody | Owner::Container => true,
    };
    if !is_sound || znode.created > ZXID_MAX {
        return Err(format!("{path} is ephemeral, or its TTL or counter is out of range"));
    }
    Ok((path, znode))
}

fn check_path(path: &str) -> Result<(), String> {
    if path::is_valid(path) && !is_below(path, "/zookeeper") {
        return Ok(());
    }
    Err(format!("{path:?} is no valid path outside /zookeeper"))
}

fn length(data: Option<&[u8]>) -> i64 {
    data.map_or(0, <[u8]>::len) as i64
}

impl Tree {
    /// The subtree of an unfinished import, if any. It is fenced: clients cannot access its znodes.
    #[inline]
    pub fn fence(&self) -> Option<&str> {
        self.load.fence()
    }

    #[inline]
    pub(crate) fn is_fenced(&self, path: &str) -> bool {
        self.fence().is_some_and(|root| is_below(path, root))
    }

    /// Copies the znode at `root` and all below it, apart from `/zookeeper`.
    pub fn subtree(&self, root: &str) -> Result<ImportedTree, String> {
        if let Some(fence) = self.fence().filter(|it| is_below(root, it) || is_below(it, root)) {
            return Err(format!("the import into {fence} is unfinished"));
        }
        let mut copy = ImportedTree::default();
        copy.last_zxid = self.last_zxid;
        let mut open = Vec::from_iter(self.nodes.get(root));
        while let Some(node) =
            open.pop().filter(|it| it.path() != "/zookeeper").or_else(|| open.pop())
        {
            open.extend(self.nodes.children(self.slot(node.path())));
            copy.insert(node.path().into(), self.copy_of(node));
        }
        Ok(copy)
    }

    pub(super) fn copy_of(&self, node: &Node) -> ImportedZnode {
        let owner = match node.kind() {
            Kind::Persistent => Owner::Nobody,
            Kind::Ephemeral(session) => Owner::Session(session),
            Kind::Container => Owner::Container,
            Kind::Ttl(ttl) => Owner::Ttl(ttl),
        };
        ImportedZnode {
            data: node.data().map(<[u8]>::to_vec),
            acl: Some(self.acl(node.acl).clone()),
            owner,
            stat: node.stat(),
            created: node.created(),
        }
    }

    pub(super) fn apply_load(
        &mut self,
        at: CommandStamp,
        step: &Step,
        events: &mut Vec<Event>,
    ) -> Reply {
        let mut state = std::mem::take(&mut self.load);
        let reply = state.apply(step, &mut Loader { tree: self, at, events });
        self.load = state;
        reply
    }
}

struct Loader<'a> {
    tree: &'a mut Tree,
    at: CommandStamp,
    events: &'a mut Vec<Event>,
}

impl Loader<'_> {
    /// Moves this transaction and all later ones beyond the epoch of `above`.
    fn raise_zxid(&mut self, above: u64) -> Result<(), String> {
        if above >= ZXID_MAX {
            return Err(format!("the zxid 0x{above:x} is too high"));
        }
        let zxid = StartPosition::after(Zxid(above as i64)).zxid.max(self.at.zxid);
        self.tree.move_zxid_to(zxid);
        self.at.zxid = zxid;
        Ok(())
    }

    fn check_quota(&self, path: &str, growth: Usage) -> Result<(), String> {
        match self.tree.quotas.nearest(path) {
            Some(limited) if !self.tree.has_room(limited, Usage::default(), growth) => {
                Err(format!("{path} would exceed the quota of {limited}"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a znode can be created, and returns its parent.
    fn check_new<'p>(&self, path: &'p str, data: Option<&[u8]>) -> Result<&'p str, String> {
        let parent = match path::parent(path) {
            Some(parent) if self.tree.nodes.find(path).is_none() => parent,
            _ => return Err(format!("{path} exists")),
        };
        match self.tree.nodes.get(parent).map(|node| node.kind()) {
            None => return Err(format!("{parent} does not exist")),
            Some(Kind::Ephemeral(_)) => return Err(format!("{parent} is ephemeral")),
            Some(_) => {}
        }
        self.check_quota(path, Usage { count: 1, bytes: length(data) }).map(|()| parent)
    }

    fn check_zxids(&self, path: &str, stat: &Stat) -> Result<(), String> {
        if stat.czxid.max(stat.mzxid).max(stat.pzxid) > self.at.zxid {
            return Err(format!("{path} has a zxid above that of its source"));
        }
        Ok(())
    }

    /// Adds a znode with its own Stat, and returns its parent.
    fn insert<'p>(&mut self, path: &'p str, znode: &ImportedZnode) -> Result<&'p str, String> {
        let parent = self.check_new(path, znode.data.as_deref())?;
        self.tree.add_imported(path, znode);
        self.tree.count_quota(path, Usage { count: 1, bytes: length(znode.data.as_deref()) });
        self.events.push(Event::Created { path: path.into(), acl: self.tree.acl_of(path) });
        let acl = self.tree.acl_of(parent);
        self.events.push(Event::ChildrenChanged { path: parent.into(), acl });
        Ok(parent)
    }

    fn set_data(&mut self, path: &str, data: Option<&[u8]>) -> Result<(), String> {
        let old = length(self.tree.nodes.get(path).and_then(|node| node.data()));
        self.check_quota(path, Usage { count: 0, bytes: length(data) - old })?;
        self.tree.perform(self.at, Planned::SetData { path, data }, self.events);
        Ok(())
    }

    /// Restores a znode that is missing from the tree. It gets a new `mzxid` and `pzxid`, so that
    /// reconnecting watchers notice it.
    fn restore(&mut self, path: &str, mut znode: ImportedZnode) -> Result<(), String> {
        let CommandStamp { zxid, unix_ms } = self.at;
        let Stat { czxid, mtime, .. } = znode.stat;
        let mtime = if matches!(znode.owner, Owner::Ttl(_)) { unix_ms } else { mtime };
        znode.stat = Stat { czxid: czxid.min(zxid), mzxid: zxid, pzxid: zxid, mtime, ..znode.stat };
        let parent = self.insert(path, &znode)?;
        self.tree.change(parent, |node| node.record_child_change(zxid, true));
        Ok(())
    }
}

impl Destination for Loader<'_> {
    fn is_occupied(&self, root: &str) -> bool {
        self.tree.nodes.get(root).is_some_and(|node| {
            node.children() > 0 || length(node.data()) > 0 || node.kind() != Kind::Persistent
        })
    }

    fn begin(&mut self, root: &str, above: u64) -> Result<bool, String> {
        check_path(root)?;
        let is_missing = self.tree.nodes.find(root).is_none();
        if is_missing {
            self.check_new(root, None)?;
        }
        self.raise_zxid(above)?;
        if is_missing {
            let acl = AclList::from([AclEntry { perms: perms::ALL, identity: anyone() }]);
            let create =
                Planned::Create { path: root.into(), data: None, acl, kind: Kind::Persistent };
            self.tree.perform(self.at, create, self.events);
        }
        Ok(is_missing)
    }

    fn add(&mut self, root: &str, items: &[Bytes]) -> Result<(), String> {
        items.iter().try_for_each(|item| {
            let (path, znode) = read_item(item)?;
            if !is_below(path, root) {
                return Err(format!("{path} is outside {root}"));
            }
            self.check_zxids(path, &znode.stat)?;
            self.insert(path, &znode).map(drop)
        })
    }

    fn end(&mut self, root: &str, last: Option<&Bytes>, above: u64) -> Result<(), String> {
        let found = last.map(|item| read_item(item)).transpose()?.filter(|it| it.0 == root);
        let (_, znode) = found.ok_or_else(|| format!("the import lacks {root}"))?;
        self.raise_zxid(above)?;
        self.check_zxids(root, &znode.stat)?;
        self.set_data(root, znode.data.as_deref())?;
        let acl = self.tree.acls.intern(znode.acl.as_ref().expect("an item has an ACL"));
        let old = self.tree.nodes.node(self.tree.slot(root)).acl;
        self.tree.change(root, |node| {
            let created = node.created().max(znode.created);
            node.acl = acl;
            node.set_history(Kind::of_owner(znode.owner), &znode.stat, created);
        });
        self.tree.acls.release(old);
        Ok(())
    }

    fn clear(&mut self, import: &State) -> Progress {
        for _ in 0..ITEMS_MAX {
            let nodes = &self.tree.nodes;
            let newest_child = |path: &&str| Some(nodes.children(nodes.find(path)?).next()?.path());
            let leaf = std::iter::successors(Some(&*import.root), newest_child).last();
            let leaf = leaf.unwrap_or_default().to_owned();
            if leaf != import.root || import.created_root {
                self.tree.perform_delete(self.at, &leaf, self.events);
            }
            if leaf == import.root {
                return Progress::Done;
            }
        }
        Progress::More
    }

    fn merge(
        &mut self,
        items: &[Bytes],
        overwrite: bool,
        fence: Option<&str>,
    ) -> Result<Merged, String> {
        let mut merged = Merged::default();
        for item in items {
            let (path, znode) = read_item(item)?;
            if let Some(root) = fence.filter(|root| is_below(path, root)) {
                return Err(format!("an import into {root} is unfinished"));
            }
            let Some(node) = self.tree.nodes.get(path) else {
                self.restore(path, znode)?;
                merged.written += 1;
                continue;
            };
            let is_equal =
                node.data().unwrap_or_default() == znode.data.as_deref().unwrap_or_default();
            if node.created() < znode.created {
                self.tree.change(path, |node| node.set_past(node.pzxid(), znode.created));
            }
            if !is_equal && overwrite {
                self.set_data(path, znode.data.as_deref())?;
                merged.written += 1;
            } else if !is_equal {
                merged.differing.push(path.into());
            }
        }
        Ok(merged)
    }
}
