//! The snapshot's format. Each job is followed by its tasks, and the totals come last.
//!
//! ```text
//! version 4 | item ...
//! item   tag 1 | length 4 | JSON          tags 0 to 3: a task of that kind; 4: a job; 5: the totals
//! ```

use std::collections::VecDeque;
use std::io::Read;
use std::sync::Arc;

use quorate_contracts::{BadSnapshot, Items, Progress};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::job::Job;
use crate::command::to_json;

const VERSION: u32 = 1;
const JOB: u8 = 4;
const TOTALS: u8 = 5;

/// The part of the state that does not belong to any job.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) applied: u64,
    pub(super) submitted: u64,
    pub(super) failed: u64,
}

/// A snapshot in progress. Jobs are shared with the live state and copied on write.
#[derive(Debug, Default)]
pub(super) struct Writer {
    totals: Totals,
    jobs: VecDeque<Arc<Job>>,
    has_begun: bool,
    /// The next task to write, or `None` if the current job itself has not
    /// been written yet.
    next: Option<Position>,
}

impl Writer {
    pub(super) fn new(totals: Totals, jobs: VecDeque<Arc<Job>>) -> Self {
        Self { totals, jobs, ..Self::default() }
    }

    pub(super) fn write(&mut self, bytes: usize, out: &mut Vec<u8>) -> Progress {
        let end = out.len().saturating_add(bytes);
        if !std::mem::replace(&mut self.has_begun, true) {
            out.extend(VERSION.to_be_bytes());
        }
        while let Some(job) = self.jobs.front() {
            self.next = write_part(job, self.next, out);
            if self.next.is_none() {
                self.jobs.pop_front();
            }
            if out.len() >= end {
                return Progress::More;
            }
        }
        write_item(TOTALS, &to_json(&self.totals), out);
        Progress::Done
    }
}

/// Identifies a task within its job.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Position {
    kind: usize,
    number: usize,
}

/// Writes one part of a job, and returns the position of the next part.
fn write_part(job: &Job, part: Option<Position>, out: &mut Vec<u8>) -> Option<Position> {
    let Some(Position { kind, number }) = part else {
        write_item(JOB, &to_json(job), out);
        return Some(Position { kind: 0, number: 0 });
    };
    let Some(task) = job.phases.get(kind)?.tasks.get(number) else {
        return Some(Position { kind: kind + 1, number: 0 });
    };
    write_item(kind as u8, &to_json(task), out);
    Some(Position { kind, number: number + 1 })
}

fn write_item(tag: u8, json: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    out.extend((json.len() as u32).to_be_bytes());
    out.extend(json);
}

#[derive(Debug, Default)]
pub(super) struct Reader {
    items: Items,
    jobs: Vec<Job>,
}

impl Reader {
    /// Reads about `bytes` bytes. Returns the state once it is complete.
    pub(super) fn read(
        &mut self,
        input: &mut dyn Read,
        bytes: usize,
    ) -> Result<Option<(Totals, Vec<Job>)>, BadSnapshot> {
        if self.items.taken() == 0 {
            let found = self.items.next(input, |it| it.u32())?;
            if found != VERSION {
                return Err(BadSnapshot::Version { found, known: VERSION });
            }
        }
        let end = self.items.taken().saturating_add(bytes);
        while self.items.taken() <= end {
            let (tag, json) = self.items.next(input, |it| Ok((it.u8()?, it.bytes()?.to_vec())))?;
            match (tag, self.jobs.last_mut()) {
                (..JOB, Some(job)) => job.phases[usize::from(tag)].push(parse(&json)?),
                (JOB, _) => self.jobs.push(parse(&json)?),
                (TOTALS, _) => {
                    self.items.end(input)?;
                    return Ok(Some((parse(&json)?, std::mem::take(self).jobs)));
                }
                _ => return Err(BadSnapshot::Malformed("an unexpected item")),
            }
        }
        Ok(None)
    }
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, BadSnapshot> {
    serde_json::from_slice(json).map_err(|_| BadSnapshot::Malformed("an item is not valid"))
}
