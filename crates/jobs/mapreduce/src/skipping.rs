//! Finds and skips bad input records, which are identified by their position in the task's input
//! (MapReduce, §4.6).
//!
//! A command buffers its input, so the task cannot tell which record caused a crash. Bisecting the
//! input finds that record without any help from the command. In a reduce task, all values of a key
//! count as one record.

use std::ops::Range;

use quorate_jobs::Kind;
use quorate_jobs::task::Assignment;

use crate::error::Result;
use crate::record::Source;

/// A source that yields a range of records, except for those on the skip list.
pub(crate) struct Selection<'a> {
    source: Box<dyn Source + 'a>,
    range: Range<u64>,
    skip: &'a [u64],
    /// The current key, if this is a reduce task.
    key: Option<Vec<u8>>,
    /// How many records have been numbered so far.
    pub(crate) numbered: u64,
    /// How many records have been passed on.
    pub(crate) passed: u64,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(
        source: Box<dyn Source + 'a>,
        task: &'a Assignment,
        range: Range<u64>,
    ) -> Self {
        let key = (task.id.kind == Kind::Reduce).then(Vec::new);
        Self { source, range, skip: &task.skip, key, numbered: 0, passed: 0 }
    }

    fn number_current(&mut self) -> u64 {
        if let Some(previous) = &mut self.key {
            let key = self.source.record().0;
            if self.numbered > 0 && key == previous {
                return self.numbered - 1;
            }
            key.clone_into(previous);
        }
        self.numbered += 1;
        self.numbered - 1
    }
}

impl Source for Selection<'_> {
    fn advance(&mut self) -> Result<bool> {
        while self.numbered <= self.range.end && self.source.advance()? {
            let number = self.number_current();
            if self.range.contains(&number) && self.skip.binary_search(&number).is_err() {
                self.passed += 1;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn record(&self) -> (&[u8], &[u8]) {
        self.source.record()
    }
}

/// Searches `count` records for the first one that is enough on its own to make the user's code
/// fail.
pub(crate) fn bisect(
    count: u64,
    fails: impl Fn(Range<u64>) -> Result<bool>,
) -> Result<Option<u64>> {
    let mut suspects = 0..count;
    while suspects.end - suspects.start > 1 {
        let middle = suspects.start.midpoint(suspects.end);
        if fails(suspects.start..middle)? {
            suspects.end = middle;
        } else {
            suspects.start = middle;
        }
    }
    Ok((count > 0 && fails(suspects.clone())?).then_some(suspects.start))
}
