//! Assigns per-shard sequence numbers to the writes of a load, and packs them into `REPLAY` requests. A shard
//! applies each number only once, so a request can be retried on any node.

use quorate_cli::resp::{Reply, encode};
use quorate_keyspace::{Command, Replayed, Slots, slot_of};

use super::PART_BYTES;

/// How many bytes may be buffered before they must be sent.
const ROUND_BYTES: usize = 1 << 20;

pub(super) struct Batches {
    /// Distinguishes this load from other loads into the same instance.
    stream: u64,
    /// Whether the instance has Redis Cluster's rules.
    is_cluster: bool,
    shards: Vec<Shard>,
    /// The requests that are ready, each with its shard.
    requests: Vec<(usize, Vec<u8>)>,
}

#[derive(Clone, Default)]
struct Shard {
    /// The writes from number `first` on, which have not been packed into a request yet.
    batch: Vec<u8>,
    first: u64,
    next: u64,
    unconfirmed_bytes: usize,
    /// The key count in the last reply.
    keys: u64,
    used_bytes: u64,
}

impl Batches {
    pub(super) fn new(stream: u64, shards: Option<usize>) -> Self {
        let is_cluster = shards.is_some();
        let shards = vec![Shard::default(); shards.unwrap_or(1)];
        Self { stream, is_cluster, shards, requests: Vec::new() }
    }

    /// Fails if the instance could not run the write.
    pub(super) fn add(&mut self, write: &Replayed) -> Result<(), String> {
        let command = write.command()?;
        let part = |args| Replayed { args, ..*write };
        match (command.name, &write.args[..]) {
            ("set", [name, key, value, options @ ..]) if value.len() > PART_BYTES => {
                let (start, rest) = value.split_at(PART_BYTES);
                self.add(&part([&[*name, key, start], options].concat()))?;
                rest.chunks(PART_BYTES).try_for_each(|it| self.add(&part(vec![b"APPEND", key, it])))
            }
            // Split a multi-key command by key, as a Redis Cluster client does.
            ("del" | "unlink", [name, keys @ ..]) if self.is_cluster => {
                keys.iter().try_for_each(|key| self.route(command, &part(vec![name, key])))
            }
            ("mset" | "msetnx", [_, pairs @ ..]) => pairs
                .chunks(2)
                .try_for_each(|pair| self.add(&part([&[&b"SET"[..]], pair].concat()))),
            _ => self.route(command, write),
        }
    }

    fn route(&mut self, command: &Command, write: &Replayed) -> Result<(), String> {
        let count = self.shards.len();
        let mut shards = Vec::new();
        if self.is_cluster {
            if write.db > 0 {
                return Err("an instance with shards has only database 0".into());
            }
            command.check_in_cluster(&write.args)?;
            command
                .for_each_key(&write.args, |key| shards.push(Slots::shard_of(slot_of(key), count)));
            shards.dedup();
        }
        match shards[..] {
            [] => (0..count).for_each(|shard| self.push(shard, write)),
            [shard] => self.push(shard, write),
            _ => return Err("its keys are in different shards".into()),
        }
        Ok(())
    }

    fn push(&mut self, number: usize, write: &Replayed) {
        let shard = &mut self.shards[number];
        let before = shard.batch.len();
        write.encode(&mut shard.batch);
        shard.next += 1;
        shard.unconfirmed_bytes += shard.batch.len() - before;
        if shard.batch.len() >= PART_BYTES {
            self.close(number);
        }
    }

    fn close(&mut self, number: usize) {
        let slot = Slots::of_shard(number, self.shards.len()).first;
        let shard = &mut self.shards[number];
        let first = std::mem::replace(&mut shard.first, shard.next);
        let [slot, stream, first] =
            [slot.into(), self.stream, first].map(|it| it.to_string().into());
        let words = [b"REPLAY".into(), slot, stream, first, std::mem::take(&mut shard.batch)];
        self.requests.push((number, encode(&words)));
    }

    pub(super) fn is_full(&self) -> bool {
        self.shards.iter().map(|shard| shard.unconfirmed_bytes).sum::<usize>() >= ROUND_BYTES
    }

    /// Queues an empty batch for each shard, which re-enables key expiry. All writes must have been
    /// confirmed.
    pub(super) fn end(&mut self) {
        (0..self.shards.len()).for_each(|number| self.close(number));
    }

    /// The requests for all writes that have not been confirmed.
    pub(super) fn requests(&mut self) -> Vec<&[u8]> {
        for number in 0..self.shards.len() {
            if !self.shards[number].batch.is_empty() {
                self.close(number);
            }
        }
        self.requests.iter().map(|(_, request)| &request[..]).collect()
    }

    /// Handles the replies to the [`requests`](Self::requests). The requests are discarded unless one has
    /// failed.
    pub(super) fn confirm(&mut self, replies: Vec<Reply>) -> Result<(), String> {
        for ((number, _), reply) in self.requests.iter().zip(replies) {
            let numbers = Vec::from_iter(reply?.iter().flatten().flat_map(|it| it.parse::<u64>()));
            let [keys, used_bytes] = numbers[..] else { return Err("a reply is malformed".into()) };
            let shard = &mut self.shards[*number];
            shard.keys = keys;
            shard.used_bytes = used_bytes;
            shard.unconfirmed_bytes = 0;
        }
        self.requests.clear();
        Ok(())
    }

    /// The number of keys after the confirmed writes.
    pub(super) fn keys(&self) -> u64 {
        self.shards.iter().map(|shard| shard.keys).sum()
    }

    /// Estimates the `maxmemory` needed for all writes. It is split equally among the shards, so the fullest
    /// shard determines it.
    pub(super) fn memory_needed(&self) -> u64 {
        let each = self.shards.iter().map(|it| it.used_bytes + it.unconfirmed_bytes as u64);
        each.max().unwrap_or(0) * self.shards.len() as u64
    }
}
