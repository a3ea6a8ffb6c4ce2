//! `quorate crawl`: runs crawler workers that store their pages in the file system.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::{Args, value_parser};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::servers::{Endpoints, unreached};
use quorate_cli::target::Api;
use quorate_cli::terminal::{ProgressBar, status_line};
use quorate_cli::units;
use quorate_client::files::Files;
use quorate_client::{ErrorCode, Options};
use quorate_crawler::{
    CrawlError, Host, Limits, Outcome, Output, RecordId, Scope, Settings, Summary, Url,
};

use crate::fs;

/// The maximum page size. A page must fit in one record even if JSON escaping makes it six times
/// larger.
const PAGE_BYTES_MAX: u32 = 2 << 20;
/// The maximum number of pages. It is limited because a listing of the queue must fit in one reply.
const PAGES_MAX: i64 = 300_000;

/// `quorate crawl`
#[derive(Args)]
#[command(after_help = "Example:
  quorate crawl https://www.example.com/ --pages 100 --output /crawls/example
Run the same command on several machines to share the work, or run it again to resume. \
                  A resumed crawl fetches the URLs that were unavailable, and may have higher limits.
A crawl that a default limit has cut exits with 1. To accept a limit, pass its option.")]
pub struct Crawl {
    /// URL of the page or sitemap to start from
    #[arg(value_parser = start_url)]
    url: Url,

    /// Output file in the cluster, with one line of JSON per page [default: /crawls/HOST]
    #[arg(long, short, value_name = "PATH")]
    output: Option<String>,

    /// Store each page as tab-separated URL, title and text instead of JSON
    #[arg(long)]
    text: bool,

    /// Maximum link depth, counted from the start URL [default: 20]
    #[arg(long, value_name = "N")]
    depth: Option<u16>,

    /// Visit at most this many URLs [default: 10000]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=PAGES_MAX))]
    pages: Option<u32>,

    /// Skip pages larger than this [default: 2M]
    #[arg(long, value_name = "SIZE")]
    #[arg(value_parser = units::BYTES.parser::<u32>(1..=PAGE_BYTES_MAX))]
    page_bytes: Option<u32>,

    /// Maximum requests per second to each host, shared by all machines (0 means no limit)
    #[arg(long = "rate", default_value = "5", value_name = "N", value_parser = interval)]
    interval: Duration,

    /// Retry a URL for this long after a network error or a server error
    #[arg(long, value_name = "DURATION", default_value = "30s")]
    #[arg(value_parser = units::SECONDS.parser::<u32>(..))]
    retry_for: u32,

    /// Number of concurrent requests in this process
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = value_parser!(u8).range(1..=50))]
    workers: u8,

    /// Also crawl this host, even if it has a private IP address (repeatable)
    #[arg(long = "host", value_name = "HOST", value_parser = Host::parse)]
    hosts: Vec<Host>,

    /// Follow links to any host with a public IP address
    #[arg(long)]
    any_host: bool,

    /// Let every user with access to the znode /crawls read, change and join a new crawl
    #[arg(long)]
    shared: bool,

    /// Print each skipped or retried URL with the reason
    #[arg(long, short)]
    verbose: bool,
}

fn start_url(text: &str) -> Result<Url, &'static str> {
    let url = Url::parse(text).ok().filter(|url| Scope::of(url.clone()).contains(url));
    url.ok_or("expected a URL that starts with http:// or https://, without a user name")
}

fn interval(rate: &str) -> Result<Duration, &'static str> {
    match rate.parse() {
        Ok(0.0) => Ok(Duration::ZERO),
        Ok(rate @ 0.001..) => Ok(Duration::from_secs_f64(1.0 / rate)),
        _ => Err("expected 0, or a number from 0.001 up"),
    }
}

impl Crawl {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let endpoints = Endpoints::find(Api::ZooKeeper, &[], false)?;
        let settings = self.settings();
        let files = fs::client(&[], endpoints.tls.is_some(), None)?;
        let usual = format!("/crawls/{}", self.url.authority().replace(':', "-"));
        let path = files
            .resolve(self.output.as_ref().unwrap_or(&usual))
            .map_err(|error| fs::failure("store pages", &error))?;
        let unwritable = |error| fs::failure(&format!("store pages in {path}"), &error);
        let file = files
            .create_if_missing(&path)
            .and_then(|()| files.status(&path))
            .map_err(unwritable)?;
        let pages = Arc::new(Pages {
            files: files.clone(),
            path: path.clone(),
            is_verbose: self.verbose,
            counts: Mutex::default(),
            line: status_line(),
        });
        // Name the crawl after the output file's id, so that deleting the file starts a new crawl.
        let name = format!("file-{}", file.id);
        pages
            .announce(&format!("crawling into {path}; the workers share the znode /crawls/{name}"));
        let servers = endpoints.addresses;
        let options = Options { tls: endpoints.tls, ..Options::default() };
        let crawl = quorate_crawler::Crawl {
            name,
            settings,
            is_shared: self.shared,
            servers,
            options,
            output: pages.clone(),
        };
        let ended = crawl.run(self.workers.into());
        pages.line.finish_and_clear();
        let summary = ended.map_err(|error| failure(&path, error))?;
        let length = files.status(&path).map_err(unwritable)?.length;
        print_result(&format!(
            "finished: {path} has {length} bytes; this process {}",
            pages.summary()
        ));
        self.remarks(summary).for_each(|remark| print_message(&remark));
        let is_cut = self.hit_default_limit(summary);
        if is_cut {
            print_message(
                "incomplete: a default limit has left pages out; to accept it, pass its option",
            );
        }
        Ok(if length > 0 && summary.unavailable == 0 && !is_cut { Done::Yes } else { Done::No })
    }

    /// Whether the crawl skipped pages because of a default limit, rather than one that the user set.
    fn hit_default_limit(&self, summary: Summary) -> bool {
        (summary.is_cut_by_pages && self.pages.is_none())
            || (summary.is_cut_by_depth && self.depth.is_none())
            || (summary.too_large > 0 && self.page_bytes.is_none())
    }

    fn limits(&self) -> Limits {
        Limits {
            depth: self.depth.unwrap_or(20),
            pages: self.pages.unwrap_or(10_000),
            page_bytes: self.page_bytes.unwrap_or(PAGE_BYTES_MAX),
        }
    }

    /// Returns messages about the pages that the crawl skipped, and how to continue it.
    fn remarks(&self, summary: Summary) -> impl Iterator<Item = String> {
        let Summary { unavailable, too_large, is_cut_by_pages, is_cut_by_depth } = summary;
        let Limits { depth, pages, page_bytes } = self.limits();
        let cut = |flag, value| {
            format!(
                "the limit {flag} {value} ended the crawl; to continue, run the command with a higher {flag}"
            )
        };
        [
            is_cut_by_pages.then(|| cut("--pages", pages)),
            is_cut_by_depth.then(|| cut("--depth", depth.into())),
            (too_large > 0).then(|| format!("pages larger than the limit --page-bytes {page_bytes}: {too_large}")),
            (unavailable > 0).then(|| format!("incomplete: {unavailable} of the URLs could not be fetched; run the same command to try them again")),
        ]
        .into_iter()
        .flatten()
    }

    fn settings(&self) -> Settings {
        Settings {
            scope: Scope {
                hosts: self.hosts.clone(),
                any_host: self.any_host,
                ..Scope::of(self.url.clone())
            },
            limits: self.limits(),
            retry_time: Duration::from_secs(self.retry_for.into()),
            interval: self.interval,
            stores_text: self.text,
        }
    }
}

fn failure(path: &str, error: CrawlError) -> Failure {
    match error {
        CrawlError::Connect(error) => {
            unreached("join the crawl", &error, "is the cluster running? name it with --cluster")
        }
        CrawlError::Output(error) => fs::failure(&format!("store pages in {path}"), &error.into()),
        CrawlError::Coordination(error) if error.is(ErrorCode::NoAuth) => {
            let help = "you need the grant zookeeper:/crawls, and another user's crawl must have been started with --shared";
            Failure::new(Kind::Refused, "join the crawl", error, help)
        }
        CrawlError::Coordination(error) => {
            let help = "check `quorate status`, then run the same command to resume";
            Failure::new(Kind::Unreachable, "continue the crawl", error, help)
        }
        CrawlError::OtherSettings(_) | CrawlError::FixedLimits(_) => {
            let help = format!("use those settings, choose another --output, or remove {path}");
            Failure::new(Kind::Refused, "join the crawl", error, help)
        }
    }
}

/// Appends pages to the output file, and shows progress.
struct Pages {
    files: Files,
    path: String,
    is_verbose: bool,
    counts: Mutex<Counts>,
    line: ProgressBar,
}

#[derive(Clone, Copy, Default)]
struct Counts {
    stored: u32,
    skipped: u32,
    failed: u32,
    retries: u32,
}

impl Pages {
    fn summary(&self) -> String {
        let Counts { stored, skipped, failed, .. } = *self.counts.lock().expect("no worker panics");
        format!("stored {stored} pages, skipped {skipped} and failed on {failed}")
    }
}

impl Output for Pages {
    fn append(&self, id: RecordId, record: &[u8]) -> io::Result<()> {
        Ok(self.files.append_record_as(&self.path, id.writer, id.sequence, record)?)
    }

    fn report(&self, url: &Url, outcome: Outcome) {
        let mut counts = self.counts.lock().expect("no worker panics");
        match outcome {
            Outcome::Stored => counts.stored += 1,
            Outcome::Followed => {}
            Outcome::Retrying(reason) => {
                counts.retries += 1;
                if self.is_verbose || counts.retries == 1 {
                    self.announce(&format!("will retry {url}: {reason}"));
                }
            }
            Outcome::Skipped(reason) => {
                counts.skipped += 1;
                // Report skipped pages until one is stored, so that the user can see why a crawl
                // produces no output.
                if self.is_verbose || counts.stored == 0 {
                    self.announce(&format!("skipped {url}: {reason}"));
                }
            }
            Outcome::Failed(reason) | Outcome::Unavailable(reason) => {
                counts.failed += 1;
                self.announce(&format!("failed {url}: {reason}"));
            }
        }
        drop(counts);
        self.line.set_message(self.summary());
    }

    fn announce(&self, text: &str) {
        self.line.suspend(|| print_message(text));
    }
}
