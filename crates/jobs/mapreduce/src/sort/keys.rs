//! Chooses a record's partition, and encodes the record so that bytewise order matches the job's
//! sort order.
//!
//! If the job has a custom order, the encoded sort fields are prepended to the key. Their length is
//! appended to the value.

use super::buffer::Buffer;
use super::prefix::Prefix;
use crate::error::Result;
use crate::fields::java_hash;
use crate::job::{Job, Partitioner};
use crate::record::Source;

pub(super) struct Router<'a> {
    job: &'a Job,
    partitions: u32,
    /// The prefixes of the keys at which the ranges of a total order start.
    starts: Vec<Prefix>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> Router<'a> {
    pub(super) fn new(job: &'a Job, partitions: u32) -> Self {
        let starts = match &job.partitioner {
            Partitioner::Ranges(starts) => starts.iter().map(|start| Prefix::of(start)).collect(),
            _ => Vec::new(),
        };
        Self { job, partitions, starts, key: Vec::new(), value: Vec::new() }
    }

    #[inline]
    pub(super) fn store(&mut self, key: &[u8], value: &[u8], buffer: &mut Buffer) {
        if self.job.order.is_none() {
            return buffer.push(self.partition(key, key), key, value);
        }
        sort_key(self.job, key, &mut self.key);
        value.clone_into(&mut self.value);
        self.value.extend(((self.key.len() - key.len()) as u32).to_le_bytes());
        buffer.push(self.partition(key, &self.key), &self.key, &self.value);
    }

    #[inline]
    fn partition(&self, key: &[u8], stored_key: &[u8]) -> usize {
        let number = match &self.job.partitioner {
            _ if self.partitions == 1 => return 0,
            Partitioner::Hash => java_hash(1, key),
            Partitioner::Fields(fields) => fields.hash(key),
            Partitioner::Ranges(starts) => {
                let prefix = Prefix::of(stored_key);
                let mut count = self.starts.partition_point(|start| *start < prefix);
                if self.starts.get(count) == Some(&prefix) {
                    count +=
                        starts[count..].partition_point(|start| start.as_slice() <= stored_key);
                }
                count as u32
            }
        };
        ((number & 0x7fff_ffff) % self.partitions) as usize
    }
}

/// Replaces `out` with the bytes by which `key` is sorted.
pub(crate) fn sort_key(job: &Job, key: &[u8], out: &mut Vec<u8>) {
    out.clear();
    if let Some(order) = &job.order {
        order.encode(key, out);
    }
    out.extend_from_slice(key);
}

/// Decodes stored records back into the form in which the mapper emitted them.
pub(crate) fn restored<'a>(job: &Job, stored: Box<dyn Source + 'a>) -> Box<dyn Source + 'a> {
    if job.order.is_some() { Box::new(RestoredKeys(stored)) } else { stored }
}

struct RestoredKeys<'a>(Box<dyn Source + 'a>);

impl Source for RestoredKeys<'_> {
    fn advance(&mut self) -> Result<bool> {
        self.0.advance()
    }

    fn record(&self) -> (&[u8], &[u8]) {
        let (key, value) = self.0.record();
        let (value, fields) = value.split_last_chunk().expect("the router appends a length");
        (&key[u32::from_le_bytes(*fields) as usize..], value)
    }
}
