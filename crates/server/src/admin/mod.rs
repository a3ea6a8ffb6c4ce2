//! The HTTP endpoints for administrators, health probes and metrics scrapers.
//!
//! | path | response |
//! | --- | --- |
//! | `/` | the dashboard, for people (`dashboard`) |
//! | `/status` | JSON: [`NodeStatus`] |
//! | `/cluster` | JSON: [`ClusterStatus`], the status of every member |
//! | `POST /lead/ID` | transfers the leadership of every group to node ID; any node can be asked |
//! | `/health` | 200 once the node serves the clients of every service, 503 before |
//! | `/metrics` | Prometheus text (`metrics`) |
//! | `/backup` | a snapshot of every service's state as it is now (`backup`); on loopback, or to an admin |
//! | others | routes added by services (`Service::admin_routes`) |
//!
//! Handlers query the event loop through a channel. While the node is shutting down, they respond
//! with status 503. Dashboard edits are the only requests that change replicated data. The
//! `entrance` module accepts connections, and the `access` module authorizes requests.

mod access;
mod asking;
mod backup;
mod entrance;
mod metrics;
mod status;
mod up_to_date;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use quorate_contracts::{EntryId, GroupId, NodeId};
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

use crate::dashboard::{
    self, Author, DashboardEdits, EditError, EditResult, Gathered, PendingQuery, Query, Reporter,
    Wanted,
};
use crate::inbox::Incoming;
use crate::services::{self, Services};
use crate::tls::renewal::{Certificates, Reloadable};
pub use asking::{ClusterStatus, MemberListed};
pub(crate) use asking::{MemberClient, STATUS_TIMEOUT, reachable};
pub(crate) use backup::{Backups, refuse as refuse_backup};
pub(crate) use metrics::Metrics;
pub use status::{ClientsStatus, DiskState, GroupStatus, NodeStatus};

pub(crate) use access::{Access, Caller, Tokens, token_of};
pub use access::{AdminAccess, Role, token_line};
pub(crate) use entrance::Peer;
use up_to_date::Behind;

/// The key under which a member publishes its admin address.
pub(crate) const PUBLISHED: &str = "admin";

/// The maximum number of queries that can be queued for the event loop.
const QUESTIONS_MAX: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for an edit. This is longer than the edit's own timeout.
const EDIT_TIMEOUT: Duration = Duration::from_secs(12);

/// A query from a handler to the event loop.
enum Question {
    Status(oneshot::Sender<NodeStatus>),
    Cluster(oneshot::Sender<ClusterStatus>),
    Lead(NodeId, oneshot::Sender<Result<String, String>>),
    Metrics(Box<NodeStatus>, oneshot::Sender<String>),
    UpToDate(oneshot::Sender<Result<(), Behind>>),
    Snapshot(GroupId, oneshot::Sender<EntryId>),
    BackUp(Box<NodeStatus>, oneshot::Sender<std::io::Result<Vec<std::fs::File>>>),
    Query(GroupId, PendingQuery),
    Gather(Wanted, oneshot::Sender<Gathered>),
    Edit(serde_json::Value, Author, oneshot::Sender<EditResult>),
}

/// The handle that HTTP handlers use to query the event loop.
#[derive(Clone)]
pub(crate) struct AdminHandle {
    questions: mpsc::Sender<Question>,
    /// The directory that holds the snapshots.
    log: PathBuf,
    certificates: Certificates,
}

/// The event loop did not answer, because the node is shutting down or overloaded.
pub(crate) struct Silent;

impl IntoResponse for Silent {
    fn into_response(self) -> Response {
        let text = "{\"error\":\"the node is stopping, or too busy to answer\"}";
        (StatusCode::SERVICE_UNAVAILABLE, json_type(), text).into_response()
    }
}

impl AdminHandle {
    /// Starts the task that answers the handlers' queries.
    pub(crate) fn start(
        reporter: Reporter,
        services: Services,
        log: PathBuf,
        certificates: Certificates,
    ) -> Self {
        let (sender, questions) = mpsc::channel(QUESTIONS_MAX);
        tokio::task::spawn_local(pass_on(questions, reporter, services));
        Self { questions: sender, log, certificates }
    }

    /// Serves the admin port until the node stops.
    pub(crate) async fn serve(self, listener: TcpListener, queues: AdminOptions) {
        let is_local = listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
        let tls = queues.tls.clone();
        entrance::serve(listener, tls, router(self, queues, is_local)).await;
    }

    /// Serves the metrics port. Any Host header is accepted, because scrapers may reach the node
    /// under any host name.
    pub(crate) async fn serve_metrics(
        self,
        listener: TcpListener,
        tls: Option<Reloadable<ServerConfig>>,
    ) {
        let router = Router::new().route("/metrics", get(give_metrics)).with_state(self);
        entrance::serve(listener, tls, router).await;
    }

    pub(crate) async fn status(&self) -> Result<NodeStatus, Silent> {
        let status = self.ask(Question::Status).await?;
        Ok(NodeStatus { certificates: self.certificates.status(), ..status })
    }

    /// The status of all members.
    pub(crate) async fn cluster(&self) -> Result<ClusterStatus, Silent> {
        self.ask(Question::Cluster).await
    }

    /// Queries a group's state. Returns `None` if the requested item does not exist.
    pub(crate) async fn look(
        &self,
        group: GroupId,
        look: Query,
    ) -> Result<Option<serde_json::Value>, Silent> {
        let (pending, shown) = PendingQuery::at(look);
        self.questions.try_send(Question::Query(group, pending)).map_err(|_| Silent)?;
        match tokio::time::timeout(TIMEOUT, shown).await {
            Ok(shown) => Ok(shown.ok()),
            Err(_) => Err(Silent),
        }
    }

    /// Collects dashboard data from every member.
    pub(crate) async fn gather(&self, wanted: Wanted) -> Result<Gathered, Silent> {
        self.ask(|answer| Question::Gather(wanted, answer)).await
    }

    /// Applies a dashboard edit.
    pub(crate) async fn edit(&self, edit: serde_json::Value, author: Author) -> EditResult {
        let ask = |made| Question::Edit(edit, author, made);
        let made = self.ask_within(EDIT_TIMEOUT, ask).await;
        made.unwrap_or(Err(EditError::Unknown))
    }

    /// The directory that holds the log and the snapshots.
    pub(crate) fn log(&self) -> &std::path::Path {
        &self.log
    }

    async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<T>) -> Question,
    ) -> Result<T, Silent> {
        self.ask_within(TIMEOUT, question).await
    }

    async fn ask_within<T>(
        &self,
        timeout: Duration,
        question: impl FnOnce(oneshot::Sender<T>) -> Question,
    ) -> Result<T, Silent> {
        let (sender, receiver) = oneshot::channel();
        self.questions.try_send(question(sender)).map_err(|_| Silent)?;
        match tokio::time::timeout(timeout, receiver).await {
            Ok(Ok(answer)) => Ok(answer),
            _ => Err(Silent),
        }
    }
}

async fn pass_on(mut questions: mpsc::Receiver<Question>, reporter: Reporter, services: Services) {
    let others = reporter.others().clone();
    while let Some(question) = questions.recv().await {
        match question {
            Question::Status(answer) => others.inbox.push(Incoming::Status(answer)),
            Question::UpToDate(answer) => {
                let services = services.clone();
                tokio::task::spawn_local(async move {
                    answer.send(up_to_date::catch_up(&services).await)
                });
            }
            Question::BackUp(status, answer) => {
                let services = services.clone();
                tokio::task::spawn_local(
                    async move { answer.send(services.back_up(&status).await) },
                );
            }
            Question::Snapshot(group, taken) => {
                others.inbox.push(Incoming::TakeSnapshot(group, taken));
            }
            Question::Query(group, pending) => others.inbox.push(Incoming::Query(group, pending)),
            Question::Gather(wanted, answer) => {
                let reporter = reporter.clone();
                tokio::task::spawn_local(async move { answer.send(reporter.gather(wanted).await) });
            }
            Question::Cluster(answer) => {
                let others = others.clone();
                tokio::task::spawn_local(async move { answer.send(others.cluster().await) });
            }
            Question::Lead(to, answer) => {
                let others = others.clone();
                tokio::task::spawn_local(async move { answer.send(others.lead(to).await) });
            }
            Question::Edit(edit, author, made) => {
                let services = services.clone();
                tokio::task::spawn_local(
                    async move { made.send(services.edit(&edit, &author).await) },
                );
            }
            Question::Metrics(status, answer) => {
                let services = services.clone();
                tokio::task::spawn_local(async move {
                    answer.send(metrics::text(&status, &services).await)
                });
            }
        }
    }
}

/// The settings of the admin port.
pub(crate) struct AdminOptions {
    /// The host names that the port accepts, in addition to IP addresses and `localhost`.
    pub(crate) names: Vec<String>,
    /// Whether the dashboard shows the services' data.
    pub(crate) data: bool,
    /// This node's id.
    pub(crate) node: u64,
    /// Who can edit the services' data.
    pub(crate) edits: DashboardEdits,
    /// The TLS configuration, if any.
    pub(crate) tls: Option<Reloadable<ServerConfig>>,
    /// Access control.
    pub(crate) access: Arc<Access>,
}

fn router(admin: AdminHandle, queues: AdminOptions, is_local: bool) -> Router {
    // A backup bypasses all access control lists, so allow it only on loopback or with
    // authentication.
    let may_back_up = is_local || queues.access.is_guarded();
    let dashboard = dashboard::router(admin.clone(), &queues, may_back_up);
    let backup = if may_back_up { get(backup::give) } else { get(backup::refuse) };
    let of_services = services::ALL.iter().map(|service| service.admin_routes(may_back_up));
    of_services
        .fold(Router::new(), Router::merge)
        .route("/backup", backup)
        .route("/status", get(give_status))
        .route("/cluster", get(give_cluster))
        .route("/lead/{id}", post(give_lead))
        .route("/health", get(give_health))
        .route("/metrics", get(give_metrics))
        .fallback(async || {
            let text = "{\"error\":\"there are / (the dashboard), /status, /cluster, /health, /metrics, /backup, /commands and POST /lead/ID\"}";
            (StatusCode::NOT_FOUND, json_type(), text)
        })
        .with_state(admin)
        .merge(dashboard)
        .layer(middleware::from_fn_with_state(queues.access, access::let_in))
        .layer(middleware::from_fn_with_state(queues.names, refuse_other_sites))
}

async fn give_status(State(admin): State<AdminHandle>) -> Result<Response, Silent> {
    let status = admin.status().await?;
    Ok((json_type(), serde_json::to_string(&status).unwrap_or_default()).into_response())
}

async fn give_cluster(State(admin): State<AdminHandle>) -> Result<Response, Silent> {
    let cluster = admin.cluster().await?;
    Ok((json_type(), serde_json::to_string(&cluster).unwrap_or_default()).into_response())
}

async fn give_lead(
    State(admin): State<AdminHandle>,
    Path(id): Path<u64>,
) -> Result<Response, Silent> {
    let done = admin.ask(|answer| Question::Lead(NodeId(id), answer)).await?;
    let (code, text) = match done {
        Ok(text) => (StatusCode::OK, serde_json::json!({ "done": text })),
        Err(error) => (StatusCode::CONFLICT, serde_json::json!({ "error": error })),
    };
    Ok((code, json_type(), text.to_string()).into_response())
}

async fn give_health(State(admin): State<AdminHandle>) -> Response {
    match admin.status().await {
        Ok(status) if status.serves_all() => (json_type(), "{\"healthy\":true}").into_response(),
        _ => (StatusCode::SERVICE_UNAVAILABLE, json_type(), "{\"healthy\":false}").into_response(),
    }
}

async fn give_metrics(State(admin): State<AdminHandle>) -> Result<Response, Silent> {
    let status = Box::new(admin.status().await?);
    let text = admin.ask(|answer| Question::Metrics(status, answer)).await?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

pub(crate) fn json_type() -> [(header::HeaderName, &'static str); 1] {
    [(header::CONTENT_TYPE, "application/json")]
}

/// Middleware that blocks cross-site requests. It refuses a request if the Host header is unknown
/// or the Origin header names another site.
async fn refuse_other_sites(
    State(names): State<Vec<String>>,
    request: Request,
    next: Next,
) -> Response {
    match cross_site_error(request.headers(), &names) {
        None => next.run(request).await,
        Some(cause) => {
            let text = serde_json::json!({ "error": cause }).to_string();
            (StatusCode::FORBIDDEN, json_type(), text).into_response()
        }
    }
}

/// Returns an error message if a browser sent the request from another site. Use this check on
/// ports that accept any host name. Requests without an Origin header pass, because only browsers
/// send that header.
pub(crate) fn cross_origin_error(headers: &HeaderMap, names: &[String]) -> Option<&'static str> {
    headers.get(header::ORIGIN).and_then(|_| cross_site_error(headers, names))
}

/// Returns an error message if the request comes from another site or may be a DNS rebinding
/// attack. The Host header must be an IP address, `localhost` or one of `names`.
pub fn cross_site_error(headers: &HeaderMap, names: &[String]) -> Option<&'static str> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let text_of = |name| headers.get(name).map_or("", |value| value.to_str().unwrap_or_default());
    let host = text(header::HOST).unwrap_or_default();
    if !host.is_empty() && !is_ours(host_name(host), names) {
        return Some("the Host header is neither an address, nor localhost, nor in `admin_names`");
    }
    // Requests for images and frames have no Origin header, so check their Fetch Metadata headers
    // instead. A user may still follow a link from another site.
    let elsewhere = matches!(text_of("sec-fetch-site"), "cross-site" | "same-site");
    if elsewhere && text_of("sec-fetch-mode") != "navigate" {
        return Some("the request was made by a page of another site");
    }
    let origin = text(header::ORIGIN).map(|origin| origin.split("//").last().unwrap_or_default());
    match origin {
        Some(origin) if origin != host => Some("the request was made by a page of another site"),
        _ => None,
    }
}

fn host_name(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    }
}

fn is_ours(name: &str, names: &[String]) -> bool {
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost")
        || address.parse::<std::net::IpAddr>().is_ok()
        || names.iter().any(|own| own.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &str, origin: Option<&str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(header::HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(header::ORIGIN, origin.parse().unwrap());
        }
        headers
    }

    /// Requests with an unknown host name are refused, which prevents DNS rebinding.
    #[test]
    fn unknown_host_names_and_foreign_origins_are_refused() {
        let names = ["zk1.example".to_string()];
        for (host, origin, answered) in [
            ("localhost:8080", None, true),
            ("127.0.0.1:8080", None, true),
            ("10.0.0.7:8080", None, true),
            ("[::1]:8080", None, true),
            ("[::1]", None, true),
            ("zk1.example:8080", None, true),
            ("evil.example:8080", None, false),
            ("localhost:8080", Some("http://localhost:8080"), true),
            ("localhost:8080", Some("http://evil.example"), false),
            ("localhost:8080", Some("null"), false),
        ] {
            let refused = cross_site_error(&headers(host, origin), &names);
            assert_eq!(refused.is_none(), answered, "{host} from {origin:?}");
        }
    }

    /// Another site can link to the admin port's pages, but cannot embed them in an image or a
    /// frame.
    #[test]
    fn cross_site_requests_are_refused_except_navigation() {
        for (site, mode, answered) in [
            ("same-origin", "cors", true),
            ("none", "navigate", true),
            ("cross-site", "navigate", true),
            ("cross-site", "no-cors", false),
            ("same-site", "cors", false),
        ] {
            let mut headers = headers("localhost:8080", None);
            headers.insert("sec-fetch-site", site.parse().unwrap());
            headers.insert("sec-fetch-mode", mode.parse().unwrap());
            assert_eq!(cross_site_error(&headers, &[]).is_none(), answered, "{site} {mode}");
        }
    }
}
