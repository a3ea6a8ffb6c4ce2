//! Storage tests on a disk with crashes, I/O errors and corruption.

mod damage;
mod disk_full;
mod log;
mod restarts;
mod retention;
mod reuse;
mod shortages;
mod snapshots;
mod support;
