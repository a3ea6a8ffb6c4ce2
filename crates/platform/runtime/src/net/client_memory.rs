//! Memory for the large requests and replies of all clients of a service. Clients wait for it in
//! order. While one waits, clients that hold memory and have stalled are disconnected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::progress::{Progress, STALL_MAX, StallDetector};
use crate::budget::{Meter, Taken};
use crate::threads::sync::{Mutex, lock};

/// How often a client that waits for memory checks for stalled clients to evict.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
const LOG_EVERY: Duration = Duration::from_secs(1);

/// A fixed amount of memory. Clones share it.
#[derive(Clone)]
pub struct ClientMemory(Arc<Pool>);

struct Pool {
    meter: Meter,
    /// One permit for each free byte.
    free: Arc<Semaphore>,
    /// The name of the setting that configures the limit, for log messages.
    key: &'static str,
    logged_at: Mutex<Option<Instant>>,
    stall_max: Duration,
    awaited: Mutex<Awaited>,
}

/// The clients that hold memory while the server waits for them to send or read. They are evicted if they
/// stall.
#[derive(Default)]
struct Awaited {
    last: u64,
    clients: BTreeMap<u64, AwaitedClient>,
    sampled_at: Option<Instant>,
    evictions: u64,
}

struct AwaitedClient {
    eviction: Eviction,
    detector: StallDetector,
}

/// Tells a connection's task to drop the connection.
#[derive(Clone, Default)]
pub struct Eviction {
    evicted: Arc<Notify>,
    progress: Progress,
}

impl Eviction {
    /// Creates the signal for one connection. Its client is evicted only if `progress` shows that it has
    /// stalled.
    pub fn new(progress: Progress) -> Self {
        Self { evicted: Arc::default(), progress }
    }

    /// Waits until the connection must be dropped.
    pub async fn wait(&self) {
        self.evicted.notified().await;
    }
}

/// Memory that is given back when this is dropped.
pub struct Reserved {
    // Declared before `permits`, so that it is dropped first. The meter then has room for the client that
    // gets the permits.
    taken: Option<Taken>,
    permits: OwnedSemaphorePermit,
    pool: Arc<Pool>,
    awaited: Option<u64>,
}

impl ClientMemory {
    /// Manages as many bytes as the meter's limit. `key` names the setting in the log.
    pub fn new(meter: Meter, key: &'static str) -> Self {
        Self::with_stall_max(meter, key, STALL_MAX)
    }

    fn with_stall_max(meter: Meter, key: &'static str, stall_max: Duration) -> Self {
        let bytes = meter.limit().min(Semaphore::MAX_PERMITS as u64) as usize;
        let free = Arc::new(Semaphore::new(bytes));
        let (logged_at, awaited) = Default::default();
        Self(Arc::new(Pool { meter, free, key, logged_at, stall_max, awaited }))
    }

    /// The amount of memory.
    pub fn limit(&self) -> u64 {
        self.0.meter.limit()
    }

    /// Waits for memory. After `wait_max`, counts a refusal and returns `None`. A request for more than the
    /// limit reserves the whole limit.
    pub async fn reserve(&self, bytes: usize, wait_max: Duration) -> Option<Reserved> {
        if let Some(reserved) = self.try_reserve(bytes) {
            return Some(reserved);
        }
        Some(self.reserved(Box::pin(self.wait_for(self.permits(bytes), wait_max)).await?))
    }

    /// Reserves memory if that needs no waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reserved> {
        Some(self.reserved(self.0.free.clone().try_acquire_many_owned(self.permits(bytes)).ok()?))
    }

    /// Reserves memory if the total in use then stays within `used_max`, and no client is waiting.
    pub fn try_reserve_below(&self, bytes: usize, used_max: u64) -> Option<Reserved> {
        (self.0.meter.used() + bytes as u64 <= used_max).then(|| self.try_reserve(bytes))?
    }

    /// Grows the reservation `held` to the `bytes` that have arrived of a request, whose final size is at
    /// most `bytes_max`. Returns false if there is no memory within `wait_max`.
    ///
    /// Reservations grow incrementally only while at most half of the memory is in use. Beyond that, a
    /// request waits until it can reserve its full size at once. Requests of up to half of the memory
    /// therefore cannot deadlock.
    pub async fn grow(
        &self,
        held: &mut Option<Reserved>,
        bytes: usize,
        bytes_max: usize,
        wait_max: Duration,
    ) -> bool {
        let before = held.as_ref().map_or(0, |held| held.permits.num_permits());
        let bytes_max = self.permits(bytes_max) as usize;
        if before >= bytes.min(bytes_max) {
            return true;
        }
        held.iter_mut().for_each(Reserved::client_is_done);
        let more = match self.try_reserve_below(bytes.min(bytes_max) - before, self.limit() / 2) {
            None => self.reserve(bytes_max - before, wait_max).await,
            step => step,
        };
        let Some(mut more) = more else { return false };
        held.take().into_iter().for_each(|earlier| more.absorb(earlier));
        *held = Some(more);
        true
    }

    fn permits(&self, bytes: usize) -> u32 {
        (bytes as u64).min(self.limit()).try_into().unwrap_or(u32::MAX)
    }

    fn reserved(&self, permits: OwnedSemaphorePermit) -> Reserved {
        let taken = self.0.meter.try_take(permits.num_permits() as u64);
        Reserved { taken, permits, pool: self.0.clone(), awaited: None }
    }

    async fn wait_for(&self, bytes: u32, wait_max: Duration) -> Option<OwnedSemaphorePermit> {
        let end = Instant::now() + wait_max;
        let evictions = lock(&self.0.awaited).evictions;
        let mut in_order = Box::pin(self.0.free.clone().acquire_many_owned(bytes));
        while Instant::now() < end && lock(&self.0.awaited).evictions == evictions {
            self.evict_stalled();
            if let Ok(permits) = timeout(STALL_CHECK_INTERVAL, in_order.as_mut()).await {
                return permits.ok();
            }
        }
        // Leave the FIFO queue, and poll instead. Clients that arrived together with a stalled one may all
        // have stalled, which shows only once they get memory. Later clients must not wait behind all of
        // them.
        drop(in_order);
        while Instant::now() < end {
            self.evict_stalled();
            sleep(STALL_CHECK_INTERVAL).await;
            if let Ok(permits) = self.0.free.clone().try_acquire_many_owned(bytes) {
                return Some(permits);
            }
        }
        self.count_refusal();
        None
    }

    /// Counts and logs that a client did not get the memory that it could use.
    pub fn count_refusal(&self) {
        let Pool { meter, key, logged_at, .. } = &*self.0;
        meter.count_refusal();
        let mut logged_at = lock(logged_at);
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged_at = Some(Instant::now());
            let limit = meter.limit();
            tracing::warn!("slowing clients down, or disconnecting stalled ones: {key} is {limit}");
        }
    }

    fn evict_stalled(&self) {
        let mut awaited = lock(&self.0.awaited);
        if awaited.sampled_at.is_some_and(|at| at.elapsed() < STALL_CHECK_INTERVAL) {
            return;
        }
        awaited.sampled_at = Some(Instant::now());
        let Awaited { clients, evictions, .. } = &mut *awaited;
        for (_, client) in clients.extract_if(.., |_, it| it.detector.sample_shows_stall()) {
            client.eviction.evicted.notify_one();
            *evictions += 1;
            self.count_refusal();
        }
    }
}

impl Reserved {
    fn absorb(&mut self, mut other: Self) {
        let bytes = other.permits.num_permits();
        other.permits.split(bytes).into_iter().for_each(|permits| self.permits.merge(permits));
        self.taken = None;
        other.taken = None;
        self.taken = self.pool.meter.try_take(self.permits.num_permits() as u64);
    }

    /// Gives back all but this many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        if let Some(spare @ 1..) = self.permits.num_permits().checked_sub(bytes) {
            self.taken = None;
            self.taken = self.pool.meter.try_take(bytes as u64);
            drop(self.permits.split(spare));
        }
    }

    /// Marks this memory as held until the client sends or reads something. The client is evicted if it
    /// stalls while others wait.
    pub fn await_client(&mut self, eviction: &Eviction) {
        self.client_is_done();
        let mut awaited = lock(&self.pool.awaited);
        awaited.last += 1;
        let number = *self.awaited.insert(awaited.last);
        let detector = StallDetector::new(eviction.progress, self.pool.stall_max);
        awaited.clients.insert(number, AwaitedClient { eviction: eviction.clone(), detector });
    }

    /// Ends [`Self::await_client`]. Any further delay is the server's, so it cannot get the client evicted.
    pub fn client_is_done(&mut self) {
        if let Some(number) = self.awaited.take() {
            lock(&self.pool.awaited).clients.remove(&number);
        }
    }

    /// Keeps the memory reserved until the last clone of the returned bytes is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Attached { bytes, _reserved: self })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.client_is_done();
    }
}

struct Attached {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for Attached {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Unit;

    const LONG: Duration = Duration::from_secs(60);

    fn memory() -> (ClientMemory, Meter) {
        let meter = Meter::unlisted("buffers", Unit::Bytes, 10);
        (ClientMemory::with_stall_max(meter.clone(), "a key", Duration::ZERO), meter)
    }

    #[tokio::test]
    async fn memory_stays_reserved_until_its_bytes_are_dropped() {
        let (memory, meter) = memory();
        let bytes = memory.reserve(99, LONG).await.unwrap().attach("reply".into());
        assert!(memory.reserve(1, Duration::ZERO).await.is_none());
        assert_eq!((meter.used(), meter.status().refusals), (10, 1));
        drop(bytes);
        assert!(memory.reserve(10, Duration::ZERO).await.is_some());
    }

    #[tokio::test]
    async fn a_request_is_charged_as_it_arrives_until_half_of_the_memory_is_used() {
        let (memory, meter) = memory();
        let mut first = None;
        let mut second = None;
        let mut third = None;
        assert!(memory.grow(&mut first, 2, 5, LONG).await);
        assert!(memory.grow(&mut second, 2, 5, LONG).await);
        assert!(memory.grow(&mut first, 3, 5, LONG).await);
        assert_eq!(meter.used(), 5);
        assert!(memory.grow(&mut third, 1, 5, LONG).await);
        assert_eq!(meter.used(), 10);
        assert!(!memory.grow(&mut second, 3, 5, Duration::ZERO).await);
        drop(third);
        assert!(memory.grow(&mut second, 3, 5, LONG).await);
        assert_eq!(meter.used(), 8);
    }

    #[tokio::test]
    async fn a_waiting_client_evicts_only_clients_that_are_awaited() {
        let (memory, meter) = memory();
        let stalled = Eviction::default();
        let served = Eviction::default();
        let mut first = memory.reserve(5, LONG).await.unwrap();
        let mut second = memory.reserve(5, LONG).await.unwrap();
        first.await_client(&stalled);
        second.await_client(&served);
        second.client_is_done();
        let leave = async {
            stalled.wait().await;
            drop(first);
        };
        let (third, ()) = tokio::join!(memory.reserve(5, LONG), leave);
        assert!(third.is_some());
        assert_eq!(meter.status().refusals, 1);
    }
}
