//! The keys that separate the children of an inner node of the index.
//!
//! The separators of a node often have a long prefix in common, such as `/registry/pods/`. Each
//! keeps the eight bytes after that prefix inline, so that a search seldom follows a pointer.

use std::cmp::Ordering;

#[derive(Clone, Debug, Default)]
pub(super) struct Separator {
    key: Box<[u8]>,
    /// The length of the prefix that all separators of the node share.
    shared: usize,
    head: u64,
}

impl From<&[u8]> for Separator {
    fn from(key: &[u8]) -> Self {
        Self { key: key.into(), shared: 0, head: head(key) }
    }
}

impl Separator {
    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }
}

/// The first eight bytes as a number that sorts like them.
fn head(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0)))
}

/// Finds the common prefix of sorted separators. Call this after adding any.
pub(super) fn abbreviate<T>(sorted: &mut [T], of: impl Fn(&mut T) -> &mut Separator) {
    let shared = match sorted {
        [first, .., last] => {
            of(first).key.iter().zip(&of(last).key).take_while(|(a, b)| a == b).count()
        }
        _ => 0,
    };
    for separator in sorted.iter_mut().map(of).filter(|it| it.shared != shared) {
        separator.shared = shared;
        separator.head = head(&separator.key[shared..]);
    }
}

/// The number of separators that are at most `key`.
pub(super) fn rank<T>(sorted: &[T], of: impl Fn(&T) -> &Separator, key: &[u8]) -> usize {
    let Some(first) = sorted.first().map(&of) else { return 0 };
    let (prefix, rest) = key.split_at(first.shared.min(key.len()));
    let wanted = (head(rest), key);
    match prefix.cmp(&first.key[..first.shared]) {
        Ordering::Less => 0,
        Ordering::Equal => sorted.partition_point(|it| (of(it).head, of(it).key()) <= wanted),
        Ordering::Greater => sorted.len(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Long runs of zeros give common prefixes, equal heads, and bytes that look like padding.
    fn any_key() -> impl Strategy<Value = Vec<u8>> {
        prop::collection::vec(prop_oneof![9 => Just(0_u8), 1 => Just(255)], 0..24)
    }

    proptest! {
        #[test]
        fn separators_sort_like_their_keys(keys in prop::collection::btree_set(any_key(), 0..6), key in any_key()) {
            let mut sorted: Vec<Separator> = keys.iter().map(|key| key[..].into()).collect();
            abbreviate(&mut sorted, |it| it);
            for key in keys.iter().chain([&key]) {
                prop_assert_eq!(rank(&sorted, |it| it, key), keys.iter().filter(|it| *it <= key).count());
            }
        }
    }
}
