//! Keeps the memory that values really use close to the memory that is counted for them. Nothing here changes
//! replicated state.

pub(crate) use quorate_contracts::MOVED_BYTES_MAX;

/// A vector may always have this much spare capacity.
const SPARE_BYTES: usize = 32;

/// A structure that can be freed and moved in parts, each of a few hundred allocations.
pub(crate) trait Heap {
    /// Frees one part, and returns whether the rest is still too large to drop at once. Afterwards,
    /// the value may only be shed further or dropped.
    fn shed(&mut self) -> bool;

    /// Moves the small allocations of one part to new places, unless a snapshot shares it. Returns
    /// whether more parts follow.
    fn relocate(&mut self, part: usize) -> bool;
}

/// Replaces items by their copies. The old ones are freed last, or the allocator would reuse their addresses
/// for the copies.
pub(crate) fn relocate_all<'a, T: Clone + 'a>(items: impl Iterator<Item = &'a mut T>) {
    drop(Vec::from_iter(items.map(|item| std::mem::replace(item, item.clone()))));
}

/// Releases a vector's spare capacity once that exceeds a quarter of its length. A small vector is
/// copied, because shrinking it in place would leave a gap that the next one does not fit into.
pub(crate) fn shrink_if_sparse<T>(items: &mut Vec<T>) {
    if items.capacity() - items.len() <= spare(items) {
        return;
    }
    if size_of_val(&items[..]) > MOVED_BYTES_MAX {
        return items.shrink_to_fit();
    }
    let mut exact = Vec::with_capacity(items.len());
    exact.append(items);
    *items = exact;
}

/// Makes room for one more item. Spare capacity is not counted as used memory, so the vector grows
/// by only a quarter.
pub(crate) fn reserve_one<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact(spare(items));
    }
}

fn spare<T>(items: &[T]) -> usize {
    (items.len() / 4).max(SPARE_BYTES.div_ceil(size_of::<T>()))
}
