//! Sends requests within each site's rules: its `robots.txt`, its pauses and the rate limit.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use quorate_client::{Failure, is_distrust};
use tokio::sync::Mutex;
use url::Url;

use crate::content::{Download, Purpose, decoded, read_up_to};
use crate::fetch::{FetchError, Headers, Response, fetch};
use crate::robots::{self, Robots};
use crate::scope::canonical;
use crate::task::{QueuedUrl, QueuedUrls};
use crate::znodes::Znodes;
use crate::{Crawl, pacing};

/// How many redirects are followed in a row.
pub(crate) const REDIRECTS_MAX: u8 = 10;
/// How long a site's rules are used (RFC 9309, 2.4).
const RULES_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// How long a failure to fetch a site's rules is cached. It applies to all URLs of the site.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
/// The pause after status 429 without `Retry-After`.
const USUAL_PAUSE: Duration = Duration::from_secs(1);
/// How long a server may keep the crawl paused, unless the retry time is longer.
const PAUSED_MAX: Duration = Duration::from_secs(300);
/// A wait of this length is announced.
const LONG_WAIT: Duration = Duration::from_secs(5);

/// Why a URL was not fetched. Each string gives the cause.
#[derive(Clone, Debug)]
pub(crate) enum FetchFailure {
    /// A rule forbids the request.
    Forbidden(String),
    /// The request may succeed in a moment.
    Temporary(String),
    /// The request may succeed in a later run.
    Lasting(String),
    /// The response uses something that the crawler does not support.
    Unsupported(String),
}

/// What this process knows about each site, by the URL of its `robots.txt`.
#[derive(Default)]
pub(crate) struct Sites(RefCell<BTreeMap<Url, Rc<Site>>>);

type Rules = Result<Rc<Robots>, FetchFailure>;

#[derive(Default)]
struct Site {
    /// The rules, and when they expire.
    rules: Mutex<Option<(Rules, Instant)>>,
    /// Since when every response has asked for a pause.
    paused_since: Cell<Option<Instant>>,
}

/// One worker's access to one site.
pub(crate) struct Visitor<'a> {
    crawl: &'a Crawl,
    znodes: &'a Znodes,
    site: Rc<Site>,
    rules_url: Url,
}

impl Sites {
    pub(crate) fn visitor<'a>(
        &self,
        crawl: &'a Crawl,
        znodes: &'a Znodes,
        url: &Url,
    ) -> Visitor<'a> {
        let rules_url = url.join("/robots.txt").expect("an HTTP URL can be a base");
        let site = self.0.borrow_mut().entry(rules_url.clone()).or_default().clone();
        Visitor { crawl, znodes, site, rules_url }
    }
}

impl Visitor<'_> {
    /// Fetches a URL if the site allows it, and adds the site's sitemaps to `links`.
    pub(crate) async fn get(
        &self,
        url: &Url,
        wanted: Purpose,
        links: &mut QueuedUrls,
    ) -> Result<Result<Response<Download>, FetchFailure>, Failure> {
        let robots = match self.rules().await? {
            Ok(robots) => robots,
            Err(miss) => return Ok(Err(miss)),
        };
        let sitemaps = robots.sitemaps.iter().flat_map(|it| self.rules_url.join(it));
        links.extend(sitemaps.map(|url| QueuedUrl { url: canonical(url), is_sitemap: true }));
        if !robots.allows(url) {
            return Ok(Err(FetchFailure::Forbidden("disallowed by robots.txt".into())));
        }
        self.request(url, robots.delay, move |headers, body| Download::read(headers, body, wanted))
            .await
    }

    async fn rules(&self) -> Result<Rules, Failure> {
        let mut cached = self.site.rules.lock().await;
        if let Some((rules, _)) = cached.as_ref().filter(|(_, expires)| Instant::now() < *expires) {
            return Ok(rules.clone());
        }
        let rules = self.fetch_rules().await?;
        let lifetime = if rules.is_ok() { RULES_LIFETIME } else { FAILURE_LIFETIME };
        if let Some(delay) = rules.as_ref().ok().map(|it| it.delay).filter(|it| *it >= LONG_WAIT) {
            self.announce(&format!("asks for {} s between requests", delay.as_secs()));
        }
        *cached = Some((rules.clone(), Instant::now() + lifetime));
        Ok(rules)
    }

    /// Fetches the site's `robots.txt`. If the file does not exist, all pages may be crawled. If it
    /// is unreachable, no pages may be crawled (RFC 9309, 2.3.1).
    async fn fetch_rules(&self) -> Result<Rules, Failure> {
        let explain = |cause: &dyn std::fmt::Display| format!("cannot read robots.txt: {cause}");
        let read = |headers: &Headers, body: &mut dyn Read| {
            let (file, is_cut) = read_up_to(decoded(headers, body)?, robots::BYTES_MAX)?;
            Ok(Robots::parse(&file, is_cut))
        };
        let mut url = self.rules_url.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = match self.request(&url, Duration::ZERO, read).await? {
                Ok(response) => response,
                Err(FetchFailure::Temporary(cause)) => {
                    return Ok(Err(FetchFailure::Temporary(explain(&cause))));
                }
                Err(FetchFailure::Lasting(cause) | FetchFailure::Unsupported(cause)) => {
                    return Ok(Err(FetchFailure::Lasting(explain(&cause))));
                }
                Err(forbidden) => return Ok(Err(forbidden)),
            };
            url = match response.redirect(&url) {
                Some(target) if matches!(target.scheme(), "http" | "https") => target,
                _ if response.status.is_server_error() => {
                    return Ok(Err(FetchFailure::Lasting(explain(&response.status))));
                }
                _ => return Ok(Ok(Rc::new(response.body.unwrap_or_default()))),
            };
        }
        Ok(Ok(Rc::default()))
    }

    /// Makes one attempt, with at least `delay` since the host's previous request.
    async fn request<B: Send + 'static>(
        &self,
        url: &Url,
        delay: Duration,
        read: impl FnOnce(&Headers, &mut dyn Read) -> io::Result<B> + Send + 'static,
    ) -> Result<Result<Response<B>, FetchFailure>, Failure> {
        if let Err(miss) = self.wait(url, self.crawl.settings.interval.max(delay)).await? {
            return Ok(Err(miss));
        }
        let response = match fetch(&self.crawl.settings.scope, url, read).await {
            Ok(response) => response,
            Err(error) => return Ok(Err(self.miss(error))),
        };
        self.apply_pause(url, &response).await?;
        let is_unavailable = response.is_unavailable();
        Ok(if is_unavailable {
            Err(FetchFailure::Temporary(response.status.to_string()))
        } else {
            Ok(response)
        })
    }

    fn miss(&self, error: FetchError) -> FetchFailure {
        match error {
            FetchError::Forbidden(cause) => FetchFailure::Forbidden(cause),
            FetchError::Connect(error) => {
                // Forget the cached rules. While the server is down, the request for `robots.txt` then acts
                // as one probe for all its URLs.
                if let Ok(mut rules) = self.site.rules.try_lock() {
                    rules.take_if(|(rules, _)| rules.is_ok());
                }
                FetchFailure::Temporary(error.to_string())
            }
            FetchError::Exchange(error) if is_distrust(&error) => {
                FetchFailure::Lasting(error.to_string())
            }
            FetchError::Exchange(error) if error.kind() == io::ErrorKind::Unsupported => {
                FetchFailure::Unsupported(error.to_string())
            }
            FetchError::Exchange(error) => FetchFailure::Temporary(error.to_string()),
        }
    }

    /// Waits until the server's pause has ended and the rate limit allows a request. A new pause can begin
    /// while it waits for the rate limit.
    async fn wait(
        &self,
        url: &Url,
        interval: Duration,
    ) -> Result<Result<(), FetchFailure>, Failure> {
        let mut has_turn = interval.is_zero();
        loop {
            let left = pacing::paused(self.znodes, url).await?;
            let so_far = self.site.paused_since.get().map(|it| it.elapsed()).unwrap_or_default();
            if left.is_zero() && has_turn {
                return Ok(Ok(()));
            } else if left.is_zero() {
                pacing::wait_for_turn(self.znodes, url, interval).await?;
                has_turn = true;
            } else if so_far + left <= self.crawl.settings.retry_time.max(PAUSED_MAX) + LONG_WAIT {
                tokio::time::sleep(left).await;
                has_turn = interval.is_zero();
            } else {
                let cause = format!("the server asks for a pause of {} s more", left.as_secs() + 1);
                return Ok(Err(FetchFailure::Lasting(cause)));
            }
        }
    }

    /// Pauses all workers if the response asks for that.
    async fn apply_pause<B>(&self, url: &Url, response: &Response<B>) -> Result<(), Failure> {
        let asked = if response.is_unavailable() || response.status.is_redirection() {
            response.headers.retry_after(SystemTime::now())
        } else {
            None
        };
        let pause = asked.or((response.status == 429).then_some(USUAL_PAUSE));
        let since = self.site.paused_since.take();
        let Some(pause) = pause.filter(|it| !it.is_zero()) else { return Ok(()) };
        self.site.paused_since.set(since.or(Some(Instant::now())));
        if since.is_none() && pause >= LONG_WAIT {
            self.announce(&format!("asks for a pause of {} s", pause.as_secs()));
        }
        pacing::pause(self.znodes, url, pause).await
    }

    fn announce(&self, notice: &str) {
        self.crawl.output.announce(&format!("{} {notice}", self.rules_url.authority()));
    }
}
