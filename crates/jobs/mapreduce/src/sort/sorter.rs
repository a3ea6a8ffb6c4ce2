//! Partitions, sorts, combines and spills the output of a map.
//!
//! The combiner's output is sorted again, so a single combiner process can handle all partitions of
//! a spill. The combiner may also write its results in any order, as scripts that use a hash table
//! do.

use std::path::Path;

use super::buffer::Buffer;
use super::keys::{Router, restored};
use super::merge::{Merge, narrow};
use super::run::{Run, RunWriter};
use crate::context::Context;
use crate::error::Result;
use crate::job::Step;
use crate::record::{Sink, Source};
use crate::steps::{self, Role};

/// With at least this many spills, the combiner also runs on the merged output, as in Hadoop.
const SPILLS_TO_COMBINE: usize = 3;

pub(crate) struct MapOutput<'a> {
    mapped: Sorter<'a>,
    combined: Sorter<'a>,
    combines: usize,
}

impl<'a> MapOutput<'a> {
    pub(crate) fn new(context: &'a Context<'a>) -> Self {
        // Use at most half of the task's memory, and leave the rest for the mapper.
        let bytes =
            context.job.sort_bytes.min(context.order.memory_bytes / 2).min(Buffer::BYTES_MAX)
                as usize;
        let combined = if context.job.combiner.is_some() { bytes / 3 } else { 0 };
        Self {
            mapped: Sorter::new(context, bytes - combined),
            combined: Sorter::new(context, combined),
            combines: 0,
        }
    }

    /// Writes the map's output file, and returns the size of each partition.
    pub(crate) fn finish(mut self) -> Result<Vec<u64>> {
        let context = self.mapped.context;
        let Some(combiner) = &context.job.combiner else { return self.mapped.finish() };
        self.mapped.combine(combiner, &mut self.combined)?;
        if self.combines + 1 < SPILLS_TO_COMBINE {
            return self.combined.finish();
        }
        self.combined.combine(combiner, &mut self.mapped)?;
        self.mapped.finish()
    }
}

impl Sink for MapOutput<'_> {
    #[inline]
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if self.mapped.is_full()
            && let Some(combiner) = &self.mapped.context.job.combiner
        {
            self.combines += 1;
            self.mapped.combine(combiner, &mut self.combined)?;
        }
        self.mapped.put(key, value)
    }
}

struct Sorter<'a> {
    context: &'a Context<'a>,
    router: Router<'a>,
    buffer: Buffer,
    bytes_max: usize,
    /// For each spill, one run per partition.
    spills: Vec<Vec<Run>>,
    records: u64,
}

impl<'a> Sorter<'a> {
    fn new(context: &'a Context<'a>, bytes_max: usize) -> Self {
        let partitions = context.order.assignment.reduces;
        let router = Router::new(context.job, partitions);
        let buffer = Buffer::new(partitions as usize);
        Self { context, router, buffer, bytes_max, spills: Vec::new(), records: 0 }
    }

    fn partitions(&self) -> usize {
        self.context.order.assignment.reduces as usize
    }

    fn is_full(&self) -> bool {
        self.buffer.bytes() > self.bytes_max
    }

    fn spill(&mut self) -> Result<()> {
        self.buffer.sort();
        let mut writer = RunWriter::create(self.context, None)?;
        let runs = (0..self.partitions()).map(|at| writer.write(&mut self.buffer.partition(at)));
        self.spills.push(runs.collect::<Result<_>>()?);
        self.buffer.clear();
        Ok(())
    }

    /// Prepares for reading: afterwards the records are either all in the buffer or all in spills.
    fn seal(&mut self) -> Result<()> {
        if self.spills.is_empty() {
            self.buffer.sort();
        } else {
            self.spill()?;
            // Free the buffer to make memory available for the merge.
            self.buffer = Buffer::new(self.partitions());
        }
        Ok(())
    }

    fn partition(&self, at: usize) -> Result<Box<dyn Source + '_>> {
        if self.spills.is_empty() {
            return Ok(Box::new(self.buffer.partition(at)));
        }
        let runs = narrow(self.context, self.spills.iter().map(|runs| runs[at].clone()).collect())?;
        Ok(Box::new(Merge::open(&runs, &self.context.progress)?))
    }

    /// Moves all records through the combiner into `target`.
    fn combine(&mut self, combiner: &Step, target: &mut Self) -> Result<()> {
        if self.records == 0 {
            return Ok(());
        }
        self.seal()?;
        let context = self.context;
        let before = target.records;
        let all = Box::new(AllPartitions { sorter: self, at: 0, current: self.partition(0)? });
        steps::run(context, combiner, Role::Combiner, &mut *restored(context.job, all), target)?;
        context.count("Combine input records", std::mem::take(&mut self.records));
        context.count("Combine output records", target.records - before);
        self.buffer.clear();
        self.spills.clear();
        Ok(())
    }

    fn finish(mut self) -> Result<Vec<u64>> {
        self.seal()?;
        let path: &Path = &self.context.order.map_output;
        let mut writer = RunWriter::create(self.context, Some(path))?;
        // Output that fits into the buffer stays in the page cache. The node writes it back later.
        writer.syncs = !self.spills.is_empty();
        let lengths = (0..self.partitions())
            .map(|at| Ok(writer.write(&mut *self.partition(at)?)?.length()))
            .collect();
        self.buffer.recycle();
        lengths
    }
}

impl Sink for Sorter<'_> {
    #[inline]
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if self.is_full() {
            self.spill()?;
        }
        self.records += 1;
        self.router.store(key, value, &mut self.buffer);
        Ok(())
    }
}

struct AllPartitions<'a> {
    sorter: &'a Sorter<'a>,
    at: usize,
    current: Box<dyn Source + 'a>,
}

impl Source for AllPartitions<'_> {
    fn advance(&mut self) -> Result<bool> {
        while !self.current.advance()? {
            self.at += 1;
            if self.at == self.sorter.partitions() {
                return Ok(false);
            }
            self.current = self.sorter.partition(self.at)?;
        }
        Ok(true)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        self.current.record()
    }
}
