//! Znode storage: a slab of nodes, a hash index by path, and intrusive lists of children. Each node uses about 120
//! bytes in addition to its path and data.
//!
//! The slab and index grow incrementally, so no request waits for a large reallocation.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};
use quorate_contracts::MOVED_BYTES_MAX;

use super::acl::AclId;
use crate::command::{CreateMode, SessionId, Stat, Zxid};
use crate::import::Owner;

/// A node's index in the slab.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Slot(pub(crate) u32);

impl Slot {
    const NONE: Self = Self(u32::MAX);

    fn some(self) -> Option<Self> {
        (self != Self::NONE).then_some(self)
    }
}

/// The kind of a znode, which determines its lifetime.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// A znode that exists until a client deletes it.
    Persistent,
    /// A znode that is deleted when its session ends.
    Ephemeral(SessionId),
    /// A znode that is deleted automatically after its last child has been removed.
    Container,
    /// A znode that is deleted when it has no children and has not been modified for this many
    /// milliseconds.
    Ttl(i64),
}

impl Kind {
    /// Packs the kind into one number. This relies on session ids and TTLs being positive.
    fn number(self) -> i64 {
        match self {
            Self::Persistent => 0,
            Self::Ephemeral(session) => session.0,
            Self::Container => i64::MIN,
            Self::Ttl(ttl) => -ttl,
        }
    }

    fn of_number(number: i64) -> Self {
        match number {
            0 => Self::Persistent,
            i64::MIN => Self::Container,
            1.. => Self::Ephemeral(SessionId(number)),
            _ => Self::Ttl(-number),
        }
    }

    /// The kind of an imported znode. Sessions are not imported.
    pub(crate) fn of_owner(owner: Owner) -> Self {
        match owner {
            Owner::Nobody | Owner::Session(_) => Self::Persistent,
            Owner::Container => Self::Container,
            Owner::Ttl(ttl) => Self::Ttl(ttl),
        }
    }

    pub(crate) fn of(mode: CreateMode, session: SessionId) -> Self {
        match mode {
            CreateMode::Ephemeral | CreateMode::EphemeralSequential => Self::Ephemeral(session),
            CreateMode::Container => Self::Container,
            CreateMode::Ttl(ttl) | CreateMode::SequentialTtl(ttl) => Self::Ttl(ttl),
            CreateMode::Persistent | CreateMode::PersistentSequential => Self::Persistent,
        }
    }
}

/// The size of the checksum in `Node::text`.
const CHECKSUM_BYTES: usize = size_of::<u32>();

fn text(path: &[u8], data: Option<&[u8]>) -> Box<[u8]> {
    match data {
        None => path.into(),
        Some(data) => [path, &crc32c::crc32c(data).to_le_bytes(), data].concat().into(),
    }
}

/// The fields that describe a znode's children. They are allocated on demand, because most znodes
/// never have children.
#[derive(Clone, Debug)]
struct Family {
    pzxid: Zxid,
    /// The number of children ever created, which is the suffix of the next sequential znode.
    created: u64,
    children: u32,
    /// The number of descendants.
    descendants: u32,
    first_child: Slot,
}

/// A znode. Its path and data share one allocation to save memory, because a tree can contain
/// millions of znodes.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    /// The path, followed by a checksum of the data and then the data itself. If the data is null,
    /// only the path is stored. Caching the checksum avoids rehashing the data when other fields
    /// change.
    text: Box<[u8]>,
    path_length: u32,
    /// Set by `Nodes::insert`, so that the index can grow without reading every path again.
    path_hash: PathHash,
    /// The packed `Kind`.
    kind: i64,
    pub(crate) acl: AclId,
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    family: Option<Box<Family>>,
    parent: Slot,
    previous_sibling: Slot,
    next_sibling: Slot,
}

const _: () = assert!(size_of::<Option<Node>>() <= 96, "every znode pays for this size");

impl Node {
    /// Creates a znode.
    pub(crate) fn new(
        path: &str,
        data: Option<&[u8]>,
        acl: AclId,
        kind: Kind,
        zxid: Zxid,
        time: i64,
    ) -> Self {
        Self {
            text: text(path.as_bytes(), data),
            path_length: path.len() as u32,
            path_hash: PathHash(0),
            kind: kind.number(),
            acl,
            czxid: zxid,
            mzxid: zxid,
            ctime: time,
            mtime: time,
            version: 0,
            aversion: 0,
            family: None,
            parent: Slot::NONE,
            previous_sibling: Slot::NONE,
            next_sibling: Slot::NONE,
        }
    }

    pub(crate) fn path(&self) -> &str {
        str::from_utf8(self.path_bytes()).expect("a path is text")
    }

    fn path_bytes(&self) -> &[u8] {
        &self.text[..self.path_length as usize]
    }

    fn data_checksum(&self) -> Option<u32> {
        let checksum = self.text[self.path_length as usize..].first_chunk()?;
        Some(u32::from_le_bytes(*checksum))
    }

    pub(crate) fn kind(&self) -> Kind {
        Kind::of_number(self.kind)
    }

    /// The znode's data, or `None` if the data is null.
    pub(crate) fn data(&self) -> Option<&[u8]> {
        self.text.get(self.path_length as usize + CHECKSUM_BYTES..)
    }

    pub(crate) fn set_data(&mut self, data: Option<&[u8]>) {
        self.text = text(self.path_bytes(), data);
    }

    /// The zxid of the last transaction that created or deleted a child, or `czxid` if the znode
    /// has never had children.
    pub(crate) fn pzxid(&self) -> Zxid {
        self.family.as_ref().map_or(self.czxid, |family| family.pzxid)
    }

    /// The number of children ever created, which is also the next sequential suffix.
    pub(crate) fn created(&self) -> u64 {
        self.family.as_ref().map_or(0, |family| family.created)
    }

    /// The number of children.
    pub(crate) fn children(&self) -> u32 {
        self.family.as_ref().map_or(0, |family| family.children)
    }

    /// The number of descendants.
    pub(crate) fn descendants(&self) -> u32 {
        self.family.as_ref().map_or(0, |family| family.descendants)
    }

    fn first_child(&self) -> Slot {
        self.family.as_ref().map_or(Slot::NONE, |family| family.first_child)
    }

    fn family_mut(&mut self) -> &mut Family {
        let pzxid = self.czxid;
        self.family.get_or_insert_with(|| {
            let first_child = Slot::NONE;
            Family { pzxid, created: 0, children: 0, descendants: 0, first_child }.into()
        })
    }

    /// Records the creation or deletion of a child.
    pub(crate) fn record_child_change(&mut self, zxid: Zxid, created: bool) {
        let family = self.family_mut();
        family.pzxid = zxid;
        family.created += u64::from(created);
    }

    /// Restores `pzxid` and the number of children ever created. `czxid` must be set first.
    pub(crate) fn set_past(&mut self, pzxid: Zxid, created: u64) {
        if (pzxid, created) != (self.pzxid(), self.created()) {
            let family = self.family_mut();
            family.pzxid = pzxid;
            family.created = created;
        }
    }

    /// Sets the kind, the Stat and the count of created children to those of an imported znode.
    pub(crate) fn set_history(&mut self, kind: Kind, stat: &Stat, created: u64) {
        self.kind = kind.number();
        self.czxid = stat.czxid;
        self.mzxid = stat.mzxid;
        self.ctime = stat.ctime;
        self.mtime = stat.mtime;
        self.version = stat.version;
        self.aversion = stat.aversion;
        self.set_past(stat.pzxid, created);
    }

    /// The Stat that clients see. `cversion` counts both creations and deletions of children.
    pub(crate) fn stat(&self) -> Stat {
        let ephemeral_owner = match self.kind() {
            Kind::Ephemeral(session) => session.0,
            Kind::Persistent | Kind::Container | Kind::Ttl(_) => 0,
        };
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: (2 * self.created()).wrapping_sub(u64::from(self.children())) as i32,
            aversion: self.aversion,
            ephemeral_owner,
            data_length: self.data().map_or(0, |data| data.len() as i32),
            num_children: self.children() as i32,
            pzxid: self.pzxid(),
        }
    }

    /// A hash of the znode's replicated state.
    pub(crate) fn digest(&self) -> u64 {
        let data = self.data_checksum().map_or(1, |checksum| 2 + u64::from(checksum));
        let owner = match self.kind() {
            Kind::Persistent => 0,
            Kind::Container => 1,
            Kind::Ephemeral(session) => session.0 as u64,
            // Session ids are positive, so the top bit distinguishes a TTL from a session id.
            Kind::Ttl(ttl) => ttl as u64 | 1 << 63,
        };
        let mut hash = u64::from(crc32c::crc32c(self.path_bytes()));
        for word in [
            data,
            owner,
            u64::from(self.acl.0),
            self.czxid.0 as u64,
            self.mzxid.0 as u64,
            self.pzxid().0 as u64,
            self.ctime as u64,
            self.mtime as u64,
            self.version as u64,
            self.aversion as u64,
            self.created(),
        ] {
            hash = (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        }
        hash
    }

    /// The combined size of the path and data. ZooKeeper computes its approximate data size metric
    /// in the same way.
    pub(crate) fn bytes(&self) -> u64 {
        self.path_length as u64 + self.data().map_or(0, |data| data.len() as u64)
    }
}

/// The number of slots per slab chunk.
const PIECE_SLOTS: usize = 1 << 10;
/// The cost of visiting one slot, in bytes of the defragmentation budget.
const SLOT_VISIT_BYTES: u64 = 32;
/// The number of index shards. Each shard resizes independently.
const INDEX_PARTS: usize = 1 << 8;

/// All znodes.
#[derive(Clone, Debug)]
pub(crate) struct Nodes {
    /// The slab. It is divided into chunks, so that it can grow without moving all the nodes.
    /// Defragmentation replaces an unused chunk with an empty vector.
    pieces: Vec<Vec<Option<Node>>>,
    /// The number of chunks that were released in this way.
    released_pieces: usize,
    free: Vec<Slot>,
    /// An index that maps the hash of a path to the node's slot. The paths are stored only in the
    /// nodes. The index is never iterated, so its order cannot affect behaviour.
    by_path: Vec<HashTable<Slot>>,
    /// A hasher that resists collision attacks by clients.
    hasher: DefaultHashBuilder,
}

impl Default for Nodes {
    fn default() -> Self {
        Self {
            pieces: Vec::new(),
            released_pieces: 0,
            free: Vec::new(),
            by_path: vec![HashTable::new(); INDEX_PARTS],
            hasher: DefaultHashBuilder::default(),
        }
    }
}

/// The hash of a path. It has 32 bits, which fit into the padding of a `Node`.
#[derive(Clone, Copy, Debug)]
struct PathHash(u32);

impl PathHash {
    /// The 64-bit hash for a shard's table. The bits are mixed, because those that select the shard are the
    /// same for all of its entries.
    fn wide(self) -> u64 {
        let mixed = u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed >> 32 ^ mixed
    }

    /// Selects the shard.
    fn part(self) -> usize {
        self.0 as usize % INDEX_PARTS
    }
}

fn place(slot: Slot) -> (usize, usize) {
    (slot.0 as usize / PIECE_SLOTS, slot.0 as usize % PIECE_SLOTS)
}

impl Nodes {
    pub(crate) fn len(&self) -> usize {
        self.slots() as usize - self.free.len()
    }

    /// The total number of slots, including free ones.
    pub(crate) fn slots(&self) -> u32 {
        let last = self.pieces.last().map_or(0, Vec::len);
        (self.pieces.len().saturating_sub(1) * PIECE_SLOTS + last) as u32
    }

    fn hash(&self, path: &[u8]) -> PathHash {
        let hash = self.hasher.hash_one(path);
        PathHash((hash >> 32 ^ hash) as u32)
    }

    pub(crate) fn find(&self, path: &str) -> Option<Slot> {
        let is_it =
            |slot: &Slot| self.at(*slot).is_some_and(|node| node.path_bytes() == path.as_bytes());
        let hash = self.hash(path.as_bytes());
        self.by_path[hash.part()].find(hash.wide(), is_it).copied()
    }

    pub(crate) fn at(&self, slot: Slot) -> Option<&Node> {
        let (piece, offset) = place(slot);
        self.pieces.get(piece)?.get(offset)?.as_ref()
    }

    pub(crate) fn node(&self, slot: Slot) -> &Node {
        self.at(slot).expect("a slot in the index is taken")
    }

    pub(crate) fn node_mut(&mut self, slot: Slot) -> &mut Node {
        self.slot_mut(slot).as_mut().expect("a slot in the index is taken")
    }

    fn slot_mut(&mut self, slot: Slot) -> &mut Option<Node> {
        let (piece, offset) = place(slot);
        &mut self.pieces[piece][offset]
    }

    pub(crate) fn get(&self, path: &str) -> Option<&Node> {
        self.find(path).map(|slot| self.node(slot))
    }

    /// The slot in which the next node will be stored.
    pub(crate) fn next_slot(&self) -> Slot {
        self.free.last().copied().unwrap_or(Slot(self.slots()))
    }

    /// Adds a node and links it to its parent, if it has one.
    pub(crate) fn insert(&mut self, parent: Option<Slot>, mut node: Node) -> Slot {
        let slot = self.next_slot();
        let hash = self.hash(node.path_bytes());
        node.path_hash = hash;
        if self.free.pop().is_some() {
            let piece = &mut self.pieces[place(slot).0];
            if piece.is_empty() {
                piece.resize_with(PIECE_SLOTS, || None);
                self.released_pieces -= 1;
            }
            *self.slot_mut(slot) = Some(node);
        } else {
            let (piece, _) = place(slot);
            if piece == self.pieces.len() {
                self.pieces.push(Vec::new());
            }
            self.pieces[piece].push(Some(node));
        }
        let Self { pieces, by_path, .. } = self;
        by_path[hash.part()].insert_unique(hash.wide(), slot, |slot| {
            let (piece, offset) = place(*slot);
            pieces[piece][offset].as_ref().map_or(0, |node| node.path_hash.wide())
        });
        if let Some(parent) = parent {
            self.link(slot, parent);
        }
        slot
    }

    fn link(&mut self, slot: Slot, parent: Slot) {
        let up = self.node_mut(parent).family_mut();
        let first = std::mem::replace(&mut up.first_child, slot);
        up.children += 1;
        if let Some(first) = first.some() {
            self.node_mut(first).previous_sibling = slot;
        }
        let node = self.node_mut(slot);
        node.parent = parent;
        node.next_sibling = first;
        self.count_above(parent, |descendants| descendants + 1);
    }

    fn count_above(&mut self, lowest: Slot, change: impl Fn(u32) -> u32) {
        let mut above = lowest.some();
        while let Some(slot) = above {
            let node = self.node_mut(slot);
            let family = node.family_mut();
            family.descendants = change(family.descendants);
            above = node.parent.some();
        }
    }

    /// Removes a node, which must have no children.
    pub(crate) fn remove(&mut self, slot: Slot) -> Node {
        let node = self.slot_mut(slot).take().expect("a node is removed once");
        assert_eq!(node.children(), 0, "{} has children", node.path());
        let hash = node.path_hash;
        if let Ok(entry) = self.by_path[hash.part()].find_entry(hash.wide(), |it| *it == slot) {
            entry.remove();
        }
        self.free.push(slot);
        if let Some(previous) = node.previous_sibling.some() {
            self.node_mut(previous).next_sibling = node.next_sibling;
        } else if let Some(parent) = node.parent.some() {
            self.node_mut(parent).family_mut().first_child = node.next_sibling;
        }
        if let Some(next) = node.next_sibling.some() {
            self.node_mut(next).previous_sibling = node.previous_sibling;
        }
        if let Some(parent) = node.parent.some() {
            self.node_mut(parent).family_mut().children -= 1;
            self.count_above(parent, |descendants| descendants - 1);
        }
        node
    }

    /// The memory of the free slots.
    pub(crate) fn idle_bytes(&self) -> u64 {
        ((self.free.len() - self.released_pieces * PIECE_SLOTS) * size_of::<Option<Node>>()) as u64
    }

    /// Moves about `bytes` of small paths and data to new allocations, beginning at the slot `next`,
    /// and releases the unused chunks that it passes. Returns the slot at which to continue.
    pub(crate) fn defragment(&mut self, mut next: u32, bytes: u64) -> u32 {
        // Free the old allocations only at the end. Otherwise, the allocator would reuse them for the next
        // copies.
        let mut old_texts = Vec::new();
        let mut cost = 0;
        while cost < bytes && next < self.slots() {
            let (index, offset) = place(Slot(next));
            let is_last = index + 1 == self.pieces.len();
            let piece = &mut self.pieces[index];
            if offset == 0 && !is_last && !piece.is_empty() && piece.iter().all(Option::is_none) {
                *piece = Vec::new();
                self.released_pieces += 1;
            }
            if let Some(Some(node)) = piece.get_mut(offset)
                && node.text.len() <= MOVED_BYTES_MAX
            {
                cost += node.text.len() as u64;
                let copy = node.text.clone();
                old_texts.push(std::mem::replace(&mut node.text, copy));
            }
            cost += SLOT_VISIT_BYTES;
            next += if piece.is_empty() { PIECE_SLOTS - offset } else { 1 } as u32;
        }
        if next < self.slots() { next } else { 0 }
    }

    /// The children of a node, newest first.
    pub(crate) fn children(&self, slot: Slot) -> impl Iterator<Item = &Node> {
        self.siblings_since(self.node(slot).first_child())
    }

    /// The node after `slot` in a pre-order traversal of the subtree at `top`.
    pub(crate) fn next_below(&self, slot: Slot, top: Slot) -> Option<Slot> {
        let upwards = std::iter::successors(Some(slot), |it| self.node(*it).parent.some());
        let mut below_top = upwards.take_while(|it| *it != top);
        let sibling = || below_top.find_map(|it| self.node(it).next_sibling.some());
        self.node(slot).first_child().some().or_else(sibling)
    }

    /// The siblings that are older than this node.
    pub(crate) fn older_siblings(&self, slot: Slot) -> impl Iterator<Item = &Node> {
        self.siblings_since(self.node(slot).next_sibling)
    }

    fn siblings_since(&self, mut next: Slot) -> impl Iterator<Item = &Node> {
        std::iter::from_fn(move || {
            let node = self.node(next.some()?);
            next = node.next_sibling;
            Some(node)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table takes its bucket from the lowest bits, and its tag from the seven highest.
    #[test]
    fn every_bit_of_the_hashes_in_one_shard_varies() {
        let mut random = quorate_contracts::Random::new(1);
        let hashes = std::iter::repeat_with(|| PathHash(random.next_u64() as u32));
        let shard: Vec<_> = hashes.filter(|hash| hash.part() == 7).take(1_000).collect();
        for bit in 0..u64::BITS {
            let ones = shard.iter().filter(|hash| hash.wide() >> bit & 1 == 1).count();
            assert!((400..600).contains(&ones), "bit {bit} is set in {ones} of 1,000");
        }
    }
}
