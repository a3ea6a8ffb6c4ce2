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
