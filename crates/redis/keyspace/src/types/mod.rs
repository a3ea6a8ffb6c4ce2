//! The data structures behind the collection types. They are independent of commands and replies.

mod hash;
mod list;
mod nodes;
mod packed;
mod rank_tree;
mod set;
pub(crate) mod sorted_set;
pub(crate) mod stream;

pub(crate) use hash::Hash;
pub(crate) use list::{End, List};
pub(crate) use set::Set;
pub(crate) use sorted_set::SortedSet;
pub(crate) use stream::Stream;

/// Iterates over whichever of a collection's two representations is present.
fn either<T>(
    small: Option<impl Iterator<Item = T>>,
    large: Option<impl Iterator<Item = T>>,
) -> impl Iterator<Item = T> {
    small.into_iter().flatten().chain(large.into_iter().flatten())
}

/// Releases a vector's spare capacity once it is less than a quarter full.
fn shrink_if_sparse<T>(items: &mut Vec<T>) {
    if items.len() < items.capacity() / 4 {
        items.shrink_to_fit();
    }
}

/// Makes room for one more item. Spare capacity is not counted as used memory, so the vector grows
/// by only a quarter, or by 32 bytes.
fn reserve_one<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact((items.len() / 4).max(32_usize.div_ceil(size_of::<T>())));
    }
}
