//! A queue of whole records that are being written to a disk. A record is durable only after all records
//! before it.

use std::collections::VecDeque;

use quorate_contracts::Random;

/// Records that are not yet durable. One write at a time takes all that are queued.
#[derive(Debug)]
pub struct WriteQueue<T> {
    in_flight: Vec<T>,
    /// The records that wait for the next write.
    pub queued: VecDeque<T>,
}

impl<T> Default for WriteQueue<T> {
    fn default() -> Self {
        Self { in_flight: Vec::new(), queued: VecDeque::new() }
    }
}

impl<T> WriteQueue<T> {
    /// All records, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.in_flight.iter().chain(&self.queued)
    }

    /// Starts a write. Returns false if one is in flight, or if nothing is queued.
    pub fn begin(&mut self) -> bool {
        let begins = self.in_flight.is_empty() && !self.queued.is_empty();
        if begins {
            self.in_flight.extend(self.queued.drain(..));
        }
        begins
    }

    /// Completes the write in flight, and returns its records.
    pub fn complete(&mut self) -> Vec<T> {
        std::mem::take(&mut self.in_flight)
    }

    /// Simulates a crash. Returns the survivors, which are a prefix of the write in flight.
    pub fn crash(&mut self, random: &mut Random) -> Vec<T> {
        self.queued.clear();
        self.in_flight.truncate(random.below(self.in_flight.len() as u64 + 1) as usize);
        self.complete()
    }
}
