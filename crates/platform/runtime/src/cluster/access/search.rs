//! Searches the access log from its end.

use std::io::{self, BufRead, BufReader, ErrorKind};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};

use super::files::Segment;
use super::{Access, Outcome};

/// The `service` of the special line that reports dropped lines.
pub(super) const GAP_SERVICE: &str = "log";
const BLOCK_BYTES: u64 = 256 << 10;
/// When a search reaches either limit, it returns a partial result, and the caller continues from there.
const FOUND_BYTES_MAX: usize = 256 << 10;
const TIME_MAX: Duration = Duration::from_millis(700);

/// The criteria of a search. An empty string matches every line.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// The user's name.
    pub user: String,
    /// The service. Without an instance, it includes all instances.
    pub service: String,
    /// The start of the path.
    pub path: String,
    /// The time of the oldest line.
    pub since_ms: u64,
    /// The time of the newest line.
    pub until_ms: Option<u64>,
    /// Whether to omit successful requests.
    pub failed: bool,
    /// The maximum number of lines to return from each node.
    pub limit: Option<usize>,
}

/// A part of one node's log, between two positions.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Span {
    /// Where its first line begins.
    pub start: u64,
    /// Where its last line ends. By default, that is the end of the log.
    pub end: Option<u64>,
}

/// One node's answer to a search.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Found {
    /// The lines that match, the newest first.
    pub lines: Vec<Access<'static>>,
    /// The older part of the span that remains to be searched, if any.
    pub rest: Option<Span>,
    /// The positions at which the log begins and ends.
    pub kept: (u64, u64),
    /// The time of the log's oldest line.
    pub oldest_ms: Option<u64>,
    /// The events that the node has dropped since it started.
    pub dropped: u64,
    /// Whether the node writes no log.
    pub is_off: bool,
}

impl Filter {
    /// Returns a substring that every matching line contains, so that other lines can be skipped without
    /// parsing them.
    fn needle(&self) -> String {
        let field = |name: &str, value: &str| format!("\"{name}\":{}", serde_json::json!(value));
        let open = |mut text: String| text.pop().map_or_else(String::new, |_| text);
        match self {
            Self { path, .. } if !path.is_empty() => open(field("path", path)),
            Self { user, .. } if !user.is_empty() => field("user", user),
            Self { service, .. } if !service.is_empty() => open(field("service", service)),
            _ => String::new(),
        }
    }

    fn selects(&self, line: &Access<'_>) -> bool {
        let kind = line.service.split('@').next().unwrap_or_default();
        (self.user.is_empty() || self.user == line.user)
            && ["", kind, &line.service].contains(&&*self.service)
            && line.path.starts_with(&self.path)
            && self.until_ms.is_none_or(|until| line.unix_ms <= until)
            && !(self.failed && line.outcome == Outcome::Ok)
    }
}

fn time_of(line: &[u8]) -> Option<u64> {
    let digits = line.strip_prefix(b"{\"unix_ms\":")?.split(|byte| *byte == b',').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

struct Search<'a> {
    filter: &'a Filter,
    needle: Finder<'a>,
    /// Finds the lines that report dropped events. They always match, because a dropped event might have
    /// matched.
    gap: Finder<'a>,
    lines: Vec<Access<'static>>,
    found_bytes: usize,
    began: Instant,
}

/// Why a search ends before the start of its span.
enum Stop {
    /// All further lines are too old.
    Finished,
    /// The search reached a limit. The lines before this position remain to be searched.
    Paused(u64),
}

impl Search<'_> {
    fn is_full(&self) -> bool {
        self.found_bytes >= FOUND_BYTES_MAX
            || self.filter.limit.is_some_and(|limit| self.lines.len() >= limit)
    }

    /// Reads the part `from..to` of a file, by offsets in that file.
    fn scan(&mut self, segment: &Segment, from: u64, mut to: u64) -> io::Result<Option<Stop>> {
        let file = match quorate_bulk::open_pinned(&segment.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Some(Stop::Finished)),
            file => file?,
        };
        let mut block = Vec::new();
        while to > from {
            if self.began.elapsed() >= TIME_MAX {
                return Ok(Some(Stop::Paused(segment.start + to)));
            }
            let start = to.saturating_sub(BLOCK_BYTES).max(from);
            block.resize((to - start) as usize, 0);
            file.read_exact_at(&mut block, start)?;
            // The block's first line may begin before it. Lines are much shorter than a block.
            let starts = memchr::memrchr_iter(b'\n', &block[..block.len() - 1]).map(|at| at + 1);
            let mut end = block.len();
            for begin in starts.chain((start == from).then_some(0)) {
                if self.is_full() {
                    return Ok(Some(Stop::Paused(segment.start + start + end as u64)));
                }
                let line = &block[begin..std::mem::replace(&mut end, begin)];
                if self.filter.since_ms > 0
                    && time_of(line).is_some_and(|it| it < self.filter.since_ms)
                {
                    return Ok(Some(Stop::Finished));
                }
                self.read(line);
            }
            to = if end == block.len() { start } else { start + end as u64 };
        }
        Ok(None)
    }

    /// A line that a crash has torn matches nothing.
    fn read(&mut self, text: &[u8]) {
        let is_gap = self.gap.find(&text[..text.len().min(48)]).is_some();
        if (is_gap || self.needle.find(text).is_some())
            && let Ok(line) = serde_json::from_slice::<Access<'static>>(text)
            && (self.filter.selects(&line)
                || is_gap && self.filter.until_ms.is_none_or(|until| line.unix_ms <= until))
        {
            self.found_bytes += text.len();
            self.lines.push(line);
        }
    }
}

fn oldest_ms(segment: &Segment) -> Option<u64> {
    let mut file = BufReader::new(quorate_bulk::open_pinned(&segment.path).ok()?);
    time_of(file.fill_buf().ok()?)
}

pub(super) fn find(segments: &[Segment], filter: &Filter, span: Span) -> io::Result<Found> {
    let kept = (segments.first().map_or(0, |it| it.start), segments.last().map_or(0, Segment::end));
    let (needle, gap) = (filter.needle(), format!("\"service\":\"{GAP_SERVICE}\""));
    let mut search = Search {
        filter,
        needle: Finder::new(&needle),
        gap: Finder::new(&gap),
        lines: Vec::new(),
        found_bytes: 0,
        began: Instant::now(),
    };
    // A position beyond the end refers to an earlier log that has since been deleted, so search from the
    // start.
    let start = if span.start > kept.1 { 0 } else { span.start };
    let mut rest = None;
    for segment in segments.iter().rev() {
        let offset = |position: u64| position.saturating_sub(segment.start).min(segment.bytes);
        if let Some(stop) =
            search.scan(segment, offset(start), offset(span.end.unwrap_or(kept.1)))?
        {
            if let Stop::Paused(end) = stop {
                rest = Some(Span { start, end: Some(end) });
            }
            break;
        }
    }
    let oldest_ms = segments.iter().find_map(oldest_ms);
    Ok(Found { lines: search.lines, rest, kept, oldest_ms, ..Found::default() })
}
