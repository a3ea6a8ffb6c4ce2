//! The state that the workers of a crawl share (CRAWL-1).
//!
//! | znode | content |
//! | --- | --- |
//! | the root | the crawl's settings |
//! | `seen/HASH` | a URL that has been queued, and the URL to which it redirects |
//! | `queue/DEPTH-NUMBER` | a task |
//! | `deferred/REASON/DEPTH-NUMBER` | a task that waits for a later run or a higher limit |
//! | `resumed/DEPTH-NUMBER` | a deferred task. It is not in `queue`, because the sequence numbers there count the URLs |
//! | `claims/DEPTH-NUMBER` | ephemeral: a worker is doing the task |
//! | `hosts/HASH`, `pauses/HASH` | see `pacing` |
//!
//! A task is in exactly one of the three folders until it is finished. A worker loses a claim only
//! when its session ends, at which point the worker can no longer modify the shared state.

use std::collections::BTreeSet;
use std::fmt;

use quorate_client::CreateMode::{Ephemeral, PersistentSequential};
use quorate_client::{Acl, ErrorCode, Failure, Multi};
use url::Url;

use crate::settings::{Limits, Terms};
use crate::task::{QueuedUrl, Task};
use crate::znodes::{CRAWLS, MALFORMED, Znodes, is_lost, repeat};

/// The position of a task in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) depth: u16,
    /// The number of URLs that were queued before this one.
    pub(crate) number: u32,
    /// `queue` or `resumed`.
    folder: &'static str,
}

impl Place {
    fn name(self) -> String {
        format!("{}-{:010}", self.depth, self.number)
    }
}

/// Why a task is deferred. The variants for limits hold the limit's value at that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    Unavailable,
    Depth(u16),
    Pages(u32),
    PageBytes(u32),
}

impl Reason {
    fn parse(name: &str) -> Option<Self> {
        Some(match name.rsplit_once('-') {
            Some(("depth", limit)) => Self::Depth(limit.parse().ok()?),
            Some(("pages", limit)) => Self::Pages(limit.parse().ok()?),
            Some(("page-bytes", limit)) => Self::PageBytes(limit.parse().ok()?),
            _ => (name == "unavailable").then_some(Self::Unavailable)?,
        })
    }

    /// Whether this is a limit that has been raised since.
    pub(crate) fn is_lifted_by(self, limits: Limits) -> bool {
        match self {
            Self::Unavailable => false,
            Self::Depth(limit) => limit < limits.depth,
            Self::Pages(limit) => limit < limits.pages,
            Self::PageBytes(limit) => limit < limits.page_bytes,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable => write!(out, "unavailable"),
            Self::Depth(limit) => write!(out, "depth-{limit}"),
            Self::Pages(limit) => write!(out, "pages-{limit}"),
            Self::PageBytes(limit) => write!(out, "page-bytes-{limit}"),
        }
    }
}

/// A worker's handle to the shared state of the crawl.
pub(crate) struct Frontier {
    pub(crate) znodes: Znodes,
    /// The worker's random id.
    pub(crate) worker: u64,
}

impl Frontier {
    /// Creates the crawl if it does not exist yet, and adds the folders that format 1 lacks.
    /// A new crawl belongs to the session's user, unless it is shared or the session has no user.
    pub(crate) async fn create(
        &mut self,
        terms: &Terms,
        start: &Url,
        is_shared: bool,
    ) -> Result<(), Failure> {
        self.znodes.acl = Acl::open();
        self.znodes.ensure(CRAWLS).await?;
        self.znodes.acl = if is_shared { Acl::open() } else { Acl::creator() };
        match self.create_root(terms, start).await {
            Err(failure) if failure.is(ErrorCode::InvalidAcl) => {
                self.znodes.acl = Acl::open();
                self.create_root(terms, start).await?;
            }
            created => created?,
        }
        self.znodes.inherit_acl().await?;
        for folder in ["deferred", "resumed", "pauses"] {
            self.znodes.ensure(&self.znodes.folder(folder)).await?;
        }
        Ok(())
    }

    async fn create_root(&self, terms: &Terms, start: &Url) -> Result<(), Failure> {
        let znodes = &self.znodes;
        let first = Task::new(QueuedUrl { url: start.clone(), is_sitemap: false }, 0);
        let crawl = || {
            let root = znodes.create(Multi::new(), &znodes.root, &terms.encode());
            let folders = ["seen", "queue", "claims", "hosts"].map(|it| znodes.folder(it));
            self.with_task(
                folders.iter().fold(root, |multi, it| znodes.create(multi, it, b"")),
                0,
                &first,
            )
        };
        znodes.commit(crawl).await.map(drop)
    }

    /// Returns the crawl's current terms, and their version.
    pub(crate) async fn terms(&self) -> Result<(Terms, i32), Failure> {
        let (data, stat) = repeat(|| self.znodes.client.get_data(&self.znodes.root)).await?;
        Ok((Terms::decode(&data).ok_or(MALFORMED)?, stat.version))
    }

    /// Replaces the terms, unless they have changed since `version`.
    pub(crate) async fn set_terms(&self, terms: &Terms, version: i32) -> Result<(), Failure> {
        let replace = || Multi::new().set_data(&self.znodes.root, &terms.encode(), version);
        self.znodes.commit(replace).await.map(drop)
    }

    /// Queues a URL unless it has been queued before.
    pub(crate) async fn add(&self, depth: u16, task: &Task) -> Result<(), Failure> {
        self.znodes.commit(|| self.with_task(Multi::new(), depth, task)).await.map(drop)
    }

    fn with_task(&self, multi: Multi, depth: u16, task: &Task) -> Multi {
        let url = &task.link.url;
        let queued = format!("{}/{depth}-", self.znodes.folder("queue"));
        let multi = self.znodes.create(multi, &self.seen_path(url), url.as_str().as_bytes());
        multi.create(&queued, &task.encode(), PersistentSequential, self.znodes.acl.clone())
    }

    /// How many URLs have been queued.
    pub(crate) async fn seen(&self) -> Result<u32, Failure> {
        self.znodes.count("seen").await
    }

    pub(crate) async fn has_seen(&self, url: &Url) -> Result<bool, Failure> {
        Ok(self.znodes.read(&self.seen_path(url)).await?.is_some())
    }

    /// Records a redirect, and returns whether it closes a loop of at most `length_max` redirects.
    /// Each worker writes before it reads, so the last one sees the whole loop.
    pub(crate) async fn add_redirect(
        &self,
        from: &Url,
        to: &Url,
        length_max: u8,
    ) -> Result<bool, Failure> {
        self.znodes.write(&self.seen_path(from), format!("{from} {to}").as_bytes()).await?;
        let mut next = Some(to.clone());
        for _ in 0..=length_max {
            let Some(url) = next.take_if(|url| url != from) else { break };
            let data = self.znodes.read(&self.seen_path(&url)).await?.unwrap_or_default().0;
            next = str::from_utf8(&data).ok().and_then(|it| it.split_once(' ')?.1.parse().ok());
        }
        Ok(next.as_ref() == Some(from))
    }

    /// Returns the unclaimed tasks at the lowest depth, or `None` if there are no tasks. Workers
    /// finish all URLs at one depth before they start on the next, so that the depth of a page does
    /// not depend on timing.
    pub(crate) async fn unclaimed(&self) -> Result<Option<Vec<Place>>, Failure> {
        // List `resumed` first, because a resumed task can add tasks to the queue just before it ends.
        let mut places = self.places("resumed").await?;
        places.append(&mut self.places("queue").await?);
        let claims: BTreeSet<String> = self.znodes.list("claims").await?.into_iter().collect();
        Ok(places.first().map(|first| {
            let lowest = places.iter().take_while(|it| it.depth == first.depth);
            lowest.filter(|it| !claims.contains(&it.name())).copied().collect()
        }))
    }

    async fn places(&self, folder: &'static str) -> Result<BTreeSet<Place>, Failure> {
        let place = |name: &String| {
            let (depth, number) = name.split_once('-')?;
            Some(Place { depth: depth.parse().ok()?, number: number.parse().ok()?, folder })
        };
        Ok(self.znodes.list(folder).await?.iter().filter_map(place).collect())
    }

    /// Claims a task. Returns `None` if another worker has claimed or finished it.
    pub(crate) async fn claim(&self, place: Place) -> Result<Option<Task>, Failure> {
        let queued = self.path(place.folder, place);
        let claim = self.path("claims", place);
        let owner = self.worker.to_be_bytes();
        let multi = || {
            Multi::new().check(&queued, -1).create(
                &claim,
                &owner,
                Ephemeral,
                self.znodes.acl.clone(),
            )
        };
        // This worker may have created a conflicting claim in an attempt whose reply was lost.
        if !self.znodes.commit(multi).await? && !self.has_claimed(place).await? {
            return Ok(None);
        }
        let (data, _) = repeat(|| self.znodes.client.get_data(&queued)).await?;
        Task::decode(&data).map(Some).ok_or(MALFORMED)
    }

    async fn has_claimed(&self, place: Place) -> Result<bool, Failure> {
        let claim = self.znodes.read(&self.path("claims", place)).await?;
        Ok(claim.is_some_and(|(owner, _)| owner == self.worker.to_be_bytes()))
    }

    /// Saves the progress of a task, so that another worker can resume it if necessary.
    pub(crate) async fn save(&self, place: Place, task: &Task) -> Result<(), Failure> {
        self.znodes.write(&self.path(place.folder, place), &task.encode()).await
    }

    /// Leaves a task in the queue, for another attempt.
    pub(crate) async fn release(&self, place: Place) -> Result<(), Failure> {
        self.unclaim(place, Multi::new).await
    }

    pub(crate) async fn finish(&self, place: Place) -> Result<(), Failure> {
        self.unclaim(place, || Multi::new().delete(&self.path(place.folder, place), -1)).await
    }

    /// Takes a task out of the queue, and keeps what remains of it.
    pub(crate) async fn defer(
        &self,
        place: Place,
        reason: Reason,
        rest: &Task,
    ) -> Result<(), Failure> {
        let folder = format!("deferred/{reason}");
        self.znodes.ensure(&self.znodes.folder(&folder)).await?;
        let from = self.path(place.folder, place);
        let to = self.path(&folder, place);
        self.unclaim(place, || {
            self.znodes.create(Multi::new().delete(&from, -1), &to, &rest.encode())
        })
        .await
    }

    /// Deletes the claim in a transaction. A blind retry could delete the next worker's claim.
    async fn unclaim(&self, place: Place, multi: impl Fn() -> Multi) -> Result<(), Failure> {
        loop {
            match self.znodes.attempt(multi().delete(&self.path("claims", place), -1)).await {
                Err(failure) if is_lost(&failure) => {
                    repeat(|| self.znodes.client.sync(&self.znodes.root)).await?;
                    if !self.has_claimed(place).await? {
                        return Ok(());
                    }
                }
                known => return known.map(drop),
            }
        }
    }

    /// Counts the deferred tasks for each reason that has any.
    pub(crate) async fn deferred(&self) -> Result<Vec<(Reason, u32)>, Failure> {
        repeat(|| self.znodes.client.sync(&self.znodes.root)).await?;
        let mut counts = Vec::new();
        for name in self.znodes.list("deferred").await? {
            let count = self.znodes.count(&format!("deferred/{name}")).await?;
            if count > 0
                && let Some(reason) = Reason::parse(&name)
            {
                counts.push((reason, count));
            }
        }
        Ok(counts)
    }

    /// Returns the tasks that were deferred for a reason to the workers.
    pub(crate) async fn resume(&self, reason: Reason) -> Result<(), Failure> {
        let folder = format!("deferred/{reason}");
        for name in self.znodes.list(&folder).await? {
            let [from, to] =
                [&*folder, "resumed"].map(|it| format!("{}/{name}", self.znodes.folder(it)));
            if let Some((data, _)) = self.znodes.read(&from).await? {
                self.znodes
                    .commit(|| self.znodes.create(Multi::new().delete(&from, -1), &to, &data))
                    .await?;
            }
        }
        Ok(())
    }

    fn path(&self, folder: &str, place: Place) -> String {
        format!("{}/{}", self.znodes.folder(folder), place.name())
    }

    fn seen_path(&self, url: &Url) -> String {
        self.znodes.hashed("seen", url.as_str())
    }
}
