//! Storage tests on a disk with crashes, I/O errors and corruption.

mod damage;
mod held;
mod log;
mod restarts;
mod reuse;
mod room;
mod snapshots;
mod support;
