//! The web crawler that implements `quorate crawl`. Any number of workers can cooperate on one
//! crawl, even from different machines.
//!
//! | file | what it does |
//! | --- | --- |
//! | `crawl`, `settings` | joins a crawl, runs the workers and sums up |
//! | `worker` | claims a task, stores the page and queues its links |
//! | `frontier`, `task`, `znodes` | the shared queue, as znodes |
//! | `sites`, `pacing`, `backoff` | when a request may be sent, and sent again |
//! | `scope` | which hosts and addresses may be visited |
//! | `robots` | `robots.txt` (RFC 9309) |
//! | `fetch` | one HTTP request |
//! | `content` | decodes and parses pages and sitemaps |
//!
//! Out of scope: a coordinator, JavaScript.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a crawler has sockets")]

mod backoff;
mod content;
mod crawl;
mod fetch;
mod frontier;
mod pacing;
mod robots;
mod scope;
mod settings;
mod sites;
mod task;
mod worker;
mod znodes;

pub use crawl::{Crawl, CrawlError, Outcome, Output, Summary};
pub use fetch::links_of;
pub use scope::Scope;
pub use settings::{Limits, Settings};
pub use task::RecordId;
pub use url::{Host, Url};

/// The crawler's name in `robots.txt` and in robots meta tags.
const AGENT: &str = "quorate";
