//! The state that the workers of a crawl share (CRAWL-1).
//!
//! | znode | content |
//! | --- | --- |
//! | the root | the crawl's settings |
//! | `seen/HASH` | a URL that has been queued; it is finished once it is not in the queue |
//! | `queue/DEPTH-NUMBER` | a URL to visit |
//! | `claims/DEPTH-NUMBER` | ephemeral: a worker is visiting it |
//! | `hosts/HASH` | when the host may get its next request |
//!
//! A worker loses a claim only when its session ends, at which point the worker can no longer
//! modify the shared state. Every request is idempotent.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use quorate_client::CreateMode::{Ephemeral, Persistent, PersistentSequential};
use quorate_client::{Acl, Cause, Client, ErrorCode, Failure, Multi, Refusal};
use ring::digest::{SHA256, digest};
use url::Url;

/// The parent znode of all crawls.
const CRAWLS: &str = "/crawls";

/// Identifies a record, so that appending the same record twice stores it only once.
#[derive(Clone, Copy, Debug)]
pub struct RecordId {
    /// The writer's random id.
    pub writer: u64,
    /// The record's sequence number. Each writer starts at 1.
    pub sequence: u64,
}

/// The position of a URL in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) depth: u16,
    /// The number of URLs that were queued before this one.
    pub(crate) number: u32,
}

/// A URL in the queue.
pub(crate) struct Visit {
    pub(crate) url: Url,
    /// The number of consecutive redirects that led to this URL.
    pub(crate) redirects: u8,
    /// The id of the page's output record. It is set once a worker has started to store the page.
    pub(crate) record: Option<RecordId>,
}

impl Visit {
    fn encode(&self) -> Vec<u8> {
        let record = self.record.map(|id| format!(" {} {}", id.writer, id.sequence));
        format!("{} {}{}", self.url, self.redirects, record.unwrap_or_default()).into()
    }

    fn decode(data: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(data).ok()?.split(' ');
        let (url, redirects) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let mut numbers = words.flat_map(str::parse);
        let record = numbers.next().zip(numbers.next());
        Some(Self {
            url,
            redirects,
            record: record.map(|(writer, sequence)| RecordId { writer, sequence }),
        })
    }
}

/// A worker's handle to the shared state of the crawl.
pub(crate) struct Frontier {
    client: Client,
    root: String,
    worker: [u8; 8],
}

impl Frontier {
    pub(crate) fn new(client: Client, name: &str, worker: u64) -> Self {
        Self { client, root: format!("{CRAWLS}/{name}"), worker: worker.to_be_bytes() }
    }

    /// Creates the crawl if it does not exist yet. Returns the settings with which the crawl was
    /// originally created.
    pub(crate) async fn join(&self, settings: &str, start: &Url) -> Result<String, Failure> {
        let create = |multi: Multi, path: &str| multi.create(path, b"", Persistent, Acl::open());
        self.commit(|| create(Multi::new(), CRAWLS)).await?;
        let first = Visit { url: start.clone(), redirects: 0, record: None };
        self.commit(|| {
            let root =
                Multi::new().create(&self.root, settings.as_bytes(), Persistent, Acl::open());
            let folders = ["seen", "queue", "claims", "hosts"].map(|it| self.folder(it));
            self.with_visit(folders.iter().fold(root, |multi, it| create(multi, it)), 0, &first)
        })
        .await?;
        let (settings, _) = repeat(|| self.client.get_data(&self.root)).await?;
        Ok(String::from_utf8_lossy(&settings).into())
    }

    /// Queues a URL unless it has been queued before.
    pub(crate) async fn add(&self, depth: u16, visit: &Visit) -> Result<(), Failure> {
        self.commit(|| self.with_visit(Multi::new(), depth, visit)).await.map(drop)
    }

    fn with_visit(&self, multi: Multi, depth: u16, visit: &Visit) -> Multi {
        let (url, queued) = (visit.url.as_str(), format!("{}/{depth}-", self.folder("queue")));
        multi.create(&self.hashed("seen", url), url.as_bytes(), Persistent, Acl::open()).create(
            &queued,
            &visit.encode(),
            PersistentSequential,
            Acl::open(),
        )
    }

    /// How many URLs have been queued.
    pub(crate) async fn seen(&self) -> Result<u32, Failure> {
        let (_, stat) = repeat(|| self.client.get_data(&self.folder("seen"))).await?;
        Ok(stat.num_children.cast_unsigned())
    }

    /// Returns the unclaimed queue entries at the lowest depth, or `None` if the crawl is finished.
    /// Workers finish all URLs at one depth before they start on the next, so that the depth of a
    /// page does not depend on timing.
    pub(crate) async fn unclaimed(&self) -> Result<Option<Vec<Place>>, Failure> {
        let (queue, claims) = (self.places("queue").await?, self.places("claims").await?);
        Ok(queue.first().map(|first| {
            queue.difference(&claims).take_while(|it| it.depth == first.depth).copied().collect()
        }))
    }

    async fn places(&self, folder: &str) -> Result<BTreeSet<Place>, Failure> {
        let (names, _) = repeat(|| self.client.children(&self.folder(folder))).await?;
        let place = |name: &String| {
            let (depth, number) = name.split_once('-')?;
            Some(Place { depth: depth.parse().ok()?, number: number.parse().ok()? })
        };
        Ok(names.iter().filter_map(place).collect())
    }

    /// Claims a queue entry. Returns `None` if another worker has claimed or finished it.
    pub(crate) async fn claim(&self, place: Place) -> Result<Option<Visit>, Failure> {
        let (queued, claim) = (self.path("queue", place), self.path("claims", place));
        let multi =
            || Multi::new().check(&queued, -1).create(&claim, &self.worker, Ephemeral, Acl::open());
        // Check who owns a conflicting claim. This worker may have created it in an earlier attempt
        // whose reply was lost.
        if !self.commit(multi).await?
            && self.read(&claim).await?.is_none_or(|(owner, _)| owner != self.worker)
        {
            return Ok(None);
        }
        let (data, _) = repeat(|| self.client.get_data(&queued)).await?;
        Visit::decode(&data).map(Some).ok_or(Failure::Unknown(Cause::MalformedAnswer))
    }

    /// Saves the progress of a visit, so that another worker can resume it if necessary.
    pub(crate) async fn save(&self, place: Place, visit: &Visit) -> Result<(), Failure> {
        let queued = self.path("queue", place);
        repeat(|| self.client.set_data(&queued, &visit.encode(), -1)).await.map(drop)
    }

    pub(crate) async fn finish(&self, place: Place) -> Result<(), Failure> {
        let (queued, claim) = (self.path("queue", place), self.path("claims", place));
        self.commit(|| Multi::new().delete(&queued, -1).delete(&claim, -1)).await.map(drop)
    }

    /// Reserves the next time slot for a request to the host, and sleeps until that slot begins.
    pub(crate) async fn wait_for_turn(
        &self,
        host: &str,
        interval: Duration,
    ) -> Result<(), Failure> {
        let path = self.hashed("hosts", host);
        let now = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        loop {
            let last = self.read(&path).await?;
            let micros =
                last.as_ref().and_then(|(data, _)| str::from_utf8(data).ok()?.parse().ok());
            let turn = now().max(Duration::from_micros(micros.unwrap_or(0)));
            let next = (turn + interval).as_micros().to_string();
            let reserve = || match last {
                Some((_, version)) => Multi::new().set_data(&path, next.as_bytes(), version),
                None => Multi::new().create(&path, next.as_bytes(), Persistent, Acl::open()),
            };
            if self.commit(reserve).await? {
                tokio::time::sleep(turn.saturating_sub(now())).await;
                return Ok(());
            }
        }
    }

    /// Returns a znode's data and version, or `None` if the znode does not exist.
    async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, i32)>, Failure> {
        match repeat(|| self.client.get_data(path)).await {
            Err(failure) if failure.is(ErrorCode::NoNode) => Ok(None),
            read => read.map(|(data, stat)| Some((data.into(), stat.version))),
        }
    }

    /// Runs a transaction and returns false if there is a conflict. An earlier attempt at the same
    /// transaction can also cause a conflict.
    async fn commit(&self, multi: impl Fn() -> Multi) -> Result<bool, Failure> {
        let Err(refused) = repeat(|| self.client.multi(multi())).await? else { return Ok(true) };
        let failure = Failure::Refused(Refusal::Answered(refused.error));
        let conflicts = [ErrorCode::NodeExists, ErrorCode::NoNode, ErrorCode::BadVersion];
        if conflicts.into_iter().any(|code| failure.is(code)) { Ok(false) } else { Err(failure) }
    }

    fn folder(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }

    fn path(&self, folder: &str, Place { depth, number }: Place) -> String {
        format!("{}/{depth}-{number:010}", self.folder(folder))
    }

    fn hashed(&self, folder: &str, key: &str) -> String {
        let hash = digest(&SHA256, key.as_bytes());
        let half = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        format!("{}/{:032x}", self.folder(folder), u128::from_be_bytes(*half))
    }
}

/// Retries a request until its outcome is known. The client gives up if it cannot reach any server.
async fn repeat<T, F>(request: impl Fn() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    loop {
        match request().await {
            Err(Failure::Unknown(Cause::ConnectionLost | Cause::Server(_))) => {}
            known => return known,
        }
    }
}
