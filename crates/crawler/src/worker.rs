//! A worker claims a task, fetches and stores the page, and queues the page's links.
//!
//! No URL is dropped silently: a task ends with a report, returns to the queue, or is deferred.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate_client::Failure;
use serde_json::json;
use tokio::task::spawn_blocking;
use url::Url;

use crate::backoff::Backoff;
use crate::content::{Content, Download, Page, Purpose};
use crate::crawl::random;
use crate::fetch::Response;
use crate::frontier::{Frontier, Place, Reason};
use crate::sites::{FetchFailure, REDIRECTS_MAX, Sites};
use crate::task::{QueuedUrl, QueuedUrls, Task, Work};
use crate::{Crawl, CrawlError, Limits, Outcome, RecordId};

/// How often an idle worker looks for work.
const POLL: Duration = Duration::from_millis(100);
/// The limit on the deferred links of one page. Beyond it, a resumed crawl fetches the page again.
const DEFERRED_BYTES_MAX: usize = 256 << 10;
/// The same limit for all pages that one process visits.
const ALL_DEFERRED_BYTES_MAX: usize = 16 << 20;

/// What the workers of one process share.
pub(crate) struct Shared {
    pub(crate) crawl: Crawl,
    sites: Sites,
    /// A cache of URLs that have been queued. Most links point to one of these.
    queued: RefCell<BTreeSet<Url>>,
    /// The links that this process has deferred, and their size.
    deferred: RefCell<BTreeSet<Url>>,
    deferred_bytes: Cell<usize>,
    /// The tasks that wait for another attempt.
    backoffs: RefCell<BTreeMap<Place, Backoff>>,
}

impl Shared {
    pub(crate) fn new(crawl: Crawl) -> Self {
        let (sites, queued, deferred, deferred_bytes, backoffs) = Default::default();
        Self { crawl, sites, queued, deferred, deferred_bytes, backoffs }
    }

    fn is_due(&self, place: &Place) -> bool {
        self.backoffs.borrow().get(place).is_none_or(|backoff| backoff.due <= Instant::now())
    }
}

/// How a visit ends.
enum End {
    /// The URL is done, except for its links.
    Done(Outcome),
    /// The whole task must wait.
    Deferred(Reason, Outcome),
    /// The attempt failed for this temporary cause.
    Failed(String),
}

/// One worker, for the length of its session.
pub(crate) struct Worker<'a> {
    shared: &'a Shared,
    frontier: &'a Frontier,
    limits: Limits,
    last_record: RecordId,
}

impl<'a> Worker<'a> {
    pub(crate) fn new(shared: &'a Shared, frontier: &'a Frontier) -> Self {
        let last_record = RecordId { writer: frontier.worker, sequence: 0 };
        Self { shared, frontier, limits: shared.crawl.settings.limits, last_record }
    }

    /// Works until no task is left.
    pub(crate) async fn run(mut self) -> Result<(), CrawlError> {
        while let Some(mut places) = self.frontier.unclaimed().await? {
            self.limits = self.frontier.terms().await?.0.limits;
            places.retain(|place| self.shared.is_due(place));
            let Some(from) = (random()? as usize).checked_rem(places.len()) else {
                tokio::time::sleep(POLL).await;
                continue;
            };
            // Each worker starts at a random task and continues until a claim fails, so it rarely
            // needs to list the queue.
            for &place in &places[from..] {
                if !self.shared.is_due(&place) {
                    break;
                }
                let Some(task) = self.frontier.claim(place).await? else { break };
                self.perform(place, task).await?;
            }
        }
        Ok(())
    }

    async fn perform(&mut self, place: Place, mut task: Task) -> Result<(), CrawlError> {
        if let Work::Queue(links) = &task.work {
            return Ok(self.follow(place, &task, links.clone(), false).await?);
        }
        let mut links = QueuedUrls::new();
        let end = self.visit(place, &mut task, &mut links).await?;
        let backoff = self.shared.backoffs.borrow_mut().remove(&place);
        let outcome = match end {
            End::Done(outcome) => self.follow(place, &task, links, true).await.map(|()| outcome),
            End::Deferred(reason, outcome) => {
                self.frontier.defer(place, reason, &task).await.map(|()| outcome)
            }
            End::Failed(cause) => self.retry(place, &task, backoff, cause).await,
        }?;
        self.shared.crawl.output.report(&task.link.url, outcome);
        Ok(())
    }

    /// Returns a task to the queue, so that other URLs are fetched while it waits.
    async fn retry(
        &self,
        place: Place,
        task: &Task,
        earlier: Option<Backoff>,
        cause: String,
    ) -> Result<Outcome, Failure> {
        let retry_time = self.shared.crawl.settings.retry_time;
        let Some(backoff) = Backoff::after(earlier, Instant::now(), retry_time) else {
            self.frontier.defer(place, Reason::Unavailable, task).await?;
            return Ok(Outcome::Unavailable(cause));
        };
        self.shared.backoffs.borrow_mut().insert(place, backoff);
        self.frontier.release(place).await?;
        Ok(Outcome::Retrying(cause))
    }

    /// Fetches and stores a page, and adds its links to `links`.
    async fn visit(
        &mut self,
        place: Place,
        task: &mut Task,
        links: &mut QueuedUrls,
    ) -> Result<End, CrawlError> {
        if place.number >= self.limits.pages {
            return Ok(self.beyond_pages("beyond --pages"));
        }
        let Shared { crawl, sites, .. } = self.shared;
        let url = &task.link.url;
        let wanted = Purpose {
            page_bytes_max: self.limits.page_bytes as usize,
            may_be_sitemap: task.link.is_sitemap || place.depth == 0,
        };
        let response = match sites
            .visitor(crawl, &self.frontier.znodes, url)
            .get(url, wanted, links)
            .await?
        {
            Ok(response) => response,
            Err(FetchFailure::Forbidden(cause)) => return Ok(End::Done(Outcome::Skipped(cause))),
            Err(FetchFailure::Unsupported(cause)) => return Ok(End::Done(Outcome::Failed(cause))),
            Err(FetchFailure::Temporary(cause)) => return Ok(End::Failed(cause)),
            Err(FetchFailure::Lasting(cause)) => {
                return Ok(End::Deferred(Reason::Unavailable, Outcome::Unavailable(cause)));
            }
        };
        if let Some(target) = response.redirect(url) {
            return Ok(self.redirect(place, task, target).await?);
        }
        Ok(End::Done(match parse(url, response).await {
            Content::Page(mut page) => {
                links.extend(
                    std::mem::take(&mut page.links)
                        .into_iter()
                        .map(|url| QueuedUrl { url, is_sitemap: false }),
                );
                self.store(place, task, page).await?
            }
            Content::Sitemap(listed, damage) => {
                links.extend(listed);
                damage.map_or(Outcome::Followed, Outcome::Failed)
            }
            Content::Other(kind) => Outcome::Skipped(format!("not text, but {kind}")),
            Content::Unreadable(cause) => Outcome::Failed(cause),
            Content::TooLarge => {
                let outcome = Outcome::Skipped("larger than --page-bytes".into());
                return Ok(End::Deferred(Reason::PageBytes(self.limits.page_bytes), outcome));
            }
        }))
    }

    fn beyond_pages(&self, cause: &str) -> End {
        End::Deferred(Reason::Pages(self.limits.pages), Outcome::Skipped(cause.into()))
    }

    /// Stores a page. The record id is saved before the record is appended. If another worker takes
    /// over, it reuses that id, so the page is stored only once.
    async fn store(
        &mut self,
        place: Place,
        task: &mut Task,
        page: Page,
    ) -> Result<Outcome, CrawlError> {
        let url = task.link.url.as_str();
        let record = match self.shared.crawl.settings.stores_text {
            _ if task.work == Work::Revisit => return Ok(Outcome::Followed),
            _ if page.directives.no_index => return Ok(Outcome::Skipped("marked noindex".into())),
            true => format!("{url}\t{}\t{}\n", page.title, page.text),
            false => format!("{}\n", json!({ "url": url, "source": page.source })),
        };
        let id = *task.record.get_or_insert_with(|| {
            self.last_record.sequence += 1;
            self.last_record
        });
        self.frontier.save(place, task).await?;
        let output = self.shared.crawl.output.clone();
        let appended = spawn_blocking(move || output.append(id, record.as_bytes()));
        appended.await.expect("an append does not panic")?;
        Ok(Outcome::Stored)
    }

    /// Handles a redirect by queueing its target like an ordinary link. The target is therefore
    /// fetched only once, and the usual rules apply to it.
    async fn redirect(&self, place: Place, task: &Task, target: Url) -> Result<End, Failure> {
        let outcome = if !self.shared.crawl.settings.scope.contains(&target) {
            Outcome::Skipped(format!("redirects to {target}, outside the crawl"))
        } else if self.frontier.add_redirect(&task.link.url, &target, REDIRECTS_MAX).await? {
            Outcome::Failed(format!("redirect loop through {target}"))
        } else if task.redirects >= REDIRECTS_MAX {
            Outcome::Failed("too many redirects".into())
        } else {
            let link = QueuedUrl { url: target, is_sitemap: task.link.is_sitemap };
            if !self.queue([link].into(), Some(place.depth), task.redirects + 1).await?.is_empty() {
                return Ok(self.beyond_pages("redirects to a URL beyond --pages"));
            }
            Outcome::Followed
        };
        Ok(End::Done(outcome))
    }

    /// Queues a page's links and finishes its task. Links beyond a limit stay in a deferred task.
    /// `are_new` is false if the links come from such a task.
    async fn follow(
        &self,
        place: Place,
        task: &Task,
        links: QueuedUrls,
        are_new: bool,
    ) -> Result<(), Failure> {
        let Shared { deferred, deferred_bytes, .. } = self.shared;
        let depth = (place.depth < self.limits.depth).then(|| place.depth + 1);
        let mut rest = self.queue(links, depth, 0).await?;
        rest.retain(|link| !are_new || !deferred.borrow().contains(&link.url));
        if rest.is_empty() {
            return self.frontier.finish(place).await;
        }
        let reason =
            depth.map_or(Reason::Depth(self.limits.depth), |_| Reason::Pages(self.limits.pages));
        let bytes = rest.iter().map(|link| link.url.as_str().len()).sum::<usize>();
        if are_new && (bytes > DEFERRED_BYTES_MAX || deferred_bytes.get() > ALL_DEFERRED_BYTES_MAX)
        {
            return self
                .frontier
                .defer(place, reason, &Task { work: Work::Revisit, ..task.clone() })
                .await;
        }
        self.frontier
            .defer(place, reason, &Task { work: Work::Queue(rest.clone()), ..task.clone() })
            .await?;
        deferred_bytes.update(|all| all + bytes);
        deferred.borrow_mut().extend(rest.into_iter().map(|link| link.url));
        Ok(())
    }

    /// Queues the new links in the scope, and returns those that a limit keeps out. `depth` is `None`
    /// beyond the limit on depth.
    async fn queue(
        &self,
        links: QueuedUrls,
        mut depth: Option<u16>,
        redirects: u8,
    ) -> Result<QueuedUrls, Failure> {
        let Shared { crawl, queued, .. } = self.shared;
        let is_new = |it: &QueuedUrl| {
            crawl.settings.scope.contains(&it.url) && !queued.borrow().contains(&it.url)
        };
        let mut rest = QueuedUrls::new();
        for link in links.into_iter().filter(is_new) {
            // Concurrent workers can exceed the limit by one URL each. `visit` defers those.
            if depth.is_some() && self.frontier.seen().await? >= self.limits.pages {
                depth = None;
            }
            match depth {
                Some(depth) => {
                    self.frontier.add(depth, &Task::new(link.clone(), redirects)).await?
                }
                None if rest.is_empty() && self.frontier.has_seen(&link.url).await? => {}
                // Once one unseen link is beyond the limit, the task must be deferred anyway, so the other
                // links need no check.
                None => {
                    rest.insert(link);
                    continue;
                }
            }
            queued.borrow_mut().insert(link.url);
        }
        Ok(rest)
    }
}

/// Parses a response on another thread, so that the sessions stay alive.
async fn parse(url: &Url, Response { status, headers, body }: Response<Download>) -> Content {
    let Some(body) = body else {
        return match status.as_u16() {
            204 | 205 => Content::Other(status.to_string()),
            300..=303 | 307 | 308 => {
                Content::Unreadable(format!("{status} without a valid Location"))
            }
            _ => Content::Unreadable(status.to_string()),
        };
    };
    let url = url.clone();
    let parsed = spawn_blocking(move || body.parse(&url, &headers)).await;
    parsed.unwrap_or_else(|error| Content::Unreadable(format!("the parser failed: {error}")))
}
