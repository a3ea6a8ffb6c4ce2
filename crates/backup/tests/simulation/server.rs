//! An S3 server in memory, as one command's store reaches it.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use http::request::Parts;
use quorate_backup::{Reply, S3Transport};
use time::OffsetDateTime;

use crate::process::Process;
use crate::world::{Objects, State};

/// Other commands can run between the pages of a listing.
const KEYS_PER_PAGE: usize = 8;

pub(crate) struct Server {
    process: Process,
    requests: AtomicU64,
}

impl Server {
    pub(crate) fn new(process: Process) -> Self {
        Self { process, requests: 0.into() }
    }

    /// Injects a failure into some requests. The failures are too far apart to make a command give up.
    fn failure(&self) -> Option<io::Result<Reply>> {
        let mut state = self.process.world.state();
        let failure = match self.requests.fetch_add(1, Relaxed) % 23 {
            _ if self.process.is_observer || !state.faults.is_flaky => return None,
            7 => Ok(Reply { status: 503, body: Vec::new(), unix_ms: None }),
            18 => Err(ErrorKind::ConnectionReset.into()),
            _ => return None,
        };
        state.count("failed requests");
        Some(failure)
    }
}

impl S3Transport for Server {
    fn exchange(&self, head: &Parts, body: &[u8]) -> io::Result<Reply> {
        if let Some(failure) = self.failure() {
            return failure;
        }
        let mut state = self.process.request()?;
        let (status, body) = answer(&mut state, head, body);
        if head.method != "GET" {
            self.process.check(&mut state);
        }
        Ok(Reply { status, body, unix_ms: Some(state.now_ms) })
    }
}

fn answer(state: &mut State, head: &Parts, body: &[u8]) -> (u16, Vec<u8>) {
    let key = head.uri.path().strip_prefix("/bucket/").unwrap();
    match (head.method.as_str(), state.objects.get(key)) {
        ("GET", _) if key.is_empty() => {
            (200, page(&state.objects, head.uri.query().unwrap()).into())
        }
        ("GET", Some((bytes, _))) => (200, bytes.clone()),
        ("GET", None) => (404, "<Code>NoSuchKey</Code>".into()),
        ("PUT", Some(_)) if head.headers.contains_key("if-none-match") => (412, Vec::new()),
        ("PUT", _) => {
            state.objects.insert(key.into(), (body.into(), state.now_ms));
            (200, Vec::new())
        }
        ("DELETE", _) => {
            state.objects.remove(key);
            if state.random.chance_ppm(state.faults.late_ppm) {
                state.late_deletions.push(key.into());
            }
            (204, Vec::new())
        }
        _ => (405, Vec::new()),
    }
}

fn page(objects: &Objects, query: &str) -> String {
    let query = BTreeMap::from_iter(url::form_urlencoded::parse(query.as_bytes()).into_owned());
    let prefix = &query["prefix"];
    let start = query.get("continuation-token").map_or(prefix.clone(), |key| format!("{key}\0"));
    let found = objects.range(start..).take_while(|(key, _)| key.starts_with(prefix));
    let mut rows = String::new();
    for (count, (key, (bytes, modified_ms))) in (1..=KEYS_PER_PAGE).zip(found) {
        rows += &format!("<Contents><Key>{key}</Key><Size>{}</Size>", bytes.len());
        rows += &format!("<LastModified>{}</LastModified></Contents>", date(*modified_ms));
        if count == KEYS_PER_PAGE {
            rows += &format!("<NextContinuationToken>{key}</NextContinuationToken>");
        }
    }
    format!("<ListBucketResult>{rows}</ListBucketResult>")
}

fn date(unix_ms: u64) -> String {
    let at = OffsetDateTime::UNIX_EPOCH + std::time::Duration::from_millis(unix_ms);
    let (hour, minute, second, ms) = at.to_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", at.date())
}
