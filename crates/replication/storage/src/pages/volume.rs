//! The interface to the disk.

use std::io;

/// The number of a segment. A running process never uses one twice.
pub type SegmentId = u32;

/// A sync in progress. It returns `None` until it has a result, and is not called after that.
pub type PendingSync = Box<dyn FnMut() -> Option<io::Result<()>> + Send>;

/// A directory of append-only files. Reads and appends block, because a command cannot pause.
pub trait PageVolume: Send + Sync {
    /// All segments, with their sizes.
    fn list(&self) -> io::Result<Vec<(SegmentId, u64)>>;

    /// Fills the buffer, or fails.
    fn read(&self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Like [`Self::read`], unless that would wait for the disk. It then starts loading the bytes,
    /// and returns `None`.
    fn try_read(
        &self,
        segment: SegmentId,
        offset: u64,
        buffer: &mut [u8],
    ) -> Option<io::Result<()>> {
        Some(self.read(segment, offset, buffer))
    }

    /// Writes at the end of a segment, without a sync. Offset 0 creates the segment.
    fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Starts making these segments and their names durable.
    fn sync(&self, segments: Vec<SegmentId>) -> PendingSync;

    /// Deletes a segment, if it exists. A crash may undo this.
    fn remove(&self, segment: SegmentId);

    /// The space that further segments should take at most.
    fn free_bytes(&self) -> u64;
}
