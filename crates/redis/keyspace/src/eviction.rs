//! Enforces `maxmemory` by tracking key accesses and choosing keys to evict.
//!
//! As in Redis, the LRU and LFU policies sample a few random keys and evict the least recently or
//! least frequently used one. Access statistics are replicated, so all replicas choose the same
//! key.

use std::cmp::Reverse;

use crate::context::Context;
use crate::notify::Class;
use crate::store::Database;
use crate::view::View;
use crate::{Caller, Event, Keyspace};

/// The initial access counter of a key. It is above zero, so that LFU does not evict a new key
/// before anyone can read it.
const FIRST_FREQUENCY: u8 = 5;
/// The clock of [`Usage`] wraps after 194 days.
const CLOCK_PERIOD: i64 = 1 << 24;
/// The longest valid idle time. A larger value (within a day of the clock period) is taken to mean
/// that the access time is in the future. This can happen on a replica whose clock is behind.
const IDLE_SECONDS_MAX: i64 = CLOCK_PERIOD - 86_400;

/// A key's access statistics. The upper 24 bits hold the last access time in seconds, and the lower
/// 8 bits hold a logarithmic access counter.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage(pub(crate) u32);

impl Usage {
    fn new(at_ms: i64, frequency: u8) -> Self {
        Self((at_ms.div_euclid(1000) as u32) << 8 | u32::from(frequency))
    }

    pub(crate) fn idle_seconds(self, now_ms: i64) -> i64 {
        let idle = (now_ms / 1000 - i64::from(self.0 >> 8)).rem_euclid(CLOCK_PERIOD);
        if idle > IDLE_SECONDS_MAX { 0 } else { idle }
    }

    /// Returns the access counter, decremented once for each decay period that has begun since the
    /// last access.
    pub(crate) fn frequency(self, now_ms: i64, policy: &Policy) -> u8 {
        let period =
            |second: i64| second.checked_div(policy.decay_minutes as i64 * 60).unwrap_or(0);
        let decay = period(now_ms / 1000) - period(now_ms / 1000 - self.idle_seconds(now_ms));
        (self.0 as u8).saturating_sub(decay.try_into().unwrap_or(u8::MAX))
    }
}

/// The order in which keys are evicted.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Order {
    #[default]
    Never,
    Lru,
    Lfu,
    Random,
    Ttl,
}

impl Order {
    pub(crate) fn of_policy(name: &str) -> Self {
        match name.split_once('-') {
            Some((_, "lru")) => Self::Lru,
            Some((_, "lfu")) => Self::Lfu,
            Some((_, "random")) => Self::Random,
            Some((_, "ttl")) => Self::Ttl,
            _ => Self::Never,
        }
    }
}

/// The settings `maxmemory*` and `lfu-*`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Policy {
    /// The setting `maxmemory`. The limit that applies is [`Keyspace::memory_limit`].
    pub(crate) bytes_max: usize,
    pub(crate) order: Order,
    pub(crate) volatile_only: bool,
    pub(crate) samples: usize,
    pub(crate) log_factor: usize,
    pub(crate) decay_minutes: usize,
}

impl Keyspace {
    /// Whether a memory limit is set and the policy allows eviction.
    pub fn may_evict(&self) -> bool {
        self.memory_limit().is_some() && self.settings.policy.order != Order::Never
    }

    /// Whether memory usage is over the limit.
    pub fn is_out_of_memory(&self) -> bool {
        self.memory_limit().is_some_and(|limit| self.used_memory() > limit as u64)
    }

    /// Whether a local read of the key should be followed by a replicated TOUCH command. This
    /// happens at most once a second for each key, and only under an LRU or LFU policy.
    pub fn wants_touch(&self, db: usize, key: &[u8], now_ms: i64) -> bool {
        matches!(self.settings.policy.order, Order::Lru | Order::Lfu)
            && self.databases[db].get(key).is_some_and(|entry| entry.usage.idle_seconds(now_ms) > 0)
    }

    /// Evicts keys until memory usage is within the limit or no eligible keys remain.
    pub fn evict(&mut self, now_ms: i64, events: &mut Vec<Event>) {
        while self.is_out_of_memory() {
            let mut context = Context::new(self, Caller::internal(0, now_ms), events);
            let Some(Candidate { db, position }) = context.view().choose_victim() else { return };
            context.in_database(db, |context| context.evict(position));
        }
    }
}

/// A key's database, and its position in that database.
struct Candidate {
    db: usize,
    position: usize,
}

impl View<'_> {
    /// The next key to evict.
    fn choose_victim(self) -> Option<Candidate> {
        let policy = &self.keyspace.settings.policy;
        let now_ms = self.caller.now_ms;
        let usage = |key: &Candidate| self.keyspace.databases[key.db].at(key.position).usage;
        let recency = |key: &Candidate| Reverse(usage(key).idle_seconds(now_ms));
        let mut samples =
            (0..policy.samples).map_while(|_| self.random_candidate(policy.volatile_only));
        match policy.order {
            Order::Never => None,
            Order::Random => samples.next(),
            Order::Lru => samples.min_by_key(recency),
            Order::Lfu => {
                samples.min_by_key(|key| (usage(key).frequency(now_ms, policy), recency(key)))
            }
            Order::Ttl => {
                self.keyspace.first_to_expire().map(|(_, db, position)| Candidate { db, position })
            }
        }
    }

    /// Picks a key uniformly at random from all databases.
    fn random_candidate(self, volatile_only: bool) -> Option<Candidate> {
        let size = if volatile_only { Database::volatile_len } else { Database::len };
        let mut pick = self.random_below(self.keyspace.databases.iter().map(size).sum());
        for (db, database) in self.keyspace.databases.iter().enumerate() {
            if pick < size(database) {
                let position = if volatile_only { database.volatile(pick)?.1 } else { pick };
                return Some(Candidate { db, position });
            }
            pick -= size(database);
        }
        None
    }

    /// Returns the counter's value after one more access. The higher the counter, the less likely
    /// it is to be incremented.
    fn next_frequency(self, usage: Usage) -> u8 {
        let policy = &self.keyspace.settings.policy;
        let frequency = usage.frequency(self.caller.now_ms, policy);
        let odds = usize::from(frequency.saturating_sub(FIRST_FREQUENCY)) * policy.log_factor + 1;
        frequency.saturating_add((self.random_below(odds) == 0).into())
    }
}

impl Context<'_> {
    pub(crate) fn first_usage(&self) -> Usage {
        Usage::new(self.clock_ms(), FIRST_FREQUENCY)
    }

    pub(crate) fn touch_at(&mut self, position: usize) {
        let view = self.view();
        let usage = match self.keyspace.settings.policy.order {
            Order::Lfu => {
                Usage::new(self.clock_ms(), view.next_frequency(view.database().at(position).usage))
            }
            _ => self.first_usage(),
        };
        self.database().set_usage(position, usage);
    }

    /// Applies RESTORE's IDLETIME and FREQ options.
    pub(crate) fn set_usage(
        &mut self,
        key: &[u8],
        idle_seconds: Option<i64>,
        frequency: Option<u8>,
    ) {
        let at_ms = self.clock_ms() - idle_seconds.unwrap_or(0).clamp(0, IDLE_SECONDS_MAX) * 1000;
        if let Some(position) = self.find(key) {
            self.database()
                .set_usage(position, Usage::new(at_ms, frequency.unwrap_or(FIRST_FREQUENCY)));
        }
    }

    fn evict(&mut self, position: usize) {
        let key = self.database().at(position).key().to_vec();
        self.remove(&key);
        self.keyspace.feed.get_mut().iter_mut().for_each(|feed| feed.add_deletion(&key));
        self.changed(Class::Evicted, "evicted", &key);
        self.keyspace.counters.evicted_keys.update(|count| count + 1);
    }
}
