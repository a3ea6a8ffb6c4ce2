//! Sorted tables of byte strings that can be far larger than the memory. Each table is a
//! copy-on-write B+ tree. Changed (*dirty*) pages stay in memory until there are too many, and are then
//! appended to a *segment*. There is no log: the owner replays its own after the last [`Checkpoint`].
//! `docs/internals/pages.md` has the format and the reasons.
//!
//! 1. No result depends on what is cached, or on where pages end.
//! 2. A page's checksum is stored in its parent, so a lost write is noticed like a damaged one.
//! 3. Nothing is overwritten, and a segment never grows after a checkpoint has named it.
//! 4. A segment is deleted only if no store uses it, and no checkpoint that a restart could load.
//!
//! A store **panics** if it cannot read a page, because its caller has no result to continue with.
//! A replica contains that panic. A failed write only leaves the pages in memory.
//!
//! | file | what it does |
//! | --- | --- |
//! | `store`, `cursor`, `totals` | the interface |
//! | `tree`, `page`, `packed` | insertion, removal, splits and merges |
//! | `pager`, `segments` | one store's dirty pages, and the live bytes of its segments |
//! | `pool`, `cache`, `volume` | what all stores in a directory share |
//! | `misses` | reads that do not wait for the disk, and prefetching |
//! | `checkpoint` | saving and opening |
//! | `upkeep` | cleaning of sparse segments, and the scrub |
//!
//! Out of scope: the meaning of rows, a log of its own, real files.

mod cache;
mod checkpoint;
mod cursor;
mod misses;
mod packed;
mod page;
mod pager;
mod pool;
mod segments;
mod store;
mod totals;
mod tree;
mod upkeep;
mod volume;

pub use checkpoint::Checkpoint;
pub use cursor::{Cursor, Row};
pub use misses::Miss;
pub use pool::{Options, Pool, ReadError, Statistics};
pub use store::Store;
pub use totals::{Totals, hash};
pub use volume::{PageVolume, PendingSync, SegmentId};
