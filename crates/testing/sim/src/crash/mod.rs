//! The crash model, which decides how much unsynced data survives a power loss. Every simulated disk and
//! volume keeps its data in these types, and adds only its own interface, latency and errors.
//!
//! | file | what a crash does |
//! | --- | --- |
//! | `file` | loses, reorders and tears sectors, and damages appended bytes |
//! | `directory` | undoes any subset of the changes to names |
//! | `write_queue` | keeps a prefix of whole records, as a log with checksums does on such files |

mod directory;
mod file;
#[cfg(test)]
mod tests;
mod write_queue;

pub use directory::Directory;
pub use file::{Damage, File, SECTOR_BYTES};
pub use write_queue::WriteQueue;

/// The probabilities of a crash's effects, in parts per million.
#[derive(Clone, Copy, Debug)]
pub struct CrashFaults {
    /// An unsynced sector is partly written.
    pub torn_ppm: u32,
    /// A file's unsynced appends survive or suffer [`Damage`] as a whole, not sector by sector.
    pub whole_tail_ppm: u32,
    /// An unsynced new name is lost.
    pub lost_name_ppm: u32,
}

impl CrashFaults {
    /// Each sector and each name survives independently, and sectors tear at this rate.
    pub const fn torn(torn_ppm: u32) -> Self {
        Self { torn_ppm, whole_tail_ppm: 0, lost_name_ppm: 500_000 }
    }
}
