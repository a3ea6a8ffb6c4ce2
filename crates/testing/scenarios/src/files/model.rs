//! Checks the guarantees in the GFS consistency table (GFS-9). Every write has a unique body, so
//! the data returned by a read can be traced back to specific writes.
//!
//! | after | GFS promises | checked here |
//! | --- | --- | --- |
//! | serial writes | defined | the file is the latest write |
//! | concurrent writes | consistent but undefined | the file is one complete write that has not been superseded |
//! | record appends | defined, interspersed with inconsistent | each record appears once, at its offset, with no gaps |
//! | a failure | inconsistent | a refused write never appears; one with an unknown outcome appears in full or not at all |

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Random, Time};

use crate::Failure;
use crate::report::ensure;

pub(super) const BODY_BYTES_MAX: u64 = 250_000;

/// Returns pseudorandom bytes.
pub(super) fn noise(length: usize) -> Bytes {
    let mut random = Random::new(0);
    let mut bytes = Vec::new();
    while bytes.len() < length {
        bytes.extend_from_slice(&random.next_u64().to_le_bytes());
    }
    Bytes::from(bytes).slice(..length)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum File {
    /// Each write replaces the content.
    Whole(u64),
    /// Each write is appended.
    Log(u64),
}

impl File {
    pub(super) fn path(self) -> String {
        match self {
            Self::Whole(number) => format!("/file{number}"),
            Self::Log(number) => format!("/log{number}"),
        }
    }
}

pub(super) struct Write {
    pub(super) file: File,
    pub(super) body: Bytes,
    began: Time,
    /// The time at which the write was first acknowledged or read, and its offset in the file.
    seen: Option<(Time, u64)>,
    is_refused: bool,
}

impl Write {
    fn is_seen_before(&self, time: Time) -> bool {
        self.seen.is_some_and(|(at, _)| at < time)
    }
}

pub(super) struct Model {
    noise: Bytes,
    pub(super) writes: Vec<Write>,
}

impl Model {
    pub(super) fn new() -> Self {
        Self { noise: noise(BODY_BYTES_MAX as usize + 1_000), writes: Vec::new() }
    }

    /// Records a new write and returns its number. The write's body starts with that number.
    pub(super) fn begin(&mut self, began: Time, file: File, length: u64) -> usize {
        let number = self.writes.len();
        let filler = &self.noise[number % 1_000..][..length as usize];
        let body = [&(number as u32).to_be_bytes(), filler].concat().into();
        self.writes.push(Write { file, body, began, seen: None, is_refused: false });
        number
    }

    pub(super) fn refuse(&mut self, number: usize) -> Result<(), Failure> {
        self.writes[number].is_refused = true;
        self.check_refusal(number)
    }

    fn check_refusal(&self, number: usize) -> Result<(), Failure> {
        let Write { file, seen, is_refused, .. } = self.writes[number];
        ensure(!is_refused || seen.is_none(), "a refused write has no effect", || {
            format!("write {number} is in {file:?}")
        })
    }

    /// Records that a write was acknowledged, or that a read returned it.
    pub(super) fn see(&mut self, now: Time, number: usize, offset: u64) -> Result<(), Failure> {
        let (_, first) = *self.writes[number].seen.get_or_insert((now, offset));
        ensure(first == offset, "exactly once", || {
            format!("write {number} is at {first} and at {offset}")
        })?;
        self.check_refusal(number)
    }

    pub(super) fn read(
        &mut self,
        began: Time,
        now: Time,
        file: File,
        content: &[u8],
    ) -> Result<(), Failure> {
        let found = self.parse(file, content)?;
        found.iter().try_for_each(|(offset, number)| self.see(now, *number, *offset))?;
        let is_reflected = |number: usize, write: &Write| match file {
            File::Log(_) => {
                write.seen.is_some_and(|(_, offset)| found.get(&offset) == Some(&number))
            }
            File::Whole(_) => {
                found.get(&0).is_some_and(|it| !self.writes[*it].is_seen_before(write.began))
            }
        };
        for (number, write) in self.writes.iter().enumerate() {
            let is_due = write.file == file && write.is_seen_before(began);
            ensure(!is_due || is_reflected(number, write), "reads are up to date", || {
                format!("a read of {file:?} misses write {number}")
            })?;
        }
        Ok(())
    }

    /// Splits a file's content into complete writes, keyed by offset.
    fn parse(&self, file: File, content: &[u8]) -> Result<BTreeMap<u64, usize>, Failure> {
        let mut found = BTreeMap::new();
        let mut offset = 0;
        while let rest @ [_, ..] = &content[offset..] {
            let number =
                rest.first_chunk().map_or(usize::MAX, |it| u32::from_be_bytes(*it) as usize);
            let is_whole = self
                .writes
                .get(number)
                .is_some_and(|it| it.file == file && rest.starts_with(&it.body));
            ensure(is_whole, "every region is defined", || {
                format!("{file:?} has no whole write at {offset}")
            })?;
            found.insert(offset as u64, number);
            offset += self.writes[number].body.len();
        }
        Ok(found)
    }
}
