//! A crawler whose threads share their state under a lock.
//!
//! Run it with `cargo run -p quorate-crawler --example mutex URL`.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "a program"
)]

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::{Condvar, Mutex};
use std::thread;

use quorate_crawler::{Url, links_of};

struct State {
    seen: BTreeSet<Url>,
    queue: Vec<Url>,
    fetching: usize,
}

/// Fetches each URL reachable from `start` exactly once, with at most `workers` concurrent fetches.
pub(crate) fn crawl(start: Url, workers: usize) -> BTreeSet<Url> {
    let state = Mutex::new(State { seen: [start.clone()].into(), queue: vec![start], fetching: 0 });
    let changed = Condvar::new();
    thread::scope(|threads| {
        for _ in 0..workers {
            threads.spawn(|| work(&state, &changed));
        }
    });
    state.into_inner().unwrap().seen
}

fn work(state: &Mutex<State>, changed: &Condvar) {
    while let Some(url) = take_next(state, changed) {
        // Do not hold the lock while fetching, or only one thread could fetch at a time.
        let links = links_of(&url).inspect_err(|error| eprintln!("{url}: {error}"));
        let mut state = state.lock().unwrap();
        for link in links.unwrap_or_default() {
            // Test and set under one lock, or two threads could both queue the same link.
            if state.seen.insert(link.clone()) {
                state.queue.push(link);
            }
        }
        state.fetching -= 1;
        changed.notify_all();
    }
}

/// Takes the next URL, or returns `None` if the crawl is complete. If the queue is empty, waits for
/// the running fetches, because they may find new links.
fn take_next(state: &Mutex<State>, changed: &Condvar) -> Option<Url> {
    let must_wait = |state: &mut State| state.queue.is_empty() && state.fetching > 0;
    let mut state = changed.wait_while(state.lock().unwrap(), must_wait).unwrap();
    let url = state.queue.pop()?;
    state.fetching += 1;
    Some(url)
}

fn main() -> Result<(), Box<dyn Error>> {
    let start = std::env::args().nth(1).ok_or("usage: mutex URL")?.parse()?;
    for url in crawl(start, 8) {
        println!("{url}");
    }
    Ok(())
}
