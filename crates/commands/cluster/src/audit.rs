//! `quorate audit`: searches and follows the access logs of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use clap::Args;
use quorate_cli::failure::{Done, Failure, print_message};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::request;
use quorate_cli::target::Survey;
use quorate_cli::terminal::{bytes, counted, harmless, parse_past, printable, second};
use quorate_contracts::NodeId;
use quorate_management::api::access::{self as api, ByNode, Search};
use quorate_runtime::cluster::access::{ADMIN_SERVICE, Access, Filter, Found, Span};
use serde::Serialize;

const WHAT: &str = "search the access log";
const TIMEOUT: Duration = Duration::from_secs(30);
const FOLLOW_EVERY: Duration = Duration::from_millis(500);
const LINES_DEFAULT: usize = 100;
/// An empty span. It marks a node whose log needs no further searching.
const EMPTY_SPAN: Span = Span { start: 0, end: Some(0) };

/// Show who did what: the requests to S3, WebHDFS and the admin port, and all logins. Exits with 1 if a node's lines are missing
#[derive(Args)]
#[command(after_help = "Examples:
  quorate audit --user shop --since 1h
  quorate audit --path /photos/cat.jpg          who has read or changed this object?
  quorate audit --failed --follow
  quorate audit --since 7d --json")]
pub struct Audit {
    /// Only this user's lines
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only paths that begin with this, such as /BUCKET/KEY
    #[arg(long)]
    path: Option<String>,
    /// Only one of s3, webhdfs, admin, etcd, zookeeper, redis or redis@INSTANCE
    #[arg(long, value_parser = parse_service)]
    service: Option<String>,
    /// Only what has not succeeded
    #[arg(long)]
    failed: bool,
    /// Only from this time on: a date, a time in UTC, or an age such as 90m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<u64>,
    /// Only up to this time
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "follow")]
    until: Option<u64>,
    /// Print only the last N lines [default: 100, or all with --since]
    #[arg(long, short = 'n', value_name = "N")]
    lines: Option<usize>,
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Print each line as JSON
    #[arg(long)]
    json: bool,
}

fn parse_service(text: &str) -> Result<String, &'static str> {
    let is_known = ["s3", "webhdfs", ADMIN_SERVICE, "etcd", "zookeeper", "redis"].contains(&text);
    (is_known || text.starts_with("redis@")).then(|| text.into()).ok_or("there is no such service")
}

fn parse_time(text: &str) -> Result<u64, &'static str> {
    let parsed =
        parse_past(text).or_else(|error| parse_past(&format!("{text} 00:00")).or(Err(error)));
    parsed.map(i64::unsigned_abs)
}

/// A line with the node that has written it.
#[derive(Serialize)]
struct Line {
    #[serde(flatten)]
    access: Access<'static>,
    node: NodeId,
}

/// The logs of all nodes, and how far each has been read.
struct Logs {
    cluster: Survey,
    /// Each node's latest answer, without its lines.
    read: BTreeMap<NodeId, Found>,
    /// The nodes whose lines are missing from the last search.
    silent: BTreeSet<NodeId>,
}

impl Logs {
    fn ask(&self, search: &Search) -> Result<ByNode<Found>, Failure> {
        let query = quorate_s3::encode(&serde_json::json!(search).to_string());
        let call = api::SEARCH.query(&format!("search={query}"));
        let help = "the access log needs the grant `admin`, and nodes from 0.3.0 on";
        request::send(&self.cluster.via, &call, TIMEOUT)
            .map_err(|it| it.explain(WHAT, help, "quorate status"))
    }

    /// Fetches the lines that have not been read yet, oldest first.
    fn search(&mut self, filter: &Filter) -> Result<Vec<Line>, Failure> {
        let unread =
            |(node, found): (&NodeId, &Found)| (*node, Span { start: found.kept.1, end: None });
        let mut search =
            Search { filter: filter.clone(), spans: self.read.iter().map(unread).collect() };
        let mut by_node = BTreeMap::<NodeId, Found>::new();
        self.silent.clear();
        loop {
            for (node, answer) in self.ask(&search)? {
                if search.spans.get(&node) == Some(&EMPTY_SPAN) {
                    continue;
                }
                let Some(mut found) = answer else {
                    // Discard this node's lines. The next search reads all of them again.
                    by_node.remove(&node);
                    self.silent.insert(node);
                    search.spans.insert(node, EMPTY_SPAN);
                    continue;
                };
                let (lines, rest) = (std::mem::take(&mut found.lines), found.rest);
                let all = &mut by_node.entry(node).or_insert(found).lines;
                all.extend(lines);
                let needs_more = filter.limit.is_none_or(|limit| all.len() < limit);
                let span = if needs_more { rest.unwrap_or(EMPTY_SPAN) } else { EMPTY_SPAN };
                search.spans.insert(node, span);
            }
            // A node that has left the cluster is not in the answer.
            search.spans.retain(|node, _| by_node.contains_key(node) || self.silent.contains(node));
            if search.spans.values().all(|span| *span == EMPTY_SPAN) {
                break;
            }
        }
        let mut lines = Vec::new();
        for (node, mut found) in by_node {
            lines.extend(found.lines.drain(..).rev().map(|access| Line { access, node }));
            if self.read.get(&node).is_some_and(|earlier| earlier.kept.1 < found.kept.0) {
                print_message(&format!("{node} has deleted lines before they were read"));
            }
            self.read.insert(node, found);
        }
        lines.sort_by_key(|line| line.access.unix_ms);
        lines.drain(..lines.len().saturating_sub(filter.limit.unwrap_or(usize::MAX)));
        Ok(lines)
    }

    /// Describes how far back the logs reach, and any gaps in them.
    fn describe(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let shortened = self.read.iter().filter(|(_, it)| it.kept.0 > 0);
        let oldest_ms = self.read.values().filter_map(|it| it.oldest_ms).min();
        match shortened.filter_map(|(node, it)| Some((it.oldest_ms?, node))).max() {
            Some((ms, node)) => notes.push(format!(
                "the log reaches back to {} UTC; {node} has deleted older lines",
                second(ms)
            )),
            None => notes
                .extend(oldest_ms.map(|ms| format!("the log reaches back to {} UTC", second(ms)))),
        }
        for (node, found) in &self.read {
            if found.is_off {
                notes.push(format!("{node} writes no access log, because `access_log_bytes` is 0"));
            } else if found.dropped > 0 {
                notes.push(format!(
                    "{node} has dropped {} since it started",
                    counted(found.dropped, "line")
                ));
            }
        }
        notes
    }
}

impl Line {
    fn text(&self) -> String {
        let Access { unix_ms, service, user, from, action, path, outcome, detail, count, .. } =
            &self.access;
        let or_dash = |text: &str| if text.is_empty() { "-".into() } else { printable(text) };
        let from = from.map(|it| it.to_string()).unwrap_or_default();
        let body_bytes = self.access.received_bytes.max(self.access.sent_bytes);
        let notes = [
            (!detail.is_empty()).then(|| printable(&**detail)),
            (!self.access.subject.is_empty())
                .then(|| format!("by {}", printable(&*self.access.subject))),
            (*count > 1).then(|| format!("{count} times")),
            (body_bytes > 0 && detail.is_empty()).then(|| bytes(body_bytes)),
        ];
        let notes = Vec::from_iter(notes.into_iter().flatten()).join(", ");
        let text = format!(
            "{}  {}  {:9}  {:8}  {:15}  {:7}  {} {}",
            second(*unix_ms),
            self.node,
            printable(&**service),
            or_dash(user),
            or_dash(&from),
            outcome.word(),
            printable(&**action),
            printable(&**path),
        );
        if notes.is_empty() {
            text.trim_end().into()
        } else {
            format!("{}  ({notes})", text.trim_end())
        }
    }

    /// JSON encoding leaves some control characters unescaped, and a terminal would interpret them.
    fn json(&self) -> String {
        let text = serde_json::to_string(self).unwrap_or_default();
        if text.is_ascii() && !text.contains('\x7f') {
            return text;
        }
        let escape = |it: char| match harmless(it.encode_utf8(&mut [0; 4]), false).chars().eq([it])
        {
            true => it.into(),
            false => String::from_iter(
                it.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")),
            ),
        };
        text.chars().map(escape).collect()
    }
}

impl Audit {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let path = self.path.as_deref().map(|it| it.strip_prefix("s3://").unwrap_or(it));
        let mut filter = Filter {
            user: self.user.clone().unwrap_or_default(),
            service: self.service.clone().unwrap_or_default(),
            path: path
                .map(|it| format!("/{}", it.strip_prefix('/').unwrap_or(it)))
                .unwrap_or_default(),
            since_ms: self.since.unwrap_or(0),
            until_ms: self.until,
            failed: self.failed,
            limit: self.lines.or(self.since.is_none().then_some(LINES_DEFAULT)),
        };
        let mut logs = Logs {
            cluster: Survey::take(&admin_addresses()?)?,
            read: BTreeMap::new(),
            silent: BTreeSet::new(),
        };
        let is_read = self.print(&logs.search(&filter)?);
        logs.describe().iter().for_each(|note| print_message(note));
        let mut silent = BTreeSet::new();
        filter.limit = None;
        loop {
            for node in logs.silent.difference(&silent) {
                print_message(&format!(
                    "the lines of {node} are missing, because it has not answered"
                ));
            }
            silent.clone_from(&logs.silent);
            if !self.follow || !is_read {
                return Ok(if silent.is_empty() { Done::Yes } else { Done::No });
            }
            std::thread::sleep(FOLLOW_EVERY);
            let mut lines = logs.search(&filter).or_else(|_| {
                logs.cluster = Survey::take(&admin_addresses()?)?;
                logs.search(&filter)
            })?;
            // Searches are logged too, so filter out the successful ones.
            lines.retain(|Line { access, .. }| {
                !(access.service == ADMIN_SERVICE
                    && access.path == api::SEARCH.request.route.path
                    && access.status == Some(200))
            });
            if !self.print(&lines) {
                return Ok(Done::Yes);
            }
        }
    }

    /// Prints the lines. Returns false if stdout has been closed.
    fn print(&self, lines: &[Line]) -> bool {
        let mut out = std::io::BufWriter::new(std::io::stdout().lock());
        let text = if self.json { Line::json } else { Line::text };
        lines
            .iter()
            .try_for_each(|line| writeln!(out, "{}", text(line)))
            .and_then(|()| out.flush())
            .is_ok()
    }
}
