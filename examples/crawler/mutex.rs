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

/// Fetches every URL that can be reached from `start`, once, and at most `workers` at a time.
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
        // Fetch without the lock, or the threads would take turns.
        let links = links_of(&url).inspect_err(|error| eprintln!("{url}: {error}"));
        let mut state = state.lock().unwrap();
        for link in links.unwrap_or_default() {
            // Test and set under one lock, or two threads could both find the link new.
            if state.seen.insert(link.clone()) {
                state.queue.push(link);
            }
        }
        state.fetching -= 1;
        changed.notify_all();
    }
}

/// An empty queue is not the end while a fetch is running, because that page may have new links.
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
