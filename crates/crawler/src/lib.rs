//! The web crawler that implements `quorate crawl`. Any number of workers can cooperate on one
//! crawl, even from different machines.
//!
//! | file | what it does |
//! | --- | --- |
//! | `worker` | claims a URL, fetches it, stores the page and queues its links |
//! | `frontier` | the shared state, as znodes |
//! | `scope` | which hosts and addresses may be visited |
//! | `robots` | `robots.txt` (RFC 9309) |
//! | `fetch` | one HTTP request, within limits |
//! | `page` | the title, text and links of a page |
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a crawler has sockets")]

mod fetch;
mod frontier;
mod page;
mod robots;
mod scope;
mod settings;
mod worker;

pub use fetch::links_of;
pub use frontier::RecordId;
pub use scope::Scope;
pub use settings::Settings;
pub use url::{Host, Url};
pub use worker::{Crawl, CrawlError, Outcome, Output};

/// The crawler's name in `robots.txt` and in robots meta tags.
const AGENT: &str = "quorate";
