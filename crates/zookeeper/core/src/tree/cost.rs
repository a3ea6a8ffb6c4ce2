//! Estimates the memory and time that a write needs, for the leader's admission control. The estimates
//! never affect how a command is applied, so they may differ between builds. Times are in nanoseconds.

use super::{Tree, quota};
use crate::command::{AclEntry, CreateMode, Identity, Op, SessionId};
use crate::path;

/// A znode's slot, its index entry and the allocator's overhead, with a share of its parent's fields.
const ZNODE_BYTES: u64 = 132;
/// Free slots count against the data limit only beyond this many bytes.
const IDLE_BYTES_FREE: u64 = 1 << 20;
/// An ephemeral znode's entry in its session, without the path.
pub(super) const EPHEMERAL_BYTES: u64 = 72;
/// An entry among the candidates for automatic deletion.
const REAPABLE_BYTES: u64 = 32;
/// An ACL's entries in the table of ACLs.
const ACL_BYTES: u64 = 96;
/// An entry of an ACL and its two strings, without the text of the id.
const ACL_ENTRY_BYTES: u64 = 88;
/// The time to delete an ephemeral znode with a short path.
const EPHEMERAL_NS: u64 = 2_000;
/// The time to count a znode towards a new quota.
const COUNT_NS: u64 = 50;
/// The maximum data size of a quota's znodes. They are parsed on every write to the quota's subtree, so
/// they must be short.
const QUOTA_TEXT_BYTES_MAX: usize = 256;
/// More time than any limit allows.
const NEVER_NS: u64 = 1 << 50;

/// An upper bound on the cost of a write, excluding the time that is proportional to its size.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    /// The memory that it adds to the tree.
    pub(crate) bytes: u64,
    /// The weight of the ephemeral znodes that it creates.
    pub(crate) ephemerals: u64,
    /// The number of entries in the longest ACL that it sets.
    pub(crate) acl_entries: usize,
    pub(crate) ns: u64,
}

/// The memory of a stored ACL.
pub(super) fn acl_bytes(list: &[AclEntry]) -> u64 {
    ACL_BYTES + list.iter().map(|entry| entry_bytes(&entry.identity)).sum::<u64>()
}

fn entry_bytes(identity: &Identity) -> u64 {
    ACL_ENTRY_BYTES + identity.id.len() as u64
}

/// The time to check a permission.
pub(crate) fn acl_check_ns(entries: usize, identities: &[Identity]) -> u64 {
    entries as u64 * (30 + 5 * identities.len() as u64)
}

/// The time to look up each ancestor of a path, for quotas and recursive watches.
fn ancestors_ns(path: &str) -> u64 {
    let depth = path.bytes().filter(|byte| *byte == b'/').count() as u64;
    depth * (20 + path.len() as u64 / 16)
}

/// The cost of deleting an ephemeral znode, in multiples of the cost for a short path.
pub(super) fn ephemeral_weight(path: &str) -> u64 {
    1 + (2 * path.len() as u64 + ancestors_ns(path)) / EPHEMERAL_NS
}

/// Estimates the cost of an ACL after its `auth` entries have been expanded to the caller's identities.
struct Expansion {
    identities: usize,
    identity_bytes: u64,
}

impl Expansion {
    fn new(identities: &[Identity]) -> Self {
        Self {
            identities: identities.len(),
            identity_bytes: identities.iter().map(entry_bytes).sum(),
        }
    }

    fn add(&self, acl: &[AclEntry], cost: &mut Cost) {
        let auths = acl.iter().filter(|entry| entry.identity.scheme == "auth").count();
        let bytes = acl_bytes(acl) + auths as u64 * self.identity_bytes;
        cost.acl_entries = cost.acl_entries.max(acl.len() + auths * self.identities);
        cost.bytes += bytes;
        cost.ns += 2 * bytes;
    }
}

fn parts<'o, 'a>(op: &'o Op<'a>) -> &'o [Op<'a>] {
    match op {
        Op::Multi(ops) => ops,
        op => std::slice::from_ref(op),
    }
}

fn length(data: Option<&[u8]>) -> u64 {
    data.map_or(0, <[u8]>::len) as u64
}

impl Tree {
    /// The approximate memory of the znodes and ACLs, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let znodes = ZNODE_BYTES * self.nodes.len() as u64 + self.bytes;
        let reapable = REAPABLE_BYTES * self.reapable.len() as u64;
        znodes + reapable + self.ephemeral_bytes + self.acls.bytes()
    }

    /// The memory that counts against the data limit: the tree, and the free slots that deleted znodes have
    /// left, beyond a small allowance.
    pub fn occupied_bytes(&self) -> u64 {
        self.memory_bytes() + self.nodes.idle_bytes().saturating_sub(IDLE_BYTES_FREE)
    }

    /// The weight of a session's ephemeral znodes.
    pub(crate) fn ephemeral_weight_of(&self, session: SessionId) -> u64 {
        self.sessions.get(&session).map_or(0, |session| session.ephemeral_weight)
    }

    /// The time to end a session if it gains ephemeral znodes of weight `more` before it ends.
    pub(crate) fn end_of_session_ns(&self, session: SessionId, more: u64) -> u64 {
        (self.ephemeral_weight_of(session) + more + 1) * EPHEMERAL_NS
    }

    /// Estimates the cost of a write. `acl_entries` is the length of the longest ACL that in-flight writes
    /// will set before this one is applied.
    pub(crate) fn cost(&self, op: &Op<'_>, identities: &[Identity], acl_entries: usize) -> Cost {
        let mut cost = Cost::default();
        let expansion = Expansion::new(identities);
        for part in parts(op) {
            let checked = self.add_cost(part, &expansion, &mut cost);
            if let (Op::Multi(_), Some(path)) = (op, checked) {
                let stored = self.nodes.get(path).map_or(0, |node| self.acl(node.acl).len());
                let entries = stored.max(acl_entries).max(cost.acl_entries);
                cost.ns = cost.ns.saturating_add(acl_check_ns(entries, identities));
            }
        }
        cost
    }

    /// Adds the cost of one operation, and returns the znode whose ACL it checks.
    fn add_cost<'a>(&self, op: &Op<'a>, acls: &Expansion, cost: &mut Cost) -> Option<&'a str> {
        let (path, data, checked) = match *op {
            Op::Create { path, data, ref acl, mode } => {
                acls.add(acl, cost);
                cost.bytes += ZNODE_BYTES + path.len() as u64;
                if matches!(mode, CreateMode::Ephemeral | CreateMode::EphemeralSequential) {
                    cost.bytes += EPHEMERAL_BYTES + path.len() as u64;
                    cost.ephemerals += ephemeral_weight(path);
                }
                let counted = quota::counted_by(path).and_then(|top| self.nodes.get(top));
                cost.ns += COUNT_NS * counted.map_or(0, |top| u64::from(top.descendants()));
                // The name of a sequential znode may be empty.
                let parent = path.rsplit_once('/').map(|(parent, _)| parent);
                (path, data, parent.map(|parent| if parent.is_empty() { "/" } else { parent }))
            }
            Op::SetAcl { path, ref acl, .. } => {
                acls.add(acl, cost);
                (path, None, Some(path))
            }
            Op::SetData { path, data, .. } => (path, data, Some(path)),
            Op::Delete { path, .. } => (path, None, path::parent(path)),
            Op::Check { path, .. } => return Some(path),
            _ => return None,
        };
        cost.bytes += length(data);
        cost.ns += ancestors_ns(path);
        if length(data) > QUOTA_TEXT_BYTES_MAX as u64 && quota::describes_quota(path) {
            cost.ns = cost.ns.max(NEVER_NS);
        }
        checked
    }

    /// Whether a write would add memory if it were applied now. It does not if it deletes, replaces
    /// data with no more data, sets an ACL that is in use, or creates a znode that exists.
    pub(crate) fn would_grow(&self, op: &Op<'_>) -> bool {
        let exceeds =
            |path: &str, data| self.nodes.get(path).map(|node| length(data) > length(node.data()));
        parts(op).iter().any(|part| match part {
            Op::Create { path, data, acl, mode: CreateMode::Persistent }
                if !matches!(op, Op::Multi(_)) =>
            {
                exceeds(path, *data).unwrap_or(true) || !self.acls.contains(acl)
            }
            Op::Create { .. } => true,
            Op::SetData { path, data, .. } => exceeds(path, *data).unwrap_or(length(*data) > 0),
            Op::SetAcl { acl, .. } => !self.acls.contains(acl),
            _ => false,
        })
    }
}
