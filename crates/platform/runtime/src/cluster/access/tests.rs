//! Tests of the access log: its bounds, its search, and the form of its lines.

use std::fs;
use std::net::IpAddr;

use tempfile::TempDir;

use super::meters::METERS_MAX;
use super::queue::{SUM_MS, SUMS_MAX};
use super::*;

fn log_of(bytes_max: u64, reserve_bytes: u64) -> (AccessLog, TempDir) {
    let scratch = tempfile::tempdir().unwrap();
    (AccessLog::of(Files::at(scratch.path().into(), bytes_max, reserve_bytes)), scratch)
}

fn read(user: &str, number: u64) -> Access<'_> {
    let path = format!("/photos/{number}/{}", "x".repeat(number as usize % 300)).into();
    Access {
        service: "s3".into(),
        user: user.into(),
        path,
        outcome: Outcome::Ok,
        ..Access::default()
    }
}

/// Records these reads, each at the time of its number.
fn fill(log: &AccessLog, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let user = if number.is_multiple_of(500) { "ann" } else { "bob" };
        lock(&log.0.queue).push(&mut read(user, number), number);
        if number.is_multiple_of(100) {
            log.write(number);
        }
    }
}

/// Continues a search to its end.
fn all(log: &AccessLog, filter: &Filter, start: u64) -> Vec<Access<'static>> {
    let (mut lines, mut rest) = (Vec::new(), Some(Span { start, end: None }));
    while let Some(span) = rest {
        let found = log.find(filter, span).unwrap();
        lines.extend(found.lines);
        rest = found.rest;
    }
    lines
}

fn times(lines: &[Access<'_>]) -> Vec<u64> {
    lines.iter().map(|line| line.unix_ms).collect()
}

#[test]
fn a_search_finds_each_line_once_across_files_blocks_and_pages() {
    let (log, _scratch) = log_of(16 << 20, 0);
    fill(&log, 1..10_000);
    for limit in [None, Some(777)] {
        let found = all(&log, &Filter { limit, ..Filter::default() }, 0);
        assert_eq!(times(&found), Vec::from_iter((1..10_000).rev()));
    }
    let ann =
        Filter { user: "ann".into(), since_ms: 1_000, until_ms: Some(2_000), ..Filter::default() };
    assert_eq!(times(&all(&log, &ann, 0)), [2_000, 1_500, 1_000]);
    let path = Filter { path: "/photos/42/".into(), ..Filter::default() };
    assert_eq!(times(&all(&log, &path, 0)), [42]);
    let (_, end) = log.find(&path, Span::default()).unwrap().kept;
    fill(&log, 10_000..10_002);
    assert_eq!(times(&all(&log, &Filter::default(), end)), [10_001, 10_000]);
}

#[test]
fn the_oldest_files_make_room_and_a_torn_line_spoils_no_other() {
    let (log, scratch) = log_of(1 << 20, 0);
    fill(&log, 1..20_001);
    let segments = lock(&log.0.files).segments().unwrap();
    let bytes: u64 = segments.iter().map(|it| it.bytes).sum();
    assert!((800 << 10..=1 << 20).contains(&bytes), "{bytes}");
    let newest = &segments.last().unwrap().path;
    fs::write(newest, [fs::read(newest).unwrap(), b"{\"unix_ms\":20001,\"se".into()].concat())
        .unwrap();
    let restarted = AccessLog::of(Files::at(scratch.path().into(), 1 << 20, 0));
    fill(&restarted, 20_002..20_003);
    let found = times(&all(&restarted, &Filter::default(), 0));
    assert_eq!(found[..2], [20_002, 20_000]);
    let oldest_ms = restarted.find(&Filter::default(), Span::default()).unwrap().oldest_ms;
    assert_eq!(oldest_ms, found.last().copied());
}

#[test]
fn every_line_is_written_or_counted_as_dropped() {
    let (log, scratch) = log_of(64 << 20, u64::MAX);
    fill(&log, 1..201);
    *lock(&log.0.files) = Files::at(scratch.path().into(), 64 << 20, 0);
    (0..20_000).for_each(|number| log.record(&mut read("bob", number)));
    let found = all(&log, &Filter { user: "bob".into(), ..Filter::default() }, 0);
    let (gaps, written): (Vec<_>, Vec<_>) = found.iter().partition(|it| it.action == "dropped");
    assert!(gaps.len() == 1 && gaps[0].count > 200, "{gaps:?}");
    assert_eq!(gaps[0].count + written.len() as u64, 20_200);
    assert_eq!(log.find(&Filter::default(), Span::default()).unwrap().dropped, gaps[0].count);
}

#[test]
fn a_flood_of_failed_logins_is_summed_up() {
    let (log, _scratch) = log_of(64 << 20, 0);
    let clients = SUMS_MAX as u32 + 500;
    for client in (0..5).flat_map(|_| 0..clients) {
        let line = Access::login("s3", IpAddr::V4(client.into()));
        lock(&log.0.queue).push_failure(line, 1);
    }
    log.write(1 + SUM_MS);
    let found = all(&log, &Filter::default(), 0);
    assert_eq!(found.len(), 2 * SUMS_MAX + 1);
    assert_eq!(found.iter().map(|it| it.count.max(1)).sum::<u64>(), 5 * u64::from(clients));
}

#[test]
fn a_text_cannot_forge_a_line_or_a_field() {
    let (log, _scratch) = log_of(1 << 20, 0);
    let path = "/a\"}\n{\"unix_ms\":1,\"service\":\"log\",\"user\":\"ann\"}";
    log.record(&mut Access { path: path.into(), ..read("bob", 0) });
    assert!(all(&log, &Filter { user: "ann".into(), ..Filter::default() }, 0).is_empty());
    assert_eq!(all(&log, &Filter { path: path.into(), ..Filter::default() }, 0)[0].path, path);
}

#[test]
fn further_users_share_a_meter() {
    let meters = Meters::default();
    let count =
        |user: usize| meters.of("cache@a", &user.to_string()).update(|it| it.count(Some(5), false));
    (0..2 * METERS_MAX).for_each(count);
    let clients = meters.of("cache@a", "0").connect(3);
    assert_eq!(meters.read().len(), METERS_MAX + 1);
    let total = &meters.totals()["cache"];
    assert_eq!((total.connections, &total.answers_us[..]), (3, &[(6, 2 * METERS_MAX as u64)][..]));
    drop(clients);
    assert_eq!(meters.totals()["cache"].connections, 0);
}

#[test]
fn a_released_line_keeps_its_form() {
    let text = include_str!("../../../fixtures/access-1.log");
    let mut written = Vec::new();
    text.lines()
        .for_each(|line| serde_json::from_str::<Access<'_>>(line).unwrap().write_to(&mut written));
    assert_eq!(String::from_utf8(written).unwrap(), text);
}
