//! The files of a durable replica: `checkpoint`, and segments `log.N` whose entries follow turn N.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::PathBuf;

use quorate_bulk::{STEP_BYTES, free_deleted, sync_behind};
use quorate_contracts::WireFormat;
use quorate_replication::{Batch, Checkpoint, Epoch, Stored};

use super::format;

const CHECKPOINT: &str = "checkpoint";
/// A segment grows by this many zeros, so that most syncs do not have to change its metadata.
const GROWTH_BYTES: usize = 256 << 10;

pub(super) struct Directory {
    path: PathBuf,
    handle: File,
}

impl Directory {
    /// Waits until an earlier replica, which may have outlived its node, has exited.
    pub(super) fn open(path: PathBuf) -> io::Result<Self> {
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .or_else(|error| if path.is_dir() { Ok(()) } else { Err(error) })?;
        let handle = File::open(&path)?;
        handle.lock()?;
        Ok(Self { path, handle })
    }

    pub(super) fn epoch(&self) -> io::Result<Option<Epoch>> {
        match File::open(self.path.join(CHECKPOINT)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            file => Ok(Some(format::read_head(file?)?.epoch)),
        }
    }

    /// Loads the checkpoint and the log. It also syncs them, because a killed process may have left them in
    /// the page cache.
    pub(super) fn load(&self) -> io::Result<Stored> {
        let checkpoint = format::decode_checkpoint(&fs::read(self.path.join(CHECKPOINT))?.into())?;
        let mut batches = Vec::new();
        for (_, path) in self.segments()? {
            File::open(&path)?.sync_data()?;
            batches.extend(format::decode_segment(&fs::read(path)?.into())?);
        }
        self.handle.sync_all()?;
        Ok(Stored { checkpoint, batches })
    }

    fn segments(&self) -> io::Result<Vec<(u64, PathBuf)>> {
        let mut segments = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let (name, path) = entry.map(|it| (it.file_name(), it.path()))?;
            let after = name.to_str().and_then(|name| name.strip_prefix("log.")?.parse().ok());
            segments.extend(after.zip(Some(path)));
        }
        segments.sort();
        Ok(segments)
    }

    /// The old log must be durably deleted before the new checkpoint exists, because it may come from another
    /// history.
    pub(super) fn replace(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        self.delete(self.segments()?.iter().rev())?;
        File::open(self.path.join(".."))?.sync_all()?;
        self.write_checkpoint(checkpoint)
    }

    pub(super) fn compact(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        self.write_checkpoint(checkpoint)?;
        let segments = self.segments()?;
        let needed = segments.iter().rposition(|(after, _)| *after <= checkpoint.turns);
        self.delete(segments[..needed.unwrap_or(0)].iter())
    }

    fn delete<'a>(&self, segments: impl Iterator<Item = &'a (u64, PathBuf)>) -> io::Result<()> {
        for (_, path) in segments {
            let file = File::options().write(true).open(path)?;
            fs::remove_file(path)?;
            self.handle.sync_all()?;
            free_deleted(file);
        }
        Ok(())
    }

    fn write_checkpoint(&self, checkpoint: &Checkpoint) -> io::Result<()> {
        let path = self.path.join(CHECKPOINT);
        let aside = self.path.join("checkpoint.new");
        let file = File::create(&aside)?;
        let mut at = 0;
        for piece in format::encode_checkpoint(checkpoint)
            .iter()
            .flat_map(|it| it.chunks(STEP_BYTES as usize))
        {
            file.write_all_at(piece, at)?;
            sync_behind(&file, at..at + piece.len() as u64)?;
            at += piece.len() as u64;
        }
        file.sync_data()?;
        let old = File::options().write(true).open(&path);
        fs::rename(aside, path)?;
        self.handle.sync_all()?;
        old.into_iter().for_each(free_deleted);
        Ok(())
    }

    /// A segment of the same name holds at most a torn frame.
    pub(super) fn create_segment(&self, after: u64) -> io::Result<Segment> {
        let file = File::create(self.path.join(format!("log.{after}")))?;
        self.handle.sync_all()?;
        Ok(Segment { file, used: 0 })
    }
}

pub(super) struct Segment {
    file: File,
    used: usize,
}

impl Segment {
    pub(super) fn append(&mut self, batch: &Batch) -> io::Result<()> {
        let at = self.used;
        let mut frame = format::frame(&batch.encoded(), self.used);
        self.used += frame.len();
        if self.used > at.next_multiple_of(GROWTH_BYTES) {
            frame.resize(self.used.next_multiple_of(GROWTH_BYTES) - at, 0);
        }
        self.file.write_all_at(&frame, at as u64)?;
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_deletes_only_the_segments_that_it_covers() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("disk");
        let directory = Directory::open(path).unwrap();
        let mut checkpoint = Checkpoint::default().with_state("state".into());
        assert_eq!(directory.epoch().unwrap(), None);
        directory.replace(&checkpoint).unwrap();
        let batches = [0, 9, 20].map(|after| Batch { after, entries: "entries".into() });
        for batch in &batches {
            directory.create_segment(batch.after).unwrap().append(batch).unwrap();
        }
        checkpoint.turns = 19;
        checkpoint.epoch = Epoch(4);
        directory.compact(&checkpoint).unwrap();
        assert_eq!(directory.epoch().unwrap(), Some(Epoch(4)));
        assert_eq!(directory.load().unwrap().batches, batches[1..]);
        directory.replace(&checkpoint).unwrap();
        assert_eq!(directory.load().unwrap(), Stored { checkpoint, batches: Vec::new() });
    }
}
