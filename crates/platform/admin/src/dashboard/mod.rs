//! The web dashboard on the admin port. It shows the cluster's status, live metrics, data and
//! clients, and it can play back simulated runs. It is written in plain HTML, CSS and JavaScript,
//! all embedded in the binary.
//!
//! `api` declares the routes, and `assets` has the static files. `broadcast` and `state` send the
//! members' status and time series as server-sent events.
//!
//! The pages' actions use the routes that the command line uses. Of znodes and keys, the dashboard
//! shows only world-readable data within the user's grants, because its users have not authenticated with the services.
//! Data written by clients is sent to the browser as JSON and inserted into the page as
//! plain text. The Content Security Policy allows only the scripts that are embedded in the binary.

pub(crate) mod api;
mod assets;
mod broadcast;
pub(crate) mod login;
mod player;
mod records;
mod sessions;
mod state;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Extension, Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Redirect, Response};
use bytes::Bytes;
use quorate_contracts::GroupId;
use quorate_management::api::CLIENTS;
use quorate_runtime::catalog::edits::{Author, EditError};
use quorate_runtime::catalog::query::{Query, Watched};
use quorate_runtime::cluster::users::{ADMIN, Mode, STATUS, Scope};
use quorate_runtime::config::{Caller, DashboardEdits, NodeConfig, Role};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{AdminHandle, ApiError, AuditDetail, Peer, Serve, TIMEOUT, Web, json_response};
use broadcast::Broadcaster;

pub use assets::{Page, give as dashboard_file};
pub use player::player_page;

/// How long to wait for an edit. This is longer than the edit's own timeout.
const EDIT_TIMEOUT: Duration = Duration::from_secs(12);

/// The handlers' shared state.
#[derive(Clone)]
pub struct Dashboard {
    admin: AdminHandle,
    broadcaster: Arc<Broadcaster>,
    /// Whether the services' data is shown.
    data: bool,
    edits: DashboardEdits,
    /// Whether users can sign in.
    guarded: bool,
    /// Whether the cluster has users, and with them an audit log.
    has_users: bool,
    has_tls: bool,
}

/// Builds the dashboard's routes.
pub(crate) fn router(
    admin: AdminHandle,
    config: &NodeConfig,
    web: &'static [&'static Web],
) -> Router {
    let broadcaster = Broadcaster::start(admin.clone(), config.node);
    let data = config.dashboard_data;
    let edits = config.dashboard_edits;
    let guarded = config.admin_asks_for_credentials();
    let has_users = config.managed;
    let has_tls = config.admin_tls.is_some();
    let of_services = web.iter().map(|web| (web.dashboard_routes)());
    of_services
        .fold(records::routes(), Router::merge)
        .serve(api::ROOT, async move || assets::give("index.html", web))
        .serve(api::INDEX, async move || assets::give("index.html", web))
        .serve(api::PLAYER, async move || assets::give("player.html", web))
        .serve(api::FILE, async move |Path(file): Path<String>| assets::give(&file, web))
        .serve(api::STREAM, give_stream)
        .serve(CLIENTS, give_clients)
        .serve(api::ALL_CLIENTS, give_all_clients)
        .serve(api::RIGHTS, give_rights)
        .serve(api::SIGN_IN, async || Redirect::to("/"))
        .serve(api::EDIT, make_edit)
        .with_state(Dashboard { admin, broadcaster, data, edits, guarded, has_users, has_tls })
}

async fn give_stream(State(dashboard): State<Dashboard>) -> Response {
    dashboard.broadcaster.subscribe().unwrap_or_else(|| {
        let text = "too many dashboards are open on this node; close some of them";
        (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
    })
}

/// Responds with this node's clients and the cluster's sessions.
async fn give_clients(State(dashboard): State<Dashboard>) -> Result<Response, ApiError> {
    let clients = dashboard.admin.ask(TIMEOUT, async |node| node.reporter.clients().await).await?;
    dashboard.show_with_sessions(clients).await
}

/// Responds with the cluster's sessions and the clients of every node. The sessions are the same on
/// all nodes.
async fn give_all_clients(State(dashboard): State<Dashboard>) -> Result<Response, ApiError> {
    let all = dashboard.admin.ask(TIMEOUT, async |node| node.reporter.all_clients().await).await?;
    dashboard.show_with_sessions(json!({ "nodes": all })).await
}

/// Responds with the current user and their permissions.
async fn give_rights(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    session: Option<Extension<login::InSession>>,
) -> Response {
    let on = dashboard.may_edit();
    let is_admin = caller.role == Role::Admin;
    let rights = json!({
        "name": caller.name, "role": caller.role, "in_session": session.is_some(),
        "edits": on && is_admin, "sign_in": on && !is_admin,
        "is_known": !dashboard.guarded || is_admin,
        "has_users": dashboard.has_users, "data": dashboard.data,
        "grants": caller.user.as_ref().map_or_else(|| json!([if is_admin { ADMIN } else { STATUS }]), |user| json!(user.grants)),
    });
    json_response(StatusCode::OK, rights)
}

/// A header that protects edits against cross-site requests. A script on another site can send it
/// only after a CORS preflight, which the server never approves.
const EDIT_HEADER: &str = "x-quorate-edit";

async fn make_edit(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    ConnectInfo(peer): ConnectInfo<Peer>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    if !dashboard.may_edit() {
        return Err(ApiError::forbidden("editing is disabled: `dashboard_edits` is off"));
    }
    if !headers.contains_key(EDIT_HEADER) {
        return Err(ApiError::forbidden("an edit needs the header x-quorate-edit"));
    }
    let edit: Value = serde_json::from_slice(&body).map_err(ApiError::invalid)?;
    let author = Author { name: caller.name, address: peer.address };
    let text = |field: &str| edit[field].as_str();
    let item = text("key").or(text("path")).unwrap_or_default();
    let detail = AuditDetail::of(format!("{} {item}", text("act").unwrap_or_default()));
    let edited = dashboard
        .admin
        .ask(EDIT_TIMEOUT, async move |node| node.services.edit(&edit, &author).await);
    let (status, body) = match edited.await.unwrap_or(Err(EditError::Unknown)) {
        Err(EditError::Malformed(why)) => return Err(ApiError::invalid(why)),
        Ok(revision) => (StatusCode::OK, json!({ "done": true, "revision": revision })),
        Err(EditError::Moved) => {
            let why = "it was changed, created or deleted meanwhile; nothing was done";
            (StatusCode::CONFLICT, json!({ "moved": true, "error": why }))
        }
        Err(EditError::Refused(why)) => (StatusCode::CONFLICT, json!({ "error": why })),
        Err(EditError::Unknown) => {
            let why = "the outcome is unknown: check before you try again";
            (StatusCode::GATEWAY_TIMEOUT, json!({ "error": why }))
        }
    };
    Ok((detail, json_response(status, body)).into_response())
}

impl Dashboard {
    /// The handle for querying the node.
    pub fn admin(&self) -> &AdminHandle {
        &self.admin
    }

    /// Whether the admin port speaks TLS.
    pub fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// Fails if the services' data is hidden.
    pub fn check_shows_data(&self) -> Result<(), ApiError> {
        let cause = "the services' data is hidden: `dashboard_data` is off";
        if self.data { Ok(()) } else { Err(ApiError::forbidden(cause)) }
    }

    /// Whether the user may see all data. This is allowed for users who can take a backup, because
    /// a backup contains all data anyway.
    pub fn has_all(&self, caller: &Caller) -> bool {
        self.admin.may_back_up && caller.role == Role::Admin
    }

    /// The part of a service's data that the caller may read. On a port with `[admin_access]` roles but no
    /// cluster users, viewers see all world-readable data.
    pub fn readable(&self, caller: &Caller, service: &str) -> Result<Scope, ApiError> {
        let scope = match &caller.user {
            Some(user) => user.reach(service, Mode::Read),
            None => (caller.has(ADMIN) || self.guarded && !self.has_users).then_some(Scope::All),
        };
        let name = &caller.name;
        let cause = || format!("this needs the grant `{service}`, which {name} does not have");
        scope.ok_or_else(|| ApiError::forbidden(cause()))
    }

    /// Whether admins may edit the displayed data.
    fn may_edit(&self) -> bool {
        self.data && self.edits != DashboardEdits::Off
    }

    /// Responds with a group's data, if `dashboard_data` is on. `thing` describes the item in the
    /// error message if it is not found.
    pub async fn show_data(
        &self,
        group: GroupId,
        thing: &str,
        query: impl Query<Answer = Value>,
    ) -> Result<Response, ApiError> {
        self.check_shows_data()?;
        let json = self.admin.query(group, query).await?;
        let json = json.ok_or_else(|| ApiError::not_found(format!("there is no such {thing}")))?;
        Ok(json_response(StatusCode::OK, json))
    }

    /// Lists the clients that are watching an item on each member. A member that does not respond
    /// is listed as null.
    pub async fn show_watches(&self, watched: Watched) -> Result<Response, ApiError> {
        self.check_shows_data()?;
        let all =
            self.admin.ask(TIMEOUT, async |node| node.reporter.all_watches(watched).await).await?;
        Ok(json_response(StatusCode::OK, json!({ "nodes": all })))
    }

    async fn show_with_sessions(&self, clients: impl Serialize) -> Result<Response, ApiError> {
        #[derive(Serialize)]
        struct ClientsPage<C, S> {
            #[serde(flatten)]
            clients: C,
            #[serde(flatten)]
            sessions: S,
        }

        let sessions = self.admin.ask(TIMEOUT, async |node| node.reporter.sessions().await).await?;
        Ok(json_response(StatusCode::OK, json!(ClientsPage { clients, sessions })))
    }
}
