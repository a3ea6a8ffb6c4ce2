//! The lower bound of a page's keys.

const HEAD_WORDS: usize = 4;
const HEAD_BYTES: usize = 8 * HEAD_WORDS;

/// A key that sorts like its bytes. The first bytes are stored inline as numbers, so that a search
/// through the pages rarely follows a pointer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Fence {
    /// The first bytes, padded with zeros.
    head: [u64; HEAD_WORDS],
    /// Distinguishes the padding from zeros at the end of the key.
    head_bytes: usize,
    rest: Box<[u8]>,
}

impl Fence {
    pub(super) fn new(key: &[u8]) -> Self {
        let (head, rest) = key.split_at(key.len().min(HEAD_BYTES));
        let mut words = [[0; 8]; HEAD_WORDS];
        words.as_flattened_mut()[..head.len()].copy_from_slice(head);
        Self { head: words.map(u64::from_be_bytes), head_bytes: head.len(), rest: rest.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fences_sort_like_their_keys() {
        let ends: [&[u8]; 6] = [&[], &[0], &[0, 0], &[0, 1], &[1], &[255, 0]];
        let key = |zeros, end: &[u8]| [&vec![0; zeros], end].concat();
        let keys: Vec<_> =
            (0..HEAD_BYTES + 3).flat_map(|zeros| ends.map(|end| key(zeros, end))).collect();
        for (a, b) in keys.iter().flat_map(|a| keys.iter().map(move |b| (a, b))) {
            assert_eq!(Fence::new(a).cmp(&Fence::new(b)), a.cmp(b), "{a:?} and {b:?}");
        }
    }
}
