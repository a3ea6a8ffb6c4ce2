//! The workers of one process. Each claims a URL, fetches it, stores the page and queues its links.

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
/// RFC 9309 asks crawlers to read at least this much.
const ROBOTS_BYTES_MAX: usize = 500 << 10;
/// A request that fails, or finds the server unavailable, is repeated after each of these pauses.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often an idle worker looks for work.
const POLL: Duration = Duration::from_millis(100);

/// Where the results of a crawl go.
pub trait Output: Send + Sync {
    /// Appends a line durably, unless one with this id has been appended. It may block.
    fn append(&self, id: RecordId, record: &[u8]) -> io::Result<()>;

    /// Reports a URL that this process has finished.
    fn report(&self, url: &Url, outcome: Outcome);
}

/// The result of a visit.
#[derive(Debug)]
pub enum Outcome {
    /// The page is in the output.
    Stored,
    /// The URL redirects to another one, which has been queued.
    Redirected,
    /// A rule or a limit excludes the page, for this reason.
    Skipped(String),
    /// The page could not be fetched, for this reason.
    Failed(String),
}

/// Why a process has left a crawl. The other processes continue, and this one can rejoin.
#[derive(Debug, Error)]
pub enum CrawlError {
    /// No coordination server answers.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The shared state cannot be read or changed.
    #[error(transparent)]
    Coordination(#[from] Failure),
    /// A page cannot be stored.
    #[error(transparent)]
    Output(#[from] io::Error),
    /// The crawl already exists with different settings, which are given here.
    #[error("the crawl into this file was started as: {0}")]
    OtherSettings(String),
}

/// One process's part in a crawl.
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
    /// Runs this many workers until the whole crawl is finished.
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

/// A site's rules, or the reason why they are unknown.
type Rules = io::Result<Robots>;

struct Shared {
    crawl: Crawl,
    /// Each site's rules, keyed by the URL of its `robots.txt`.
    robots: RefCell<BTreeMap<Url, Rc<OnceCell<Rules>>>>,
    /// URLs that are known to have been queued. Most links lead to one of them.
    queued: RefCell<BTreeSet<Url>>,
}

/// Runs one worker. After its session expires, it starts again under a new id.
async fn work(shared: Rc<Shared>) -> Result<(), CrawlError> {
    let Crawl { name, settings, servers, options, .. } = &shared.crawl;
    loop {
        let (client, writer) = (Client::connect(servers, options.clone()).await?, random()?);
        let frontier = Frontier::new(client.clone(), name, writer);
        let last_record = RecordId { writer, sequence: 0 };
        let ended = Worker { shared: &shared, settings, frontier, last_record }.run().await;
        // If closing fails, the session will expire instead.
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

    /// Saves the record's id before the append. A worker that takes over uses the same id, so only
    /// one append takes effect.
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

    /// The target is queued like a link, so it is fetched once and under the same rules.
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

    /// A missing `robots.txt` allows everything, and one that cannot be reached allows nothing.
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

    /// Fetches a URL within the host's rate limit, and retries after temporary failures.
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

/// The reason not to store a response, if there is one.
fn objection(Response { status, content_type, is_cut, .. }: &Response) -> Option<Outcome> {
    if !status.is_success() {
        Some(Outcome::Failed(status.to_string()))
    } else if !content_type.starts_with("text/") && !content_type.contains("html") {
        Some(Outcome::Skipped(format!("not text, but {}", content_type.escape_debug())))
    } else {
        is_cut.then(|| Outcome::Skipped("larger than --page-bytes".into()))
    }
}
