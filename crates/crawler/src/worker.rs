//! The crawl workers that run in one process. Each worker claims a URL, fetches and stores the
//! page, and queues the page's links.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, ConnectError, Failure, Options, Refusal};
use serde_json::json;
use thiserror::Error;
use tokio::sync::OnceCell;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::sleep;
use url::Url;

use crate::Settings;
use crate::fetch::{Response, fetch};
use crate::frontier::{Frontier, Place, RecordId, Visit};
use crate::page::Page;
use crate::robots::Robots;

const REDIRECTS_MAX: u8 = 10;
/// The size limit for `robots.txt`. RFC 9309 requires crawlers to read at least this much.
const ROBOTS_BYTES_MAX: usize = 500 << 10;
/// The delay before each retry when a request fails or the server is unavailable.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often an idle worker looks for work.
const POLL: Duration = Duration::from_millis(100);

/// The destination for the results of a crawl.
pub trait Output: Send + Sync {
    /// Appends a line durably, unless a line with the same id has already been appended. This
    /// method may block.
    fn append(&self, id: RecordId, record: &[u8]) -> io::Result<()>;

    /// Reports the outcome of a URL that this process has visited.
    fn report(&self, url: &Url, outcome: Outcome);
}

/// The result of a visit.
#[derive(Debug)]
pub enum Outcome {
    /// The page was written to the output.
    Stored,
    /// The URL redirects to another one, which has been queued.
    Redirected,
    /// The page was skipped because of a rule or a limit. The string gives the reason.
    Skipped(String),
    /// The page could not be fetched. The string gives the reason.
    Failed(String),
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
    /// The crawl already exists with different settings. The string describes the existing
    /// settings.
    #[error("the crawl into this file was started as: {0}")]
    OtherSettings(String),
}

/// The parameters that a process needs to take part in a crawl.
pub struct Crawl {
    /// The crawl's name, which must be a valid znode name. Processes that use the same name share
    /// the work.
    pub name: String,
    /// What to crawl.
    pub settings: Settings,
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
    pub fn run(self, workers: usize) -> Result<(), CrawlError> {
        let shared =
            Rc::new(Shared { crawl: self, robots: RefCell::default(), queued: RefCell::default() });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, async {
            let mut running = JoinSet::new();
            for _ in 0..workers {
                running.spawn_local(work(shared.clone()));
            }
            while let Some(ended) = running.join_next().await {
                ended.expect("a worker does not panic")?;
            }
            Ok(())
        })
    }
}

/// A site's `robots.txt` rules, or the error that occurred while fetching them.
type Rules = io::Result<Robots>;

struct Shared {
    crawl: Crawl,
    /// Each site's rules, keyed by the URL of its `robots.txt`.
    robots: RefCell<BTreeMap<Url, Rc<OnceCell<Rules>>>>,
    /// A local cache of URLs that have already been queued. Most links point to one of these URLs.
    queued: RefCell<BTreeSet<Url>>,
}

/// Runs one worker. If the session expires, the worker restarts with a new id.
async fn work(shared: Rc<Shared>) -> Result<(), CrawlError> {
    let Crawl { name, settings, servers, options, .. } = &shared.crawl;
    loop {
        let (client, writer) = (Client::connect(servers, options.clone()).await?, random()?);
        let frontier = Frontier::new(client.clone(), name, writer);
        let last_record = RecordId { writer, sequence: 0 };
        let ended = Worker { shared: &shared, settings, frontier, last_record }.run().await;
        // Ignore errors, because a session that is not closed eventually expires.
        let _ = client.close().await;
        if !matches!(
            ended,
            Err(CrawlError::Coordination(Failure::Refused(Refusal::SessionExpired)))
        ) {
            return ended;
        }
    }
}

fn random() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::other)
}

struct Worker<'a> {
    shared: &'a Shared,
    settings: &'a Settings,
    frontier: Frontier,
    last_record: RecordId,
}

impl Worker<'_> {
    async fn run(&mut self) -> Result<(), CrawlError> {
        let own = self.settings.describe();
        let first = self.frontier.join(&own, &self.settings.scope.start).await?;
        if first != own {
            return Err(CrawlError::OtherSettings(first));
        }
        while let Some(places) = self.frontier.unclaimed().await? {
            let Some(from) = (random()? as usize).checked_rem(places.len()) else {
                sleep(POLL).await;
                continue;
            };
            // Each worker starts at a random entry and continues until a claim fails, so it rarely
            // needs to list the queue.
            for &place in &places[from..] {
                let Some(mut visit) = self.frontier.claim(place).await? else { break };
                let outcome = self.visit(place, &mut visit).await?;
                self.frontier.finish(place).await?;
                self.shared.crawl.output.report(&visit.url, outcome);
            }
        }
        Ok(())
    }

    async fn visit(&mut self, place: Place, visit: &mut Visit) -> Result<Outcome, CrawlError> {
        if place.number >= self.settings.urls_max {
            return Ok(Outcome::Skipped("beyond --pages".into()));
        }
        let response = match self.get_if_allowed(&visit.url).await? {
            Ok(response) => response,
            Err(outcome) => return Ok(outcome),
        };
        if let Some(target) = response.redirect {
            return Ok(self.redirect(place, visit, target).await?);
        }
        if let Some(outcome) = objection(&response) {
            return Ok(outcome);
        }
        let page = Page::parse(&visit.url, &response.content_type, &response.body);
        if place.depth < self.settings.depth_max {
            self.queue(page.links, place.depth + 1, 0).await?;
        }
        if page.no_index {
            return Ok(Outcome::Skipped("marked noindex".into()));
        }
        let record = if self.settings.stores_text {
            format!("{}\t{}\t{}\n", visit.url, page.title, page.text)
        } else {
            format!("{}\n", json!({ "url": visit.url.as_str(), "source": response.body }))
        };
        self.store(place, visit, record).await?;
        Ok(Outcome::Stored)
    }

    /// Stores a page. The record id is saved before the record is appended. If another worker takes
    /// over, it reuses that id, so the page is stored only once.
    async fn store(
        &mut self,
        place: Place,
        visit: &mut Visit,
        record: String,
    ) -> Result<(), CrawlError> {
        let id = *visit.record.get_or_insert_with(|| {
            self.last_record.sequence += 1;
            self.last_record
        });
        self.frontier.save(place, visit).await?;
        let output = self.shared.crawl.output.clone();
        let appended = tokio::task::spawn_blocking(move || output.append(id, record.as_bytes()));
        Ok(appended.await.expect("an append does not panic")?)
    }

    /// Handles a redirect by queueing its target like an ordinary link. The target is therefore
    /// fetched only once, and the usual rules apply to it.
    async fn redirect(&self, place: Place, visit: &Visit, target: Url) -> Result<Outcome, Failure> {
        if !self.settings.scope.contains(&target) {
            return Ok(Outcome::Skipped(format!("redirects to {target}, outside the crawl")));
        }
        if visit.redirects >= REDIRECTS_MAX || target == visit.url {
            return Ok(Outcome::Failed("too many redirects".into()));
        }
        self.queue([target].into(), place.depth, visit.redirects + 1).await?;
        Ok(Outcome::Redirected)
    }

    async fn queue(&self, links: BTreeSet<Url>, depth: u16, redirects: u8) -> Result<(), Failure> {
        let queued = &self.shared.queued;
        let is_new =
            |url: &Url| self.settings.scope.contains(url) && !queued.borrow().contains(url);
        for url in links.into_iter().filter(is_new) {
            // Concurrent workers can exceed the limit by one URL each. `visit` skips the extra
            // URLs.
            if self.frontier.seen().await? >= self.settings.urls_max {
                break;
            }
            let visit = Visit { url, redirects, record: None };
            self.frontier.add(depth, &visit).await?;
            queued.borrow_mut().insert(visit.url);
        }
        Ok(())
    }

    async fn get_if_allowed(&self, url: &Url) -> Result<Result<Response, Outcome>, Failure> {
        let file = url.join("/robots.txt").expect("an HTTP URL can be a base");
        let rules = self.shared.robots.borrow_mut().entry(file.clone()).or_default().clone();
        Ok(match rules.get_or_try_init(|| self.get_rules(file)).await? {
            Ok(robots) if robots.allows(url) => {
                let response = self.get(url, self.settings.page_bytes_max, robots.delay).await?;
                response.map_err(|error| Outcome::Failed(error.to_string()))
            }
            Ok(_) => Err(Outcome::Skipped("disallowed by robots.txt".into())),
            Err(error) if is_forbidden(error) => Err(Outcome::Skipped(error.to_string())),
            Err(error) => Err(Outcome::Failed(format!("cannot read robots.txt: {error}"))),
        })
    }

    /// Fetches a site's `robots.txt`. If the file does not exist, all pages may be crawled. If it
    /// is unreachable, no pages may be crawled.
    async fn get_rules(&self, mut url: Url) -> Result<Rules, Failure> {
        for _ in 0..REDIRECTS_MAX {
            url = match self.get(&url, ROBOTS_BYTES_MAX, Duration::ZERO).await? {
                Ok(Response { redirect: Some(target), .. }) => target,
                Ok(it) if it.status.is_success() => return Ok(Ok(Robots::parse(&it.body))),
                Ok(it) if it.is_unavailable() => {
                    return Ok(Err(io::Error::other(it.status.to_string())));
                }
                Ok(_) => break,
                Err(error) => return Ok(Err(error)),
            };
        }
        Ok(Ok(Robots::default()))
    }

    /// Fetches a URL, respecting the host's rate limit and retrying after temporary failures.
    async fn get(
        &self,
        url: &Url,
        bytes_max: usize,
        delay: Duration,
    ) -> Result<io::Result<Response>, Failure> {
        let (interval, mut pauses) = (self.settings.interval.max(delay), RETRY_PAUSES.into_iter());
        loop {
            if !interval.is_zero() {
                self.frontier.wait_for_turn(url.host_str().unwrap_or_default(), interval).await?;
            }
            let pause = match (fetch(&self.settings.scope, url, bytes_max).await, pauses.next()) {
                (Ok(it), Some(pause)) if it.is_unavailable() => it.retry_after.unwrap_or(pause),
                (Err(error), Some(pause)) if !is_forbidden(&error) => pause,
                (last, _) => return Ok(last),
            };
            sleep(pause.min(RETRY_PAUSE_MAX)).await;
        }
    }
}

fn is_forbidden(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

/// Returns the reason why a response must not be stored, or `None` if it can be stored.
fn objection(Response { status, content_type, is_cut, .. }: &Response) -> Option<Outcome> {
    if !status.is_success() {
        Some(Outcome::Failed(status.to_string()))
    } else if !content_type.starts_with("text/") && !content_type.contains("html") {
        Some(Outcome::Skipped(format!("not text, but {}", content_type.escape_debug())))
    } else {
        is_cut.then(|| Outcome::Skipped("larger than --page-bytes".into()))
    }
}
