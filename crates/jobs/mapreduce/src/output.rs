//! Writes a task's output lines to a file in the attempt's own folder.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use quorate_bulk::{shrink, sync_behind};

use crate::context::Context;
use crate::error::{IoContext, Result};
use crate::job::{Compression, Job, Step};
use crate::record::Sink;
use crate::storage::NewFile;

const WRITE_BYTES: usize = 256 << 10;

pub(crate) fn part_name(job: &Job, task: u32) -> String {
    format!("part-{task:05}{}", job.output.compression.map_or("", Compression::suffix))
}

pub(crate) struct Part<'a> {
    context: &'a Context<'a>,
    path: String,
    /// The output file, which is created on the first write.
    file: Option<Box<dyn NewFile>>,
    /// A local file that buffers the output of user code. A direct upload could time out if the
    /// user code paused for too long.
    spool: Option<File>,
    batch: Vec<u8>,
    records: u64,
}

impl<'a> Part<'a> {
    pub(crate) fn new(context: &'a Context<'a>, writer: &Step) -> Result<Self> {
        let name = part_name(context.job, context.order.assignment.id.task);
        let path = format!("{}/{name}", context.output_folder());
        let spool = match writer {
            Step::Builtin(_) => None,
            _ => Some(File::create_new(context.spill_path()).doing("buffer", &path)?),
        };
        Ok(Self { context, path, file: None, spool, batch: Vec::new(), records: 0 })
    }

    /// Makes the file durable, and returns the number of records written.
    pub(crate) fn finish(mut self) -> Result<u64> {
        if self.records > 0 || !self.context.job.output.is_lazy {
            self.flush()?;
            self.upload_spool()?;
        }
        self.file.map_or(Ok(()), NewFile::finish).doing("write", &self.path)?;
        Ok(self.records)
    }

    fn upload_spool(&mut self) -> Result<()> {
        let Some(mut spool) = self.spool.take() else { return Ok(()) };
        spool.rewind().doing("buffer", &self.path)?;
        loop {
            let count = (&spool)
                .take(WRITE_BYTES as u64)
                .read_to_end(&mut self.batch)
                .doing("buffer", &self.path)?;
            self.flush()?;
            if count == 0 {
                return shrink(&spool, 0).doing("buffer", &self.path);
            }
        }
    }

    fn flush(&mut self) -> Result<()> {
        match &mut self.spool {
            Some(spool) => append(spool, &self.batch).doing("buffer", &self.path)?,
            None => self.upload()?,
        }
        self.context.progress.touch();
        self.batch.clear();
        Ok(())
    }

    fn upload(&mut self) -> Result<()> {
        let file = self.file.take().map_or_else(|| self.create(), Ok)?;
        self.file.insert(file).write_all(&self.batch).doing("write", &self.path)?;
        self.context.count_in(
            "File Output Format Counters",
            "Bytes Written",
            self.batch.len() as i64,
        );
        Ok(())
    }

    fn create(&self) -> Result<Box<dyn NewFile>> {
        let settings = &self.context.job.output;
        let storage = self.context.host.storage;
        let file = storage.create(&self.path, settings.replication).doing("create", &self.path)?;
        Ok(match settings.compression {
            Some(compression) => compression.writer(file),
            None => file,
        })
    }
}

fn append(spool: &mut File, bytes: &[u8]) -> io::Result<()> {
    let start = spool.stream_position()?;
    spool.write_all(bytes)?;
    sync_behind(spool, start..start + bytes.len() as u64)
}

impl Sink for Part<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.batch.extend_from_slice(key);
        match &self.context.job.output.separator {
            Some(separator) => self.batch.extend_from_slice(separator.as_bytes()),
            None if value.is_empty() => {}
            None => self.batch.push(b'\t'),
        }
        self.batch.extend_from_slice(value);
        self.batch.push(b'\n');
        self.records += 1;
        if self.batch.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }
}
