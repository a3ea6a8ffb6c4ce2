//! Chunk files: their layout, and the blocking jobs that read and write them through a [`Volume`].

mod job;
mod layout;
mod volume;

pub use job::{DiskDone, DiskJob};
pub(crate) use job::{Done, Purpose, Resized, Work};
pub use layout::{HEADER_BYTES, file_name};
pub(crate) use layout::{Verified, staged_name};
pub use volume::{Space, Volume};
