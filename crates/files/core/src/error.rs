//! Errors caused by cluster failures. Namespace errors, such as a missing file, are returned as
//! ordinary outcomes instead.

use quorate_namespace::ChunkId;
use thiserror::Error;

/// Why a request failed. Every error but [`Unknown`](Self::Unknown) means that nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Error {
    /// The change may or may not take effect.
    #[error("the masters did not confirm the change, so it may or may not have happened")]
    Unknown,
    /// A majority of the masters cannot be reached.
    #[error("the masters have no leader; check that a majority of them is running")]
    NoLeader,
    /// A queue is full.
    #[error("the server has too many requests in progress; try again later")]
    Busy,
    /// The servers that have the bytes do not answer in time, are out of descriptors or memory, or their disks hang.
    #[error(
        "the chunkservers that have the data are down, overloaded or short of descriptors or memory, or their disks hang; \
         see `quorate fs health` and try again later"
    )]
    Shortage,
    /// A record or a command exceeds its limit.
    #[error("the request is too large; split it into smaller ones")]
    TooLarge,
    /// Too few chunkservers are up and have a working disk.
    #[error("a write needs {needed} working chunkservers, found {found}; see `quorate fs health`")]
    TooFewServers {
        /// The smallest acceptable number of replicas.
        needed: u8,
        /// The number of chunkservers that can accept a replica.
        found: u8,
    },
    /// Too few chunkservers have free space.
    #[error(
        "no space left on the chunkservers' disks; add disks, or delete files and then empty the trash \
         with `quorate fs trash --empty`. Snapshots also keep deleted files"
    )]
    NoSpace,
    /// The disks are nearly full, but coding is about to free space.
    #[error(
        "the chunkservers' disks are nearly full, and erasure coding is freeing space; try again later"
    )]
    FreeingSpace,
    /// Writes to the replicas kept failing, or a chunk's lease expired before the write was
    /// committed.
    #[error("the chunkservers did not complete the write; see `quorate fs health` and try again")]
    Interrupted,
    /// No replica could supply the bytes.
    #[error("no intact replica of chunk {} can be reached; see `quorate fs fsck`", .0.0)]
    Unreadable(ChunkId),
}
