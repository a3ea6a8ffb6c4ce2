//! Joins the extents of a file that have come to lie next to each other in a chunk. The bytes at each
//! offset of the extent list stay the same, so all files and snapshots that share it are unchanged.

use crate::chunks::Place;
use crate::codec::encoded;
use crate::extent::Extent;
use crate::schema;
use crate::state::Namespace;

/// The maximum number of extents that one command examines.
pub const COALESCED_EXTENTS_MAX: usize = 256;

impl Place {
    /// Whether `next` is the key of the extent that follows this one in the same list.
    pub fn precedes(self, next: Self, next_length: u32) -> bool {
        self.content == next.content && self.end + u64::from(next_length) == next.end
    }
}

impl Namespace {
    /// Iterates over the extents of all files, snapshots and the trash, starting at `first`.
    pub fn extents_from(&self, first: Place) -> impl Iterator<Item = (Place, Extent)> {
        self.store.scan(schema::all_extents(), &encoded(&first)).map(|row| (row.key(), row.value()))
    }

    /// Whether more than `count` extents begin in a range of a chunk, as those of many clones do.
    pub fn has_more_users(&self, range: Extent, count: usize) -> bool {
        let uses = self.uses(range.chunk, range.offset);
        uses.take_while(|(_, extent)| extent.offset < range.end()).nth(count).is_some()
    }

    pub(crate) fn coalesce(&mut self, first: Place, count: u16) {
        let rows = self.extents_from(first).take(COALESCED_EXTENTS_MAX.min(count.into()));
        let rows: Vec<(Place, Extent)> = rows.collect();
        for adjacent in rows.chunk_by(|(place, extent), (next_place, next)| {
            place.precedes(*next_place, next.length) && extent.is_followed_by(*next)
        }) {
            let [(_, first), .., (last_place, last)] = *adjacent else { continue };
            // Add the new extent before removing the old ones. Otherwise a sealed chunk could be freed in
            // between.
            self.put_extent(last_place, Extent { length: last.end() - first.offset, ..first }, 0);
            self.remove_use(last_place, last);
            for &(place, extent) in &adjacent[..adjacent.len() - 1] {
                self.remove_extent(place, extent);
            }
        }
    }
}
