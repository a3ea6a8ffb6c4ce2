//! The newest published messages. A subscriber that resumes here receives those that it has missed, or is
//! disconnected if some of them are gone. Nothing is kept while no gateway's client has used the log.

use std::collections::VecDeque;

use quorate_contracts::LogIndex;
use quorate_keyspace::Event;

const BYTES_MAX: usize = 4 << 20;
/// The memory for a message, apart from its channel and its payload.
const OVERHEAD_BYTES: usize = 100;

pub(super) struct Published {
    at: LogIndex,
    pub(super) channel: Vec<u8>,
    pub(super) payload: Vec<u8>,
    pub(super) is_sharded: bool,
}

#[derive(Default)]
pub(in crate::server) struct Backlog {
    /// Subscribers have received the messages of all entries up to this one.
    pub(in crate::server) applied: LogIndex,
    /// The messages of all entries after this one are kept.
    complete_after: Option<LogIndex>,
    /// Whether the backlog holds all messages since the shard opened. Subscribers that migrate from the old
    /// shards need all of them.
    is_whole: bool,
    messages: VecDeque<Published>,
    bytes: usize,
    /// The entry at the last turnover (see `take_turnover`), and the bytes that have been added since.
    turned_at: LogIndex,
    added_bytes: usize,
}

impl Published {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.channel.len() + self.payload.len()
    }
}

impl Backlog {
    /// Keeps the messages of an entry if a subscriber may need them.
    pub(in crate::server) fn record(&mut self, at: LogIndex, events: &[Event], is_needed: bool) {
        self.applied = at;
        if !is_needed && !self.is_whole {
            return self.forget();
        }
        self.complete_after.get_or_insert(at);
        for event in events {
            let Event::Message { channel, payload, sharded } = event else { continue };
            let channel = channel.to_vec();
            let payload = payload.to_vec();
            self.push(Published { at, channel, payload, is_sharded: *sharded });
        }
    }

    fn push(&mut self, message: Published) {
        self.bytes += message.bytes();
        self.added_bytes += message.bytes();
        self.messages.push_back(message);
        while let Some(oldest) = self.messages.pop_front_if(|_| self.bytes > BYTES_MAX) {
            self.bytes -= oldest.bytes();
            self.complete_after = Some(oldest.at);
            self.is_whole = false;
        }
    }

    /// Notes that a new shard has opened, so nothing has been published in it yet.
    pub(in crate::server) fn begin(&mut self) {
        self.is_whole = true;
    }

    pub(in crate::server) fn forget(&mut self) {
        if self.complete_after.is_some() {
            *self = Self { applied: self.applied, ..Self::default() };
        }
    }

    /// Returns true once for each eighth of the backlog that is replaced.
    pub(super) fn take_turnover(&mut self) -> bool {
        let has_turned = self.added_bytes > BYTES_MAX / 8;
        if has_turned {
            self.turned_at = self.applied;
            self.added_bytes = 0;
        }
        has_turned
    }

    pub(super) fn is_far_behind(&self, published: LogIndex) -> bool {
        published < self.turned_at
    }

    /// The messages of the entries after `published`, unless some are missing.
    pub(super) fn after(&self, published: LogIndex) -> Option<impl Iterator<Item = &Published>> {
        let is_from_start = self.is_whole && published == LogIndex::default();
        self.complete_after
            .filter(|after| is_from_start || (*after..=self.applied).contains(&published))?;
        Some(self.messages.range(self.messages.partition_point(|it| it.at <= published)..))
    }
}
