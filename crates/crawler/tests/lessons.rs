//! Runs the three crawlers of `examples/crawler` against a web server on loopback.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "real threads and sockets")]
#![allow(dead_code, reason = "the lessons' main functions")]

#[path = "../../../examples/crawler/channels.rs"]
mod channels;
#[path = "../../../examples/crawler/mutex.rs"]
mod mutex;
#[path = "../../../examples/crawler/serial.rs"]
mod serial;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorate_contracts::Random;
use quorate_crawler::Url;

const PAGES: u64 = 60;

/// Returns the links on page `/SEED/PAGE`. They include cycles and duplicates. Every tenth page is
/// missing.
fn links(seed: u64, page: u64) -> Option<Vec<u64>> {
    let mut random = Random::new(seed * PAGES + page);
    (page % 10 != 9).then(|| (0..1 + seed % 8).map(|_| random.below(PAGES)).collect())
}

fn reach(seed: u64, page: u64, reached: &mut BTreeSet<u64>) {
    if reached.insert(page) {
        links(seed, page).into_iter().flatten().for_each(|link| reach(seed, link, reached));
    }
}

#[derive(Default)]
struct Requests {
    pages: Vec<u64>,
    running: usize,
    running_max: usize,
}

fn answer(mut client: &TcpStream, requests: &Mutex<Requests>) {
    let lines = BufReader::new(client).lines().map(Result::unwrap);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let numbers: Vec<u64> = head[0].split(['/', ' ']).flat_map(str::parse).collect();
    let seed = numbers[0];
    let page = numbers[1];
    {
        let mut requests = requests.lock().unwrap();
        requests.pages.push(page);
        requests.running += 1;
        requests.running_max = requests.running_max.max(requests.running);
    }
    thread::sleep(Duration::from_micros(Random::new(seed + page).below(1_000)));
    requests.lock().unwrap().running -= 1;
    let status = if links(seed, page).is_some() { 200 } else { 404 };
    let body: String =
        links(seed, page).iter().flatten().map(|it| format!("<a href={it}>")).collect();
    write!(client, "HTTP/1.0 {status} -\r\n\r\n{body}").unwrap();
}

/// CRAWL-2, CRAWL-3: each example crawler fetches every reachable page exactly once.
#[test]
fn each_lesson_fetches_every_reachable_page_once() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let site = listener.local_addr().unwrap();
    let requests = Arc::new(Mutex::default());
    let log = requests.clone();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let log = log.clone();
            thread::spawn(move || answer(&client, &log));
        }
    });
    for seed in 0..32 {
        let url = |page: &u64| Url::parse(&format!("http://{site}/{seed}/{page}")).unwrap();
        let mut expected = BTreeSet::new();
        reach(seed, 0, &mut expected);
        let check = |lesson: &str, workers: usize, found: BTreeSet<Url>| {
            let mut seen: Requests = std::mem::take(&mut requests.lock().unwrap());
            seen.pages.sort_unstable();
            assert_eq!(found, expected.iter().map(url).collect(), "{lesson}, seed {seed}");
            assert_eq!(seen.pages, Vec::from_iter(expected.clone()), "{lesson}, seed {seed}");
            assert!(seen.running_max <= workers, "{lesson}, seed {seed}");
        };
        let workers = 1 + seed as usize;
        check("serial", 1, serial::crawl(url(&0)));
        check("mutex", workers, mutex::crawl(url(&0), workers));
        check("channels", workers, channels::crawl(url(&0), workers));
    }
}
