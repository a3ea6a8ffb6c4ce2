//! A crawler with one thread. It is easy to get right, but spends most of its time waiting for the network.
//!
//! Run it with `cargo run -p quorate-crawler --example serial URL`.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "a program"
)]

use std::collections::BTreeSet;
use std::error::Error;

use quorate_crawler::{Url, links_of};

/// Fetches each URL reachable from `start` exactly once.
pub(crate) fn crawl(start: Url) -> BTreeSet<Url> {
    let mut seen = BTreeSet::from([start.clone()]);
    let mut queue = vec![start];
    while let Some(url) = queue.pop() {
        let links = links_of(&url).inspect_err(|error| eprintln!("{url}: {error}"));
        // Links form cycles, so a URL is queued only when it is first seen.
        queue.extend(links.into_iter().flatten().filter(|link| seen.insert(link.clone())));
    }
    seen
}

fn main() -> Result<(), Box<dyn Error>> {
    let start = std::env::args().nth(1).ok_or("usage: serial URL")?.parse()?;
    for url in crawl(start) {
        println!("{url}");
    }
    Ok(())
}
