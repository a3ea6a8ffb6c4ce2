//! Decides which contender holds a lock and which znode each waiter watches.
//!
//! ```text
//! write-3f…-0000000004   write-a1…-0000000007   read-77…-0000000008   read-0c…-0000000009   write-e2…-0000000012
//!        holds      ◀────── waits for ◀─────────────┴─── wait for ───────┘  ◀──── waits for ─────┘
//! ```
//!
//! Each waiter watches only its predecessor, so a release costs O(1) notifications regardless of the number of waiters
//! (ZK-15). Readers watch the last writer ahead of them.

use std::fmt;

use super::Sharing;

/// What a contender does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Turn {
    /// The contender holds the lock.
    Own,
    /// The contender must wait until the named znode is deleted.
    After(String),
    /// The contender's znode is missing, because it was deleted or the session ended.
    Gone,
}

/// A unique prefix for a znode's name. If the reply to a create is lost, the client uses the prefix
/// to find its znode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Mark(String);

impl Mark {
    pub(super) fn new(sharing: Sharing, id: u64) -> Self {
        let word = match sharing {
            Sharing::Shared => READ,
            Sharing::Alone => WRITE,
        };
        Self(format!("{word}{id:016x}-"))
    }

    /// Finds the name that starts with this mark.
    pub(super) fn find<'a>(&self, names: &'a [String]) -> Option<&'a str> {
        names.iter().map(String::as_str).find(|name| name.starts_with(&self.0))
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

const READ: &str = "read-";
const WRITE: &str = "write-";

/// Returns the next step for the contender named `own`. Znodes that are not contenders are ignored.
pub(super) fn turn(names: &[String], own: &str) -> Turn {
    let Some(number) = sequence(own) else { return Turn::Gone };
    if !names.iter().any(|name| name == own) {
        return Turn::Gone;
    }
    let before = names.iter().filter(|name| is_contender(name) && is_before(name, number));
    let blocking = before.filter(|name| own.starts_with(WRITE) || name.starts_with(WRITE));
    match blocking.max_by_key(|name| sequence(name)) {
        Some(predecessor) => Turn::After(predecessor.clone()),
        None => Turn::Own,
    }
}

/// The contenders in queue order.
pub(super) fn queue_order(names: &[String]) -> Vec<&str> {
    let mut line: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| is_contender(name)).collect();
    line.sort_by_key(|name| sequence(name));
    line
}

fn is_contender(name: &str) -> bool {
    (name.starts_with(READ) || name.starts_with(WRITE)) && sequence(name).is_some()
}

fn is_before(name: &str, number: u64) -> bool {
    sequence(name).is_some_and(|other| other < number)
}

/// Parses a sequential znode's suffix, which has at least ten digits.
pub(super) fn sequence(name: &str) -> Option<u64> {
    name.rsplit_once('-')?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(list: &[&str]) -> Vec<String> {
        list.iter().map(|name| (*name).to_owned()).collect()
    }

    /// ZK-15, ZK-16: checks the example from the module documentation, with the znodes in arbitrary
    /// order.
    #[test]
    fn each_contender_waits_for_its_nearest_conflicting_predecessor() {
        let names = names(&[
            "read-0c-0000000009",
            "write-e2-0000000012",
            "write-3f-0000000004",
            "read-77-0000000008",
            "write-a1-0000000007",
            "something-else",
            "ready",
        ]);
        let after = |name: &str| Turn::After(name.to_owned());
        for (own, expected) in [
            ("write-3f-0000000004", Turn::Own),
            ("write-a1-0000000007", after("write-3f-0000000004")),
            ("read-77-0000000008", after("write-a1-0000000007")),
            ("read-0c-0000000009", after("write-a1-0000000007")),
            ("write-e2-0000000012", after("read-0c-0000000009")),
            ("write-99-0000000003", Turn::Gone),
        ] {
            assert_eq!(turn(&names, own), expected, "{own}");
        }
        assert_eq!(queue_order(&names)[0], "write-3f-0000000004");
    }

    /// Readers share the lock if no writer is ahead of them.
    #[test]
    fn readers_do_not_wait_for_readers() {
        let names = names(&["read-1-0000000001", "read-2-0000000002", "write-3-0000000003"]);
        assert_eq!(turn(&names, "read-2-0000000002"), Turn::Own);
        assert_eq!(turn(&names, "write-3-0000000003"), Turn::After("read-2-0000000002".to_owned()));
    }

    /// Suffixes are compared numerically, so eleven-digit numbers sort after ten-digit ones.
    #[test]
    fn sequence_numbers_beyond_ten_digits_sort_numerically() {
        let names = names(&["write-1-10000000000", "write-2-9999999999"]);
        assert_eq!(
            turn(&names, "write-1-10000000000"),
            Turn::After("write-2-9999999999".to_owned())
        );
    }

    #[test]
    fn a_mark_finds_its_own_znode_only() {
        let mark = Mark::new(Sharing::Alone, 0xab);
        let own = format!("{mark}0000000003");
        let names = vec!["write-00000000000000ac-0000000001".to_owned(), own.clone()];
        assert_eq!(mark.find(&names), Some(own.as_str()));
        assert_eq!(Mark::new(Sharing::Shared, 0xab).find(&names), None);
    }
}
