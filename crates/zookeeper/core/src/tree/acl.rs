//! Access control lists: interning, validation and permission checks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::cost::acl_bytes;
use crate::command::{AclEntry, AclList, ErrorCode, Identity};

/// Permission bits.
pub mod perms {
    /// Read the data, children and ACL.
    pub const READ: i32 = 1;
    /// Set data.
    pub const WRITE: i32 = 2;
    /// Create children.
    pub const CREATE: i32 = 4;
    /// Delete children.
    pub const DELETE: i32 = 8;
    /// Set the ACL.
    pub const ADMIN: i32 = 16;
    /// All permissions.
    pub const ALL: i32 = 31;
}

/// The identity `world:anyone`.
pub fn anyone() -> Identity {
    Identity { scheme: "world".into(), id: "anyone".into() }
}

/// The ACL of a znode that was created for a user's grant. It allows everything to anyone, like the open
/// ACL, but in two entries. This distinguishes the znode from an empty one that a client has created.
pub fn acl_of_grants() -> Vec<AclEntry> {
    let entry = |perms| AclEntry { perms, identity: anyone() };
    vec![entry(perms::ALL & !perms::ADMIN), entry(perms::ADMIN)]
}

/// The id of an interned ACL. Ids are part of the digest, so they must be the same on all replicas.
/// To ensure this, a new ACL always gets the lowest free id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct AclId(pub(crate) u32);

/// A table that stores each distinct ACL once. This saves memory, because most znodes in a tree
/// share the same few ACLs.
///
/// Invariants: `ids` has one entry for each occupied slot of `lists`, and `free` contains all
/// unoccupied slots.
#[derive(Clone, Debug, Default)]
pub(crate) struct AclTable {
    lists: Vec<Option<Shared>>,
    free: BTreeSet<AclId>,
    /// This map is used only for lookups and is never iterated over.
    ids: hashbrown::HashMap<AclList, AclId>,
    digest: u64,
    /// The approximate memory of all lists.
    bytes: u64,
}

#[derive(Clone, Debug)]
struct Shared {
    list: AclList,
    users: u64,
}

impl AclTable {
    /// Returns the ACL with this id. The id must be in use.
    pub(crate) fn list(&self, id: AclId) -> &AclList {
        let shared = self.lists.get(id.0 as usize).and_then(Option::as_ref);
        &shared.unwrap_or_else(|| panic!("{id:?} is not in use")).list
    }

    /// Interns a list, increments its reference count and returns its id.
    pub(crate) fn intern(&mut self, list: &AclList) -> AclId {
        let id = self.ids.get(list).copied().unwrap_or_else(|| {
            let id = self.free.first().copied().unwrap_or(AclId(self.lists.len() as u32));
            self.put(id, list.clone());
            id
        });
        self.use_again(id);
        id
    }

    /// Decrements a list's reference count.
    pub(crate) fn release(&mut self, id: AclId) {
        let place = &mut self.lists[id.0 as usize];
        if let Some(shared) = place {
            shared.users -= 1;
            if shared.users == 0 {
                self.digest = self.digest.wrapping_sub(digest_of(id, &shared.list));
                self.bytes -= acl_bytes(&shared.list);
                self.ids.remove(&shared.list);
                self.free.insert(id);
                *place = None;
            }
        }
    }

    /// Stores a list under `id` with a reference count of zero.
    pub(crate) fn put(&mut self, id: AclId, list: AclList) {
        let end = self.lists.len() as u32;
        if id.0 >= end {
            self.lists.resize(id.0 as usize + 1, None);
            self.free.extend((end..id.0).map(AclId));
        }
        self.free.remove(&id);
        self.digest = self.digest.wrapping_add(digest_of(id, &list));
        self.bytes += acl_bytes(&list);
        self.ids.insert(list.clone(), id);
        self.lists[id.0 as usize] = Some(Shared { list, users: 0 });
    }

    /// Increments a list's reference count. Returns false if the id is unknown.
    pub(crate) fn use_again(&mut self, id: AclId) -> bool {
        let shared = self.lists.get_mut(id.0 as usize).and_then(Option::as_mut);
        shared.map(|shared| shared.users += 1).is_some()
    }

    /// All ACLs, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (AclId, &AclList)> {
        let places = (0..).map(AclId).zip(&self.lists);
        places.filter_map(|(id, place)| Some((id, &place.as_ref()?.list)))
    }

    /// Whether any znode has this list.
    pub(crate) fn contains(&self, list: &[AclEntry]) -> bool {
        self.ids.contains_key(list)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sum of the lists' hashes.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }
}

fn digest_of(id: AclId, list: &[AclEntry]) -> u64 {
    list.iter().fold(u64::from(id.0) + 1, |hash, entry| {
        let text = crc32c::crc32c(entry.identity.scheme.as_bytes());
        let text = crc32c::crc32c_append(text, entry.identity.id.as_bytes());
        let word = u64::from(entry.perms as u32) << 32 | u64::from(text);
        (hash ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    })
}

/// Whether the ACL grants `perm` to any of these identities. A superuser has all permissions.
pub fn permits(list: &[AclEntry], identities: &[Identity], perm: i32) -> bool {
    identities.iter().any(|identity| identity.scheme == "super")
        || list.iter().any(|entry| entry.perms & perm != 0 && names(&entry.identity, identities))
}

fn names(wanted: &Identity, identities: &[Identity]) -> bool {
    match wanted.scheme.as_str() {
        "world" => wanted.id == "anyone",
        "ip" => identities.iter().any(|i| i.scheme == "ip" && ip_matches(&wanted.id, &i.id)),
        _ => identities.contains(wanted),
    }
}

/// Whether `address` is in `range`, which is a single address or a CIDR block.
fn ip_matches(range: &str, address: &str) -> bool {
    let Some((network, bits)) = parse_range(range) else { return false };
    let Ok(address) = address.parse::<IpAddr>() else { return false };
    let shared = match (network, address) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    shared >= bits
}

fn parse_range(range: &str) -> Option<(IpAddr, u32)> {
    let (address, bits) = range.split_once('/').map_or((range, None), |(a, b)| (a, Some(b)));
    let address: IpAddr = address.parse().ok()?;
    let all = if address.is_ipv4() { 32 } else { 128 };
    let bits = bits.map_or(Some(all), |bits| bits.parse().ok())?;
    (bits <= all).then_some((address, bits))
}

/// The maximum number of ACL entries. A limit is needed because every access scans the list.
/// ZooKeeper limits only the packet size.
const ENTRIES_MAX: usize = 1_000;

/// Normalizes an ACL by removing duplicates and replacing `auth` with the caller's authenticated
/// identities. Rejects a list that is empty, is too long or uses an unknown scheme.
pub(crate) fn fix_up(list: &[AclEntry], identities: &[Identity]) -> Result<AclList, ErrorCode> {
    let mut seen = hashbrown::HashSet::new();
    let mut fixed: Vec<AclEntry> = Vec::new();
    for entry in list.iter().filter(|entry| seen.insert(*entry)) {
        let meant = identities_of(&entry.identity, identities);
        if meant.is_empty() || fixed.len() + meant.len() > ENTRIES_MAX {
            return Err(ErrorCode::InvalidAcl);
        }
        fixed.extend(meant.into_iter().map(|identity| AclEntry { perms: entry.perms, identity }));
    }
    if fixed.is_empty() { Err(ErrorCode::InvalidAcl) } else { Ok(fixed.into()) }
}

/// Returns the identities that an ACL entry stands for. The result is empty if the entry is
/// invalid.
fn identities_of(wanted: &Identity, identities: &[Identity]) -> Vec<Identity> {
    let itself = |valid: bool| if valid { vec![wanted.clone()] } else { Vec::new() };
    match wanted.scheme.as_str() {
        "world" => itself(wanted.id == "anyone"),
        "auth" => {
            let proven = |i: &&Identity| ["digest", "sasl", "x509"].contains(&i.scheme.as_str());
            identities.iter().filter(proven).cloned().collect()
        }
        // Ignore trailing empty parts, as Java's `split` does.
        "digest" => itself(wanted.id.trim_end_matches(':').split(':').count() == 2),
        "ip" => itself(parse_range(&wanted.id).is_some()),
        "x509" | "sasl" => itself(!wanted.id.is_empty()),
        _ => Vec::new(),
    }
}

/// Returns a copy of the ACL with the password hashes masked. Callers without ADMIN permission see
/// this copy.
pub(crate) fn masked(list: &[AclEntry]) -> Vec<AclEntry> {
    let mask = |entry: &AclEntry| {
        let mut entry = entry.clone();
        if let ("digest", Some((user, _))) =
            (entry.identity.scheme.as_str(), entry.identity.id.split_once(':'))
        {
            entry.identity.id = format!("{user}:x");
        }
        entry
    };
    list.iter().map(mask).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(scheme: &str, id: &str) -> Identity {
        Identity { scheme: scheme.into(), id: id.into() }
    }

    fn entry(perms: i32, scheme: &str, who: &str) -> AclEntry {
        AclEntry { perms, identity: id(scheme, who) }
    }

    #[test]
    fn an_acl_entry_grants_its_permissions_only_to_matching_identities() {
        let bob = [id("digest", "bob:h"), id("ip", "10.1.2.3")];
        let cases = [
            (entry(1, "world", "anyone"), 1, true),
            (entry(1, "world", "anyone"), 2, false),
            (entry(31, "digest", "bob:h"), 16, true),
            (entry(31, "digest", "eve:h"), 1, false),
            (entry(1, "ip", "10.1.2.3"), 1, true),
            (entry(1, "ip", "10.1.0.0/16"), 1, true),
            (entry(1, "ip", "10.2.0.0/16"), 1, false),
            (entry(1, "ip", "::/0"), 1, false),
        ];
        for (entry, perm, allowed) in cases {
            assert_eq!(permits(std::slice::from_ref(&entry), &bob, perm), allowed, "{entry:?}");
        }
        assert!(permits(&[entry(0, "digest", "x:y")], &[id("super", "")], 31));
    }

    /// An empty ACL grants access only to a superuser.
    #[test]
    fn an_empty_acl_admits_only_the_superuser() {
        assert!(!permits(&[], &[id("digest", "bob:h")], perms::READ));
        assert!(permits(&[], &[id("super", "")], perms::READ));
    }

    #[test]
    fn fix_up_expands_auth_drops_duplicates_and_refuses_invalid_entries() {
        let bob = [id("super", ""), id("digest", "bob:h"), id("ip", "10.1.2.3")];
        let twice = [entry(31, "auth", ""), entry(1, "ip", "10.0.0.0/8"), entry(31, "auth", "")];
        let fixed = fix_up(&twice, &bob).expect("it is valid");
        assert_eq!(&fixed[..], [entry(31, "digest", "bob:h"), entry(1, "ip", "10.0.0.0/8")]);
        for bad in [
            entry(1, "auth", ""),
            entry(1, "nosuch", "x"),
            entry(1, "ip", "10.0.0.0/99"),
            entry(1, "digest", "bob:"),
        ] {
            assert_eq!(fix_up(&[bad], &[id("super", "")]), Err(ErrorCode::InvalidAcl));
        }
        assert!(fix_up(&[entry(1, "digest", "bob:h:")], &[]).is_ok());
        assert_eq!(fix_up(&[], &bob), Err(ErrorCode::InvalidAcl));
    }

    /// ZK-20: an oversized ACL is rejected without taking quadratic time.
    #[test]
    fn an_acl_with_too_many_entries_is_refused() {
        let list = |n: usize| (0..n).map(|i| entry(1, "digest", &format!("u{i}:h"))).collect();
        let most: Vec<_> = list(ENTRIES_MAX);
        let more: Vec<_> = list(ENTRIES_MAX + 1);
        assert!(fix_up(&most, &[]).is_ok());
        assert_eq!(fix_up(&more, &[]), Err(ErrorCode::InvalidAcl));
    }

    /// A new list always gets the lowest free id. Lookups must not scan the table, because scanning
    /// would take minutes with 100,000 lists.
    #[test]
    fn freed_acl_ids_are_reused_in_the_same_order_after_a_restore() {
        let list = |i: usize| -> AclList { [entry(1, "digest", &format!("u{i}:h"))].into() };
        let mut table = AclTable::default();
        let ids: Vec<AclId> = (0..100_000).map(|i| table.intern(&list(i))).collect();
        assert_eq!((table.intern(&list(77)), table.iter().count()), (ids[77], 100_000));
        [5, 3, 77, 77].iter().for_each(|i| table.release(ids[*i]));
        let mut restored = AclTable::default();
        table.iter().for_each(|(id, list)| {
            restored.put(id, list.clone());
            restored.use_again(id);
        });
        assert_eq!(restored.digest(), table.digest());
        for (new, expected) in [(200_000, 3), (200_001, 5), (200_002, 77), (200_003, 100_000)] {
            assert_eq!(table.intern(&list(new)), AclId(expected));
            assert_eq!(restored.intern(&list(new)), AclId(expected));
        }
        assert_eq!(restored.digest(), table.digest());
    }
}
