//! One process's part in a crawl: it joins the crawl, runs the workers and sums up what is left.

use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_client::{Acl, Client, ConnectError, Failure, Options, Refusal};
use thiserror::Error;
use tokio::task::{JoinSet, LocalSet};
use url::Url;

use crate::frontier::{Frontier, Reason};
use crate::settings::Terms;
use crate::worker::{Shared, Worker};
use crate::znodes::{CRAWLS, Znodes};
use crate::{RecordId, Settings};

/// The destination for the results of a crawl.
pub trait Output: Send + Sync {
    /// Appends a line durably, unless a line with the same id has already been appended. This
    /// method may block.
    fn append(&self, id: RecordId, record: &[u8]) -> io::Result<()>;

    /// Reports the outcome of a URL that this process has visited.
    fn report(&self, url: &Url, outcome: Outcome);

    /// Tells the user why the crawl slows down.
    fn announce(&self, text: &str);
}

/// The result of a visit. Each string gives the reason.
#[derive(Debug)]
pub enum Outcome {
    /// The page was written to the output.
    Stored,
    /// The URL is a redirect or a sitemap, and only leads to other URLs.
    Followed,
    /// The page was skipped because of a rule or a limit.
    Skipped(String),
    /// The server's answer is final, and is not a page.
    Failed(String),
    /// The attempt failed, and will be repeated in this run.
    Retrying(String),
    /// All attempts failed. The next run will try again.
    Unavailable(String),
}

/// What a crawl has left undone, across all processes.
#[derive(Clone, Copy, Default, Debug)]
pub struct Summary {
    /// The number of URLs that were unavailable.
    pub unavailable: u32,
    /// The number of pages that exceed the size limit.
    pub too_large: u32,
    /// Whether there are URLs beyond the limit on pages.
    pub is_cut_by_pages: bool,
    /// Whether there are URLs beyond the limit on depth.
    pub is_cut_by_depth: bool,
}

/// An error that stops this process from crawling. The other processes continue, and this process
/// can rejoin later.
#[derive(Debug, Error)]
pub enum CrawlError {
    /// None of the coordination servers could be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The shared state cannot be read or changed.
    #[error(transparent)]
    Coordination(#[from] Failure),
    /// A page cannot be stored.
    #[error(transparent)]
    Output(#[from] io::Error),
    /// The crawl already exists with other settings or higher limits. The string describes them.
    #[error("the crawl into this file was started as: {0}")]
    OtherSettings(String),
    /// The crawl may have discarded URLs beyond its limits. The string describes its settings.
    #[error(
        "an older version, which does not keep the URLs beyond a limit, started this crawl as: {0}"
    )]
    FixedLimits(String),
}

/// The parameters that a process needs to take part in a crawl.
pub struct Crawl {
    /// The crawl's name, which must be a valid znode name. Processes that use the same name share
    /// the work.
    pub name: String,
    /// What to crawl.
    pub settings: Settings,
    /// Whether other users may join the crawl, if this process starts it.
    pub is_shared: bool,
    /// The coordination servers.
    pub servers: Vec<String>,
    /// The client settings for the coordination servers. A dead worker's claim expires after the
    /// session timeout.
    pub options: Options,
    /// The destination for fetched pages.
    pub output: Arc<dyn Output>,
}

impl Crawl {
    /// Runs the given number of workers until the whole crawl is finished.
    pub fn run(self, workers: usize) -> Result<Summary, CrawlError> {
        let shared = Rc::new(Shared::new(self));
        let crawl = &shared.crawl;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        LocalSet::new().block_on(&runtime.enable_all().build()?, async {
            crawl.in_session(async |frontier| crawl.join(frontier).await).await?;
            loop {
                run_workers(&shared, workers).await?;
                if let Some(summary) = crawl.in_session(async |it| Ok(sum_up(it).await?)).await? {
                    return Ok(summary);
                }
            }
        })
    }

    /// Runs `work` in a new session. If the session expires, it starts again with a new id.
    async fn in_session<T>(
        &self,
        work: impl AsyncFn(&mut Frontier) -> Result<T, CrawlError>,
    ) -> Result<T, CrawlError> {
        loop {
            let client = Client::connect(&self.servers, self.options.clone()).await?;
            let znodes =
                Znodes { client, root: format!("{CRAWLS}/{}", self.name), acl: Acl::open() };
            let mut frontier = Frontier { znodes, worker: random()? };
            let ended = match frontier.znodes.inherit_acl().await {
                Ok(()) => work(&mut frontier).await,
                Err(failure) => Err(failure.into()),
            };
            // Ignore errors, because a session that is not closed eventually expires.
            let _ = frontier.znodes.client.close().await;
            let Err(CrawlError::Coordination(Failure::Refused(Refusal::SessionExpired))) = ended
            else {
                return ended;
            };
        }
    }

    /// Creates the crawl or raises its limits, and resumes the tasks that can continue.
    async fn join(&self, frontier: &mut Frontier) -> Result<(), CrawlError> {
        let own = Terms::of(&self.settings);
        frontier.create(&own, &self.settings.scope.start, self.is_shared).await?;
        loop {
            let (terms, version) = frontier.terms().await?;
            if !own.extend(&terms) {
                return Err(CrawlError::OtherSettings(terms.describe()));
            } else if own.limits == terms.limits {
                break;
            } else if terms.is_format_1 && may_have_lost_urls(frontier, &terms, &own).await? {
                return Err(CrawlError::FixedLimits(terms.describe()));
            }
            frontier.set_terms(&Terms { limits: own.limits, ..terms }, version).await?;
        }
        for (reason, _) in frontier.deferred().await? {
            if reason == Reason::Unavailable || reason.is_lifted_by(own.limits) {
                frontier.resume(reason).await?;
            }
        }
        Ok(())
    }
}

/// Whether a crawl of format 1 may have discarded URLs that the `new` limits include.
async fn may_have_lost_urls(
    frontier: &Frontier,
    old: &Terms,
    new: &Terms,
) -> Result<bool, Failure> {
    let old = old.limits;
    let new = new.limits;
    Ok((old.depth, old.page_bytes) != (new.depth, new.page_bytes)
        || frontier.seen().await? >= old.pages)
}

async fn run_workers(shared: &Rc<Shared>, workers: usize) -> Result<(), CrawlError> {
    let mut running = JoinSet::new();
    for shared in std::iter::repeat_n(shared.clone(), workers) {
        running.spawn_local(async move {
            shared
                .crawl
                .in_session(async |frontier| Worker::new(&shared, frontier).run().await)
                .await
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("a worker does not panic")?;
    }
    Ok(())
}

/// Counts what is left. Returns `None` if there is more work, because a limit has been raised.
async fn sum_up(frontier: &Frontier) -> Result<Option<Summary>, Failure> {
    let deferred = frontier.deferred().await?;
    let (terms, _) = frontier.terms().await?;
    let is_cut_by_pages = terms.is_format_1 && frontier.seen().await? >= terms.limits.pages;
    let mut summary = Summary { is_cut_by_pages, ..Summary::default() };
    for (reason, count) in deferred {
        match reason {
            _ if reason.is_lifted_by(terms.limits) => {
                return frontier.resume(reason).await.map(|()| None);
            }
            Reason::Unavailable => summary.unavailable = count,
            Reason::PageBytes(_) => summary.too_large = count,
            Reason::Pages(_) => summary.is_cut_by_pages = true,
            Reason::Depth(_) => summary.is_cut_by_depth = true,
        }
    }
    Ok(frontier.unclaimed().await?.is_none().then_some(summary))
}

pub(crate) fn random() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::other)
}
