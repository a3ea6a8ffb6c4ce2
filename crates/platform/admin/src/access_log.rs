//! Records each request of the admin port in the access log, and serves the searches of all nodes' logs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, RawQuery, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use percent_encoding::percent_decode_str;
use quorate_management::api::access::{self as api, ByNode, NodeUsage, Search};
use quorate_runtime::cluster::access::{ADMIN_SERVICE, AccessLog, Found, HttpAccess};
use quorate_runtime::threads::sync::lock;

use crate::{AdminHandle, Answer, ApiError, AuditDetail, Json, Peer, Serve};

/// The timeout is long because nodes are asked in batches, and each batch waits for its unresponsive nodes.
const ALL_NODES_TIMEOUT: Duration = Duration::from_secs(20);

/// A request extension that holds the request's access log entry. Inner middleware adds the caller's
/// identity.
#[derive(Clone)]
pub(crate) struct Entry(Arc<Mutex<Option<HttpAccess>>>);

impl Entry {
    pub(crate) fn update(request: &Request, change: impl FnOnce(&mut HttpAccess)) {
        if let Some(entry) = request.extensions().get::<Self>() {
            entry.change(change);
        }
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut HttpAccess)) {
        lock(&self.0).as_mut().map(change);
    }
}

/// Records a request in the access log. This is the outermost middleware.
pub(crate) async fn record(
    State(log): State<AccessLog>,
    mut request: Request,
    next: Next,
) -> Response {
    let from = request.extensions().get::<ConnectInfo<Peer>>().map(|peer| peer.address.ip());
    let mut access = HttpAccess::begin(&log, ADMIN_SERVICE, from, request.method());
    access.line.action = request.method().to_string().into();
    access.line.path =
        percent_decode_str(request.uri().path()).decode_utf8_lossy().into_owned().into();
    let entry = Entry(Arc::new(Mutex::new(Some(access))));
    request.extensions_mut().insert(entry.clone());
    let response = next.run(request).await;
    let Some(mut access) = lock(&entry.0).take() else { return response };
    if let Some(AuditDetail(detail)) = response.extensions().get() {
        access.line.detail = detail.clone().into();
    }
    access.answer(response).map(Body::new)
}

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new().serve(api::SEARCH, search).serve(api::USAGE, usage)
}

async fn search(
    State(admin): State<AdminHandle>,
    RawQuery(query): RawQuery,
) -> Answer<ByNode<Found>> {
    let search = match query.as_deref().map(|it| it.strip_prefix("search=")) {
        None => Search::default(),
        Some(None) => return Err(ApiError::invalid("the only parameter is `search`")),
        Some(Some(json)) => serde_json::from_slice(&Vec::from_iter(percent_decode_str(json)))
            .map_err(ApiError::invalid)?,
    };
    let found = admin
        .ask(ALL_NODES_TIMEOUT, async |node| node.reporter.client().search_access(search).await);
    found.await.map(Json)
}

async fn usage(State(admin): State<AdminHandle>) -> Answer<ByNode<NodeUsage>> {
    admin.ask(ALL_NODES_TIMEOUT, async |node| node.reporter.client().usage().await).await.map(Json)
}
