//! POSIX access control lists, in the same representation as in HDFS. The owner, mask and "other"
//! entries are stored in the permission bits. All remaining entries are stored in a list.

use std::collections::BTreeMap;
use std::fmt;

use quorate_contracts::wire_format;

use crate::codec::Ordered;
use crate::error::{Result, ensure};

/// The maximum number of entries. It applies separately to access entries and default entries.
const ENTRIES_MAX: usize = 32;

pub(crate) const STICKY: u16 = 0o1000;

const RWX: [&str; 8] = ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"];

/// Parses permissions such as `r-x`.
pub fn parse_rwx(text: &str) -> Option<u8> {
    RWX.iter().position(|rwx| *rwx == text).map(|bits| bits as u8)
}

pub(crate) fn rwx(bits: u8) -> &'static str {
    RWX[usize::from(bits & 7)]
}

/// Splits a mode into its owner, group and "other" bits.
pub(crate) fn classes(permission: u16) -> [u8; 3] {
    [6, 3, 0].map(|shift| (permission >> shift & 7) as u8)
}

/// The kind of an ACL entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum AclTag {
    /// The owner or a named user.
    User,
    /// The owning group or a named group.
    Group,
    /// The maximum permissions that any named user or any group can be granted.
    Mask,
    /// Everyone else.
    Other,
}
wire_format!(Ordered: enum AclTag { 1 => User, 2 => Group, 3 => Mask, 4 => Other });

const TAGS: [(AclTag, &str); 4] = [
    (AclTag::User, "user"),
    (AclTag::Group, "group"),
    (AclTag::Mask, "mask"),
    (AclTag::Other, "other"),
];

/// Every ACL has an unnamed entry of each of these kinds.
const REQUIRED: [AclTag; 3] = [AclTag::User, AclTag::Group, AclTag::Other];

/// One entry, written as `default:user:alice:r-x`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclEntry {
    /// A default entry grants nothing, but is inherited by new children.
    pub default: bool,
    /// The kind.
    pub tag: AclTag,
    /// The name of the user or group. Empty for an unnamed entry.
    pub name: String,
    /// The `rwx` bits.
    pub bits: u8,
}
wire_format!(Ordered: struct AclEntry { default, tag, name, bits });

impl AclEntry {
    /// Parses an entry. The permission bits are optional when the entry is being removed.
    pub fn parse(text: &str, needs_bits: bool) -> Option<Self> {
        let default = text.strip_prefix("default:");
        let mut parts = default.unwrap_or(text).splitn(3, ':');
        let word = parts.next()?;
        let name = parts.next()?.to_owned();
        let tag = TAGS.iter().find(|(_, known)| *known == word)?.0;
        let bits = match parts.next().unwrap_or_default() {
            "" if !needs_bits => 0,
            bits => parse_rwx(bits)?,
        };
        Some(Self { default: default.is_some(), tag, name, bits })
    }
}

impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.default { "default:" } else { "" };
        write!(f, "{scope}{}:{}:{}", TAGS[self.tag as usize].1, self.name, rwx(self.bits))
    }
}

/// A change to an ACL. Unless the change sets the mask explicitly, the mask becomes the union of
/// the entries that it limits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AclChange {
    /// Replaces the access entries, the default entries, or both, depending on which kinds are
    /// given.
    Set(Vec<AclEntry>),
    /// Adds or replaces individual entries.
    Modify(Vec<AclEntry>),
    /// Removes individual entries.
    Remove(Vec<AclEntry>),
    /// Removes all default entries.
    RemoveDefault,
    /// Removes everything except the owner, group and "other" entries.
    RemoveAll,
}
wire_format!(Ordered: enum AclChange { 1 => Set(entries), 2 => Modify(entries), 3 => Remove(entries), 4 => RemoveDefault, 5 => RemoveAll });

impl AclChange {
    pub(crate) fn entries(&self) -> &[AclEntry] {
        match self {
            Self::Set(entries) | Self::Modify(entries) | Self::Remove(entries) => entries,
            Self::RemoveDefault | Self::RemoveAll => &[],
        }
    }

    /// Applies the change, and returns the new permission bits and ACL entries.
    pub(crate) fn apply(&self, permission: u16, list: &[AclEntry]) -> Result<(u16, Vec<AclEntry>)> {
        let mut access = Scope::access(permission, list);
        let mut default = Scope::of(list, true);
        match self {
            Self::RemoveDefault => default.0.clear(),
            Self::RemoveAll => {
                default.0.clear();
                access.0.retain(|(tag, name), _| name.is_empty() && REQUIRED.contains(tag));
            }
            _ => {
                access.change(self, None)?;
                default.change(self, Some(&access))?;
            }
        }
        Ok(access.stored(permission, default))
    }
}

/// Returns the permission bits and ACL that a new child inherits, or `None` if the parent has no
/// default entries.
pub(crate) fn inherit(
    parent: &[AclEntry],
    mode: u16,
    is_directory: bool,
) -> Option<(u16, Vec<AclEntry>)> {
    parent.iter().any(|entry| entry.default).then(|| {
        let default = Scope::of(if is_directory { parent } else { &[] }, true);
        let (permission, list) = Scope::of(parent, true).stored(mode, default);
        (permission & mode, list)
    })
}

/// All access entries or all default entries, in canonical order.
struct Scope<'a>(BTreeMap<(AclTag, &'a str), u8>);

const MASK: (AclTag, &str) = (AclTag::Mask, "");

impl<'a> Scope<'a> {
    fn of(list: &'a [AclEntry], default: bool) -> Self {
        let entries = list.iter().filter(|entry| entry.default == default);
        Self(entries.map(|entry| ((entry.tag, entry.name.as_str()), entry.bits & 7)).collect())
    }

    fn access(permission: u16, list: &'a [AclEntry]) -> Self {
        let mut scope = Self::of(list, false);
        let middle = if scope.0.is_empty() { AclTag::Group } else { AclTag::Mask };
        let keys = [AclTag::User, middle, AclTag::Other].map(|tag| (tag, ""));
        scope.0.extend(keys.into_iter().zip(classes(permission)));
        scope
    }

    /// Applies a change to this scope. `access` is passed only for the default scope, which copies
    /// any missing required entries from it.
    fn change(&mut self, change: &'a AclChange, access: Option<&Self>) -> Result<()> {
        let given = Self::of(change.entries(), access.is_some()).0;
        match change {
            _ if given.is_empty() => return Ok(()),
            AclChange::Set(_) => self.0.clone_from(&given),
            AclChange::Modify(_) => self.0.extend(&given),
            _ => self.0.retain(|key, _| !given.contains_key(key)),
        }
        if let Some(access) = access {
            if self.0.is_empty() {
                return Ok(());
            }
            for key in REQUIRED.map(|tag| (tag, "")) {
                self.0.entry(key).or_insert(access.0[&key]);
            }
        }
        if !given.contains_key(&MASK) && (self.has_names() || self.0.contains_key(&MASK)) {
            self.0.insert(MASK, self.masked_bits());
        }
        self.validate()
    }

    fn has_names(&self) -> bool {
        self.0.keys().any(|(_, name)| !name.is_empty())
    }

    fn masked_bits(&self) -> u8 {
        let masked =
            self.0.iter().filter(|((tag, name), _)| *tag == AclTag::Group || !name.is_empty());
        masked.fold(0, |union, (_, bits)| union | bits)
    }

    fn validate(&self) -> Result<()> {
        let complete = REQUIRED.iter().all(|&tag| self.0.contains_key(&(tag, "")));
        ensure!(complete, Acl, "Invalid ACL: the user, group and other entries are required.");
        let named = self.0.keys().any(|(tag, name)| *tag >= AclTag::Mask && !name.is_empty());
        ensure!(!named, Acl, "Invalid ACL: a mask or other entry must not have a name.");
        let masked = !self.has_names() || self.0.contains_key(&MASK);
        ensure!(masked, Acl, "Invalid ACL: mask is required and cannot be deleted.");
        ensure!(self.0.len() <= ENTRIES_MAX, Acl, "Invalid ACL: more than {ENTRIES_MAX} entries.");
        Ok(())
    }

    /// Splits the access scope into permission bits and a list. The sticky bit is taken from `old`.
    fn stored(mut self, old: u16, default: Self) -> (u16, Vec<AclEntry>) {
        let middle = if self.0.contains_key(&MASK) { AclTag::Mask } else { AclTag::Group };
        let bits = [AclTag::User, middle, AclTag::Other].map(|tag| self.0.remove(&(tag, "")));
        let permission = bits.iter().flatten().fold(0, |all, &bits| all << 3 | u16::from(bits));
        (old & STICKY | permission, self.entries(false).chain(default.entries(true)).collect())
    }

    fn entries(self, default: bool) -> impl Iterator<Item = AclEntry> {
        self.0.into_iter().map(move |((tag, name), bits)| AclEntry {
            default,
            tag,
            name: name.to_owned(),
            bits,
        })
    }
}
