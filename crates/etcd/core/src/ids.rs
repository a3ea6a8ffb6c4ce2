//! Id types and key ranges for the key/value store.

use std::fmt;

/// The store's change counter. It starts at 1, and is incremented by every transaction that writes
/// (KV-1).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Revision(pub i64);

/// Identifies a lease. When a lease ends, the keys attached to it are deleted. The id 0 means "no
/// lease".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LeaseId(pub i64);

/// Identifies a client for exactly-once calls (KV-3). The client generates the id at random. The id
/// must be unguessable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u128);

/// Identifies one run of a server process, which numbers the writes of its stock clients. The
/// process generates the id at random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReceiverId(pub u64);

/// The sequence number of a client's call or of a receiver's write, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Sequence(pub u64);

impl Revision {
    /// The revision of an empty store.
    pub const FIRST: Self = Self(1);

    /// The revision after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl LeaseId {
    /// No lease.
    pub const NONE: Self = Self(0);
}

macro_rules! plain {
    ($($name:ident $format:literal)*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}
plain!(Revision "{}" LeaseId "{:x}" ClientId "{:032x}" ReceiverId "{:016x}" Sequence "#{}");

/// The keys from `start` (inclusive) to `end` (exclusive). The end can be unbounded.
///
/// In the API, an empty `range_end` selects a single key, and `\0` means that the range has no
/// upper bound.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyRange<'a> {
    /// The first key.
    pub start: &'a [u8],
    /// The end of the range.
    pub end: RangeEnd<'a>,
}

/// Where a range of keys ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RangeEnd<'a> {
    /// The range contains only `start`.
    Single,
    /// The range ends just before this key.
    Before(&'a [u8]),
    /// The range has no upper bound.
    Unbounded,
}

impl<'a> KeyRange<'a> {
    /// All keys.
    pub const ALL: KeyRange<'static> = KeyRange { start: &[], end: RangeEnd::Unbounded };

    /// Builds a range from a request's `key` and `range_end`.
    pub fn of(key: &'a [u8], range_end: &'a [u8]) -> Self {
        let end = match range_end {
            [] => RangeEnd::Single,
            [0] => RangeEnd::Unbounded,
            end => RangeEnd::Before(end),
        };
        Self { start: key, end }
    }

    /// Whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self.end {
            RangeEnd::Single => key == self.start,
            _ => key >= self.start && !self.ends_before(key),
        }
    }

    /// Whether the range ends before `key`. The key must not be less than the start of the range.
    pub fn ends_before(&self, key: &[u8]) -> bool {
        match self.end {
            RangeEnd::Single => key > self.start,
            RangeEnd::Before(end) => key >= end,
            RangeEnd::Unbounded => false,
        }
    }

    /// Whether two non-empty ranges overlap.
    pub fn meets(&self, other: &KeyRange<'_>) -> bool {
        !self.ends_before(other.start) && !other.ends_before(self.start)
    }

    /// Whether this range contains all of `other`.
    pub fn covers(&self, other: &KeyRange<'_>) -> bool {
        match (self.end, other.end) {
            (_, RangeEnd::Single) => self.contains(other.start),
            (RangeEnd::Single, _) => false,
            (_, _) if other.start < self.start => false,
            (RangeEnd::Unbounded, _) => true,
            (RangeEnd::Before(_), RangeEnd::Unbounded) => false,
            (RangeEnd::Before(mine), RangeEnd::Before(theirs)) => theirs <= mine,
        }
    }
}

/// The `range_end` that selects all keys starting with `prefix`, or `\0` if the prefix has no upper bound.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-1: `key` and `range_end` have the same meaning as in etcd.
    #[test]
    fn a_range_end_means_one_key_all_keys_or_an_end() {
        let table = [
            ("a", "", "a", true),
            ("a", "", "aa", false),
            ("a", "b", "aa", true),
            ("a", "b", "b", false),
            ("a", "\0", "zz", true),
            ("b", "\0", "a", false),
            ("\0", "\0", "anything", true),
            ("b", "a", "b", false),
            ("b", "a", "a", false),
        ];
        for (key, range_end, asked, contained) in table {
            assert_eq!(
                KeyRange::of(key.as_bytes(), range_end.as_bytes()).contains(asked.as_bytes()),
                contained,
                "{key:?} {range_end:?} {asked:?}"
            );
        }
    }

    #[test]
    fn prefix_end_increments_the_last_byte_below_0xff() {
        assert_eq!(prefix_end(b"ab"), b"ac");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff\xff"), [0]);
    }

    #[test]
    fn ranges_overlap_only_if_they_share_a_key() {
        let table = [
            (("a", "c"), ("b", "d"), true),
            (("a", "b"), ("b", "c"), false),
            (("a", "c"), ("b", ""), true),
            (("a", "c"), ("c", ""), false),
            (("b", ""), ("b", ""), true),
            (("b", "\0"), ("a", "b"), false),
            (("b", "\0"), ("z", ""), true),
            (("", "\0"), ("\0", "\0"), true),
        ];
        for (one, other, meet) in table {
            let range = |(key, end): (&'static str, &'static str)| {
                KeyRange::of(key.as_bytes(), end.as_bytes())
            };
            assert_eq!(range(one).meets(&range(other)), meet, "{one:?} {other:?}");
            assert_eq!(range(other).meets(&range(one)), meet, "{other:?} {one:?}");
        }
    }

    #[test]
    fn a_range_covers_only_its_subranges() {
        let range = |a, b| KeyRange::of(a, b);
        assert!(range(b"a", b"c").covers(&range(b"a", b"b")));
        assert!(range(b"a", b"c").covers(&range(b"b", b"")));
        assert!(!range(b"a", b"c").covers(&range(b"b", b"\0")));
        assert!(range(b"a", b"\0").covers(&range(b"b", b"\0")));
        assert!(!range(b"b", b"").covers(&range(b"b", b"c")));
    }
}
