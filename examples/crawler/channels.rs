//! A crawler that passes messages. One thread owns all state, so it needs no lock.
//!
//! Run it with `cargo run -p quorate-crawler --example channels URL`.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "a program"
)]

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::mpsc;
use std::thread;

use quorate_crawler::{Url, links_of};

/// Fetches each URL reachable from `start` exactly once, with at most `workers` concurrent fetches.
pub(crate) fn crawl(start: Url, workers: usize) -> BTreeSet<Url> {
    let mut seen = BTreeSet::from([start.clone()]);
    let mut queue = vec![start];
    let (sender, results) = mpsc::channel();
    let mut fetching = 0;
    loop {
        while fetching < workers
            && let Some(url) = queue.pop()
        {
            let sender = sender.clone();
            thread::spawn(move || sender.send((links_of(&url), url)).unwrap());
            fetching += 1;
        }
        // Each worker sends exactly one message, even after an error. The crawl is therefore
        // complete when no messages are outstanding.
        if fetching == 0 {
            return seen;
        }
        match results.recv().unwrap() {
            (Ok(links), _) => queue.extend(links.into_iter().filter(|it| seen.insert(it.clone()))),
            (Err(error), url) => eprintln!("{url}: {error}"),
        }
        fetching -= 1;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let start = std::env::args().nth(1).ok_or("usage: channels URL")?.parse()?;
    for url in crawl(start, 8) {
        println!("{url}");
    }
    Ok(())
}
