//! Writes and deletes large files without stalling the log's syncs on the same disk.
//!
//! A sync waits for the disk's queue. That queue grows when the kernel writes back a gigabyte of
//! dirty pages at once, and when it discards the blocks of a large deleted file. The functions here
//! split both kinds of work into small steps.
//!
//! | file | what it does |
//! | --- | --- |
//! | [`direct`] | writes that bypass the page cache |
//! | `gate/` | throttles the steps while they delay a log |
//! | `rename` | replaces a file of any size in one step |
//! | `shared` | memory that a node shares with its child processes |
//! | [`text`] | reads users' text files, and refuses a large one |
//!
//! Out of scope: a fixed limit on the rate.

pub mod direct;
mod gate;
mod rename;
mod shared;
pub mod text;

use std::fs::File;
use std::fs::TryLockError::WouldBlock;
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Advice, fadvise};

pub use gate::{
    LogGate, has_urgent_neighbour, join_gates, mark_bulk_thread, path_of_gates, step,
    waited_at_gates,
};
pub use rename::{rename_durably, sync_parent, write_then_rename};
pub use shared::{create_shared, map_shared};

/// The size of one step. On ext4 mounted with `discard`, freeing 64 MiB stalls all syncs for 35 ms,
/// whereas freeing this amount stalls them for 1 ms.
pub const STEP_BYTES: u64 = 1 << 20;

/// Starts writing a range of a file to disk, without waiting for it.
fn start_write_back(file: &File, range: Range<u64>) {
    if let Some(length) = NonZero::new(range.end - range.start) {
        // On Linux, `DontNeed` starts the write-back of dirty pages without evicting them from the
        // page cache.
        _ = fadvise(file, range.start, Some(length), Advice::DontNeed);
    }
}

/// Writes a range of a file to disk. It waits for the disk only while the gate is narrow, that is, throttling
/// bulk I/O.
pub fn write_back(file: &File, range: Range<u64>) -> io::Result<()> {
    step(file, range.end - range.start, |is_narrow| {
        if is_narrow {
            return file.sync_data();
        }
        start_write_back(file, range);
        Ok(())
    })
}

/// [Writes back](write_back) each step that an append has completed. Call this after every append.
/// A file that is smaller than one step stays in memory.
pub fn write_behind(file: &File, appended: Range<u64>) -> io::Result<()> {
    let steps = completed_steps(appended);
    if steps.is_empty() { Ok(()) } else { write_back(file, steps) }
}

/// Like [`write_behind`], but always waits for the disk. Use this for a writer that is faster than the
/// disk, because it would otherwise fill the disk's queue and cache.
pub fn sync_behind(file: &File, appended: Range<u64>) -> io::Result<()> {
    let Range { start, end } = completed_steps(appended);
    if start == end { Ok(()) } else { step(file, end - start, |_| file.sync_data()) }
}

/// The whole steps that an append has completed.
pub fn completed_steps(appended: Range<u64>) -> Range<u64> {
    let round_down = |offset| offset - offset % STEP_BYTES;
    round_down(appended.start)..round_down(appended.end)
}

/// Truncates a file in small steps.
pub fn shrink(file: &File, to: u64) -> io::Result<()> {
    let mut bytes = file.metadata()?.len();
    while bytes > to {
        bytes = bytes.saturating_sub(STEP_BYTES).max(to);
        step(file, STEP_BYTES, |_| file.set_len(bytes))?;
    }
    Ok(())
}

/// Opens a file so that it is not truncated while it is open, even if it is deleted meanwhile.
pub fn open_pinned(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    if matches!(file.try_lock_shared(), Err(WouldBlock)) || is_deleted(&file) {
        return Err(io::ErrorKind::NotFound.into());
    }
    Ok(file)
}

fn is_deleted(file: &File) -> bool {
    file.metadata().is_ok_and(|found| found.nlink() == 0)
}

/// Frees the space of a deleted file in small steps. A file that still has a name, or a reader from
/// [`open_pinned`], is left alone. Errors are ignored, because closing the file frees the rest.
pub fn free_deleted(file: File) {
    if is_deleted(&file) && file.try_lock().is_ok() {
        _ = shrink(&file, 0);
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn consecutive_appends_complete_each_step_once() {
        const STEP: u64 = STEP_BYTES;
        for (appended, completed) in [
            (0..STEP - 1, 0..0),
            (STEP - 1..STEP, 0..STEP),
            (STEP..STEP + 1, STEP..STEP),
            (STEP + 1..4 * STEP + 1, STEP..4 * STEP),
        ] {
            assert_eq!(completed_steps(appended), completed);
        }
    }

    #[test]
    fn a_pinned_file_stays_whole() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("pinned");
        fs::write(&path, "whole").unwrap();
        let reader = open_pinned(&path);
        let writer = File::options().write(true).open(&path);
        fs::remove_file(path).unwrap();
        free_deleted(writer.unwrap());
        assert_eq!(io::read_to_string(reader.unwrap()).unwrap(), "whole");
    }

    #[test]
    fn a_file_is_freed_only_after_its_last_name_is_deleted() {
        let scratch = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| scratch.path().join(name));
        let file = File::create(&first).unwrap();
        file.set_len(3 * STEP_BYTES + 1).unwrap();
        fs::hard_link(&first, &second).unwrap();
        for (name, bytes_left) in [(first, 3 * STEP_BYTES + 1), (second, 0)] {
            fs::remove_file(name).unwrap();
            free_deleted(file.try_clone().unwrap());
            assert_eq!(file.metadata().unwrap().len(), bytes_left);
        }
    }
}
