//! Exports spans to a collector. A background thread takes them from a bounded queue and sends them
//! as OTLP over HTTP about once a second. Tracing never delays a write. If the queue is full or the
//! collector is down, the spans are dropped and a counter is incremented.
//!
//! The exporter supports neither TLS nor authentication. If you need them, forward the spans
//! through a local collector.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use hyper::{StatusCode, Uri};
use prost::Message;
use quorate_contracts::{EntryId, NodeId};
use quorate_http1::{Client, Server, head};
use serde::{Deserialize, Serialize};

use super::UnixNanos;
use super::otlp::{
    self, ExportTraceServiceRequest, INTERNAL, KeyValue, Resource, ResourceSpans, SERVER,
    ScopeSpans, Value,
};
use crate::threads::supervision::keep_thread_running;

/// The maximum number of spans waiting to be sent.
const QUEUE_MAX: usize = 32_768;
/// The maximum number of spans per request.
const BATCH_MAX: usize = 4_096;
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a request to the collector may make no progress.
const TIMEOUT: Duration = Duration::from_secs(10);

/// One stage of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(super) trace: u128,
    pub(super) id: u64,
    pub(super) parent: Option<u64>,
    pub(super) name: &'static str,
    pub(super) from: UnixNanos,
    pub(super) to: UnixNanos,
    pub(super) group: &'static str,
    pub(super) entry: EntryId,
}

/// The number of spans that a node has sent and dropped since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanCounts {
    /// Spans accepted by the collector.
    pub sent: u64,
    /// Spans dropped because the queue was full or the collector was down.
    pub dropped: u64,
}

#[derive(Default)]
struct Counters {
    sent: AtomicU64,
    dropped: AtomicU64,
}

/// The handle for exporting spans.
#[derive(Clone)]
pub(crate) struct Exporter {
    queue: SyncSender<Span>,
    counters: Arc<Counters>,
}

impl Exporter {
    /// Starts an exporter that sends spans to this collector until the last tracer is dropped.
    pub(crate) fn start(node: NodeId, collector: Uri) -> io::Result<Self> {
        let (queue, spans) = sync_channel(QUEUE_MAX);
        let counters = Arc::new(Counters::default());
        let counted = counters.clone();
        let send = move |batch: &[Span]| {
            post(&collector, &encode(node, batch)).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => "no answer".to_string(),
                _ => format!("{collector}: {error}"),
            })
        };
        keep_thread_running("traces", move || pass_on(&spans, &counted, &send))?;
        Ok(Self { queue, counters })
    }

    /// Creates an exporter that sends its spans to the returned receiver.
    #[cfg(test)]
    pub(super) fn for_test(room: usize) -> (Self, Receiver<Span>) {
        let (queue, spans) = sync_channel(room);
        (Self { queue, counters: Arc::default() }, spans)
    }

    pub(super) fn export(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            self.counters.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn counts(&self) -> SpanCounts {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        SpanCounts { sent: count(&self.counters.sent), dropped: count(&self.counters.dropped) }
    }
}

/// Sends spans in batches. A message is logged only when the collector goes down or recovers.
fn pass_on(
    spans: &Receiver<Span>,
    counters: &Counters,
    send: impl Fn(&[Span]) -> Result<(), String>,
) {
    let mut batch = Vec::new();
    let mut away = false;
    while gather(spans, &mut batch) {
        let count = batch.len() as u64;
        match send(&batch) {
            Ok(()) => {
                counters.sent.fetch_add(count, Ordering::Relaxed);
                if std::mem::take(&mut away) {
                    tracing::info!("the trace collector accepts traces again");
                }
            }
            Err(error) => {
                counters.dropped.fetch_add(count, Ordering::Relaxed);
                if !std::mem::replace(&mut away, true) {
                    tracing::warn!(%error, "traces are dropped: the trace collector does not accept them");
                }
            }
        }
        batch.clear();
    }
}

/// Collects spans for about a second. Returns false once the queue is closed.
fn gather(spans: &Receiver<Span>, batch: &mut Vec<Span>) -> bool {
    let Ok(first) = spans.recv() else { return false };
    batch.push(first);
    let end = Instant::now() + INTERVAL;
    while batch.len() < BATCH_MAX {
        match spans.recv_timeout(end.saturating_duration_since(Instant::now())) {
            Ok(span) => batch.push(span),
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => break,
        }
    }
    true
}

fn encode(node: NodeId, spans: &[Span]) -> Vec<u8> {
    let text = |key: &str, value: &str| KeyValue::new(key, Value::Text(value.to_string()));
    let resource = Resource {
        attributes: vec![
            text("service.name", "quorate"),
            text("service.version", env!("CARGO_PKG_VERSION")),
            text("service.instance.id", &node.to_string()),
        ],
    };
    let span = |span: &Span| otlp::Span {
        trace_id: span.trace.to_be_bytes().to_vec(),
        span_id: span.id.to_be_bytes().to_vec(),
        parent_span_id: span.parent.map_or(Vec::new(), |parent| parent.to_be_bytes().to_vec()),
        name: span.name.to_string(),
        kind: if span.parent.is_none() { SERVER } else { INTERNAL },
        start_time_unix_nano: span.from,
        end_time_unix_nano: span.to,
        attributes: vec![
            text("quorate.group", span.group),
            KeyValue::new("quorate.index", Value::Number(span.entry.index.0 as i64)),
            KeyValue::new("quorate.term", Value::Number(span.entry.term.0 as i64)),
        ],
    };
    let scope_spans = vec![ScopeSpans { spans: spans.iter().map(span).collect() }];
    let resource_spans = vec![ResourceSpans { resource: Some(resource), scope_spans }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

/// Builds the URL to which traces are posted. `address` has the same format as the endpoint in
/// OpenTelemetry's environment variables.
pub(crate) fn collector(address: &str) -> Result<Uri, String> {
    let base = address.trim_end_matches('/');
    let uri: Uri = format!("{base}/v1/traces").parse().map_err(|error| format!("{error}"))?;
    match (uri.scheme_str(), uri.host()) {
        (Some("http"), Some(_)) => Ok(uri),
        _ => Err("it must be http://HOST:PORT: a collector on this machine forwards by TLS".into()),
    }
}

/// Posts a batch to the collector. Each batch uses a new connection, which is cheap because there
/// is only about one request per second.
fn post(collector: &Uri, body: &[u8]) -> io::Result<()> {
    let host = collector.host().unwrap_or_default();
    let address = format!("{host}:{}", collector.port_u16().unwrap_or(4318));
    let head = head("POST", collector.path(), None)
        .header("content-type", "application/x-protobuf")
        .header("connection", "close");
    let response = Client::new(Server::new(address, TIMEOUT, TIMEOUT)).send(head, body)?;
    let status = StatusCode::from_u16(response.status).map_err(io::Error::other)?;
    if status.is_success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(id: u64) -> Span {
        Span {
            trace: 1,
            id,
            parent: None,
            name: "write",
            from: 1,
            to: 2,
            group: "kv",
            entry: EntryId::ZERO,
        }
    }

    /// If the queue is full, spans are dropped and counted, so that a write never waits for the
    /// collector.
    #[test]
    fn a_full_queue_drops_spans_and_counts_them() {
        let (exporter, spans) = Exporter::for_test(2);
        (1..=5).for_each(|id| exporter.export(span(id)));
        assert_eq!(exporter.counts(), SpanCounts { sent: 0, dropped: 3 });
        assert_eq!(spans.try_iter().map(|span| span.id).collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn the_collector_url_must_be_http_and_gets_the_otlp_traces_path() {
        let uri = collector("http://127.0.0.1:4318/").map(|uri| uri.to_string());
        assert_eq!(uri.as_deref(), Ok("http://127.0.0.1:4318/v1/traces"));
        for wrong in ["https://collector:4318", "127.0.0.1:4318", "collector"] {
            assert!(collector(wrong).is_err(), "{wrong}");
        }
    }
}
