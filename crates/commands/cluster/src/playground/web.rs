//! The playground's web server. It listens on loopback and requires the secret key generated for
//! this run.
//!
//! | path | what it gives |
//! | --- | --- |
//! | `/` | the page; the key is in the URL's fragment, which browsers do not send |
//! | `/dashboard/FILE` | its scripts and styles |
//! | `/state` | JSON: each node's status, processes, cut links, results and past actions |
//! | `POST /nodes` | an [`NodeAction`](super::NodeAction) |
//! | `POST /links` | cuts or heals a link |
//!
//! `/state` and both `POST` endpoints require the key in a custom header, which a cross-site
//! request cannot set. The `Host` and `Origin` headers are checked in the same way as on the admin
//! port.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Path as Named, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use quorate_cli::cluster::{ClusterFile, NodeEntry, ask_status_within};
use quorate_contracts::NodeId;
use quorate_runtime::threads::sync::lock;
use quorate_server::{
    ClusterStatus, MemberListed, NodeStatus, Port, ServicesStatus, cross_site_error,
    dashboard_file, serve_router,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::actions::{self, delay_ms};
use super::relay::MemberPair;
use super::{ActionRequest, Done, NodeAction, Shared};

/// The header that holds the key.
const KEY: &str = "x-quorate-playground";
/// How long the cluster's state is cached.
const FRESH: Duration = Duration::from_millis(250);
/// A running node that does not answer within this time counts as busy or starting.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum size of a request body. All valid requests are smaller.
const BODY_BYTES_MAX: usize = 4096;

/// The web server of a playground.
#[derive(Clone)]
pub(super) struct Web {
    directory: Arc<Path>,
    key: Arc<str>,
    shared: Shared,
    orders: mpsc::Sender<ActionRequest>,
    seen: Arc<Mutex<Option<(Instant, ObservedCluster)>>>,
}

/// The cluster state that `quorate up` collects from the nodes. A partitioned node still reports
/// its own view of the cluster.
#[derive(Clone, Serialize)]
struct ObservedCluster {
    #[serde(flatten)]
    cluster: ClusterStatus,
    processes: BTreeMap<NodeId, Process>,
}

#[derive(Clone, Serialize)]
struct Process {
    pid: u32,
    state: actions::State,
    delay_ms: u32,
}

#[derive(Serialize)]
struct StateReply<'a> {
    #[serde(flatten)]
    seen: &'a ObservedCluster,
    cuts: Vec<[NodeId; 2]>,
    tally: super::judge::Tally,
    story: VecDeque<Done>,
}

/// A request to cut or heal a link.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
#[serde(expecting = "struct Tie")]
struct LinkRequest {
    link: [NodeId; 2],
    cut: bool,
}

impl Web {
    pub(super) fn new(
        directory: Arc<Path>,
        key: String,
        shared: Shared,
        orders: mpsc::Sender<ActionRequest>,
    ) -> Self {
        Self { directory, key: key.into(), shared, orders, seen: Arc::default() }
    }

    /// Serves requests until the process exits.
    pub(super) async fn serve(self, listener: tokio::net::TcpListener) {
        if let Ok(port) = listener.into_std().and_then(|it| Port::new(it, "the playground")) {
            serve_router(port, self.router()).await;
        }
    }

    fn router(self) -> Router {
        Router::new()
            .route("/state", get(state))
            .route("/nodes", post(act))
            .route("/links", post(tie))
            .layer(middleware::from_fn_with_state(self.key.clone(), want_key))
            .route("/", get(async || dashboard_file("playground.html")))
            .route(
                "/dashboard/{file}",
                get(async |Named(file): Named<String>| dashboard_file(&file)),
            )
            .layer(middleware::from_fn(refuse_other_sites))
            .with_state(self)
    }

    /// Fetches the cluster's state on demand.
    async fn look(&self) -> ObservedCluster {
        let mut seen = self.seen.lock().await;
        if let Some((at, seen)) = &*seen
            && at.elapsed() < FRESH
        {
            return seen.clone();
        }
        let nodes = ClusterFile::read(&self.directory).map(|file| file.nodes).unwrap_or_default();
        let asked: Vec<_> = nodes.iter().map(|node| tokio::spawn(ask(node.clone()))).collect();
        let mut found = ClusterStatus::default();
        let mut processes = BTreeMap::new();
        for (node, asked) in nodes.iter().zip(asked) {
            let (state, status) = asked.await.unwrap_or((actions::State::Stopped, None));
            match status {
                Some(status) => found.nodes.push(status),
                None => found.unreachable.push(node.id),
            }
            let listed = MemberListed {
                address: node.member.to_string(),
                votes: true,
                admin: Some(node.admin.to_string()),
                ..MemberListed::default()
            };
            found.members.insert(node.id, listed);
            let delay_ms = delay_ms(&self.directory, node.id);
            processes.insert(node.id, Process { pid: node.pid, state, delay_ms });
        }
        let now = ObservedCluster { cluster: found, processes };
        *seen = Some((Instant::now(), now.clone()));
        now
    }
}

/// Returns a node's process state and status. A paused node is not queried, because it cannot
/// respond.
async fn ask(node: NodeEntry) -> (actions::State, Option<NodeStatus>) {
    let state = actions::State::of(node.pid);
    let asked = async move |admin: SocketAddr| {
        let asked = tokio::task::spawn_blocking(move || {
            ask_status_within::<ServicesStatus>(admin, TIMEOUT)
        });
        asked.await.ok()?.ok().filter(|status| status.pid == node.pid)
    };
    match state {
        actions::State::Runs => (state, asked(node.admin).await),
        _ => (state, None),
    }
}

async fn state(State(web): State<Web>) -> Response {
    let seen = web.look().await;
    let shared = &web.shared;
    answer(
        StatusCode::OK,
        json!(StateReply {
            seen: &seen,
            cuts: shared.cuts.all(),
            tally: shared.tally(),
            story: lock(&shared.story).clone(),
        }),
    )
}

async fn act(State(web): State<Web>, request: Request) -> Response {
    let order: NodeAction = match read(request).await {
        Ok(order) => order,
        Err(refusal) => return refusal,
    };
    let (answers, answered) = oneshot::channel();
    // If the request cannot be sent, it is dropped, which closes the answer's channel.
    _ = web.orders.send(ActionRequest { act: order, answer: answers }).await;
    let done = answered.await.unwrap_or_else(|_| Err("`quorate up` is stopping".to_owned()));
    respond_to_action(&web, done).await
}

async fn tie(State(web): State<Web>, request: Request) -> Response {
    let LinkRequest { link: [a, b], cut } = match read(request).await {
        Ok(tie) => tie,
        Err(refusal) => return refusal,
    };
    let known = web.look().await.processes;
    if a == b || !known.contains_key(&a) || !known.contains_key(&b) {
        return respond_to_action(&web, Err(format!("there is no link between {a} and {b}"))).await;
    }
    let cuts = &web.shared.cuts;
    let link = MemberPair::between(a, b);
    let (changed, word) =
        if cut { (cuts.cut(link), "cut") } else { (cuts.heal(link), "whole again") };
    let text = format!("the link between {a} and {b} is {word}");
    respond_to_action(&web, if changed { Ok(text) } else { Err(format!("{text} already")) }).await
}

/// Responds with an action's result, records the action, and invalidates the cached state.
async fn respond_to_action(web: &Web, done: Result<String, String>) -> Response {
    match done {
        Ok(text) => {
            web.shared.log_action(&text);
            *web.seen.lock().await = None;
            answer(StatusCode::OK, json!({ "done": text }))
        }
        Err(error) => answer(StatusCode::CONFLICT, json!({ "error": error })),
    }
}

async fn read<T: for<'a> Deserialize<'a>>(request: Request) -> Result<T, Response> {
    let refuse = |error: String| answer(StatusCode::BAD_REQUEST, json!({ "error": error }));
    let body = axum::body::to_bytes(request.into_body(), BODY_BYTES_MAX)
        .await
        .map_err(|error| refuse(error.to_string()))?;
    serde_json::from_slice(&body).map_err(|error| refuse(error.to_string()))
}

fn answer(code: StatusCode, json: Value) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (code, headers, json.to_string()).into_response()
}

async fn want_key(State(key): State<Arc<str>>, request: Request, next: Next) -> Response {
    let shown = request.headers().get(KEY).map(|shown| shown.as_bytes());
    if shown == Some(key.as_bytes()) {
        return next.run(request).await;
    }
    let text = "the key is missing: open the whole address that `quorate up` printed, with the part after #";
    answer(StatusCode::FORBIDDEN, json!({ "error": text }))
}

async fn refuse_other_sites(request: Request, next: Next) -> Response {
    match cross_site_error(request.headers(), &[]) {
        None => next.run(request).await,
        Some(cause) => answer(StatusCode::FORBIDDEN, json!({ "error": cause })),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;

    /// Sends a request to an empty playground whose key is `k`. Returns the HTTP status.
    async fn ask(request: &str, headers: &str, body: &str) -> u16 {
        let (orders, _kept) = mpsc::channel(1);
        let directory: Arc<Path> = Path::new("/nowhere").into();
        let web = Web::new(directory, "k".to_owned(), Shared::default(), orders);
        let listener = super::super::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let serving = tokio::spawn(web.serve(listener));
        let mut stream = TcpStream::connect(address).await.unwrap();
        let length = body.len();
        let text = format!(
            "{request} HTTP/1.1\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        serving.abort();
        answer.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap()
    }

    /// Requests without the key are rejected. Cross-site requests are rejected even if they include
    /// the key.
    #[tokio::test]
    async fn api_requests_need_the_key_and_a_local_host_and_origin() {
        let host = "Host: 127.0.0.1\r\n";
        let key = "X-Quorate-Playground: k\r\n";
        let with = |more: &str| format!("{host}{key}{more}");
        for (request, headers, body, expected) in [
            ("GET /", host.to_owned(), "", 200),
            ("GET /dashboard/playground.js", host.to_owned(), "", 200),
            ("GET /state", host.to_owned(), "", 403),
            ("GET /state", format!("{host}X-Quorate-Playground: q\r\n"), "", 403),
            ("GET /state", with(""), "", 200),
            ("GET /state", with("Origin: http://evil.example\r\n"), "", 403),
            ("GET /", "Host: evil.example\r\n".to_owned(), "", 403),
            ("POST /nodes", host.to_owned(), r#"{"node":1,"do":"kill"}"#, 403),
            ("POST /nodes", with(""), r#"{"node":1,"do":"melt"}"#, 400),
            ("POST /links", with(""), r#"{"link":[1,2],"cut":true}"#, 409),
        ] {
            assert_eq!(ask(request, &headers, body).await, expected, "{request} {headers}");
        }
    }
}
