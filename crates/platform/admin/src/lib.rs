//! The HTTP endpoints for administrators, health probes and metrics scrapers.
//!
//! `quorate_management::api` and the services ([`Web`]) declare the routes, and
//! `docs/reference/routes.md` lists them. Their handlers are in `health`, `nodes`, `settings`,
//! `users`, `sessions`, `enrolment`, `backup`, `backup_schedule`, `load`, `part` and `dashboard`.
//!
//! Handlers run their work on the control thread. While the node is shutting down, they respond
//! with status 503. `connections` accepts connections, `access` authorizes requests by `rules` or by
//! the client's Unix user, and `audit` and `access_log` record them. `bodies` reads their bodies, and
//! `replies` answers them.
//!
//! Out of scope: the services' own pages and routes.

mod access;
mod access_log;
mod audit;
mod backup;
mod backup_schedule;
mod bodies;
mod catch_up;
mod connections;
mod dashboard;
mod enrolment;
mod health;
mod load;
mod nodes;
mod part;
mod replies;
mod rules;
mod sessions;
mod settings;
mod users;

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::header;
use axum::http::request::Parts;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use quorate_contracts::GroupId;
use quorate_contracts::admin::Route;
use quorate_management::api;
use quorate_management::calls::ClusterStatus;
use quorate_management::serve::{NodeHandle, StartAdmin};
use quorate_runtime::budget::OwnPort;
use quorate_runtime::catalog::Catalog;
use quorate_runtime::catalog::query::Query;
use quorate_runtime::cluster::records::ClusterRecords;
use quorate_runtime::cluster::users::UserWatch;
use quorate_runtime::config::{ConfigError, NodeConfig};
use quorate_runtime::error::ServeError;
use quorate_runtime::net::http::cross_site_error;
use quorate_runtime::net::{Limit, Port, PortOptions};
use quorate_runtime::service::OpenContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::tasks::spawn_essential;
use quorate_runtime::tls::ClientTls;
use serde::de::DeserializeOwned;

use access::Access;
use audit::Audited;

pub use audit::{AuditDetail, ReadWithGrant};
pub use backup::send as send_backup;
pub use bodies::{BodyError, BodyReader, discard_body, read_body};
pub use connections::{Peer, serve_router};
pub use dashboard::{Dashboard, Page, dashboard_file, player_page};
pub use health::HealthModel;
pub use replies::{Answer, ApiError, Json, Serve, json_response};
pub use rules::{all_routes, find_route};

const TIMEOUT: Duration = Duration::from_secs(5);
const NO_ROUTE: &str = "there are / (the dashboard), /status, /cluster, /health, /metrics, /backup, /commands, /roles, /drain/ID, POST /remove/ID, POST /demote/ID and POST /lead/ID";

/// The pages and routes that a service adds to the admin port.
pub struct Web {
    /// The service's page on the dashboard.
    pub page: Page,
    /// Its further pages, each with a card on the overview.
    pub other_pages: &'static [Page],
    /// The modules that the pages' scripts import: each one's file name and text.
    pub modules: &'static [(&'static str, &'static str)],
    /// Returns the routes that serve the data for the page.
    pub dashboard_routes: fn() -> Router<Dashboard>,
    /// Returns further routes.
    pub admin_routes: fn() -> Router<AdminHandle>,
    /// Returns the routes that reach all data. A port that serves no backups refuses them.
    pub backup_routes: fn() -> Router<AdminHandle>,
    /// The declarations of all those routes. The first that matches a request applies.
    pub routes: &'static [&'static [&'static Route]],
    /// The grants that the service enforces.
    pub grants: &'static [quorate_runtime::cluster::users::GrantKind],
}

impl Web {
    /// Describes a service that adds only a page.
    pub const fn new(page: Page) -> Self {
        Self {
            page,
            other_pages: &[],
            modules: &[],
            dashboard_routes: Router::new,
            admin_routes: Router::new,
            backup_routes: Router::new,
            routes: &[],
            grants: &[],
        }
    }

    /// All pages of the service.
    pub fn pages(&self) -> impl Iterator<Item = &Page> {
        std::iter::once(&self.page).chain(self.other_pages)
    }
}

/// Opens the admin port and the metrics port. Returns the function that starts serving them.
pub fn open(
    node: &mut OpenContext<'_>,
    web: &'static [&'static Web],
    health: HealthModel,
) -> Result<StartAdmin, ServeError> {
    let config = node.config.clone();
    let mut load = |label, tls: &Option<ClientTls>| {
        let load = |tls| {
            node.loader.acceptor(label, tls, |it| it.alpn_protocols = vec![b"http/1.1".to_vec()])
        };
        tls.as_ref().map(load).transpose().map_err(ConfigError::from)
    };
    let tls = load("admin_tls", &config.admin_tls)?;
    let metrics_tls = load("metrics_tls", &config.metrics_tls)?;
    let access =
        Access::new(&config, config.managed.then(|| node.users.clone()), node.records.clone())?;
    let bind = |address, who| Port::bind_families(address, config.is_dual_stack, who);
    let port = bind(node.own.admin, "administrators")?;
    let metrics = config.metrics.map(|address| bind(address, "scrapers of metrics")).transpose()?;
    if !access.is_guarded() {
        port.warn_if_open(
            "the admin port is open beyond loopback without authentication: see `admin_access`",
        );
    } else if tls.is_none() {
        port.warn_if_open(
            "administrators' tokens travel unencrypted beyond loopback: see `admin_tls`",
        );
    }
    // A backup bypasses all access control lists, so allow it only on loopback or with
    // authentication.
    let may_back_up = node.own.admin.ip().is_loopback() || access.is_guarded();
    let budgets = node.budgets.clone();
    let users = node.users.clone();
    let options = move |port, tls| PortOptions {
        tls,
        limit: Some(Limit::evicting(budgets.own_port(port))),
        ..PortOptions::default()
    };
    Ok(Box::new(move |node| {
        let catalog = node.reporter.client().catalog;
        let log = node.log.clone();
        let records = node.records.clone();
        let assessor = health::Assessor::new(health);
        let node = Remote::new(Rc::new(node));
        let admin = AdminHandle {
            node,
            catalog,
            log,
            records,
            users: users.clone(),
            assessor,
            may_back_up,
        };
        if let Some(port) = metrics {
            // Any Host header is accepted, because scrapers may reach the node under any host name.
            let router = Router::new().serve(api::METRICS, give_metrics).with_state(admin.clone());
            let port = port.with(options(OwnPort::Metrics, metrics_tls));
            spawn_essential("metrics port", serve_router(port, router));
        }
        let router = router(admin, &config, web, access, users.clone())
            .layer(middleware::from_fn_with_state(users.access().clone(), access_log::record));
        spawn_essential(
            "admin port",
            serve_router(port.with(options(OwnPort::Admin, tls)), router),
        );
    }))
}

/// The handle that HTTP handlers use to query the control thread.
#[derive(Clone)]
pub struct AdminHandle {
    node: Remote<NodeHandle>,
    catalog: Catalog,
    log: PathBuf,
    records: ClusterRecords,
    users: UserWatch,
    assessor: Arc<health::Assessor>,
    /// Whether the port authenticates its clients or listens on loopback. Only then can admins take a
    /// backup, which gives them access to all data.
    may_back_up: bool,
}

impl AdminHandle {
    /// This node's status.
    pub async fn status(&self) -> Result<NodeStatus, ApiError> {
        self.ask(TIMEOUT, async |node| node.reporter.status().await)
            .await?
            .ok_or_else(ApiError::unanswered)
    }

    /// The status of every member and worker.
    async fn cluster(&self) -> Result<ClusterStatus, ApiError> {
        let gather = async |node: Rc<NodeHandle>| {
            let client = node.reporter.client();
            let (cluster, workers) = tokio::join!(client.cluster(), client.workers());
            ClusterStatus { workers, ..cluster }
        };
        self.ask(TIMEOUT, gather).await
    }

    /// The part `N` of the status of each node that answers.
    pub async fn statuses<N: DeserializeOwned>(&self) -> Result<Vec<N>, ApiError> {
        let ClusterStatus { nodes, workers, .. } =
            self.cluster().await?.decode().map_err(ApiError::unavailable)?;
        Ok(nodes.into_iter().chain(workers.into_values().filter_map(|it| it.status)).collect())
    }

    /// Queries a group's state. Returns `None` if the requested item does not exist.
    pub async fn query<Q: Query>(
        &self,
        group: GroupId,
        query: Q,
    ) -> Result<Option<Q::Answer>, ApiError> {
        self.ask(TIMEOUT, async move |node| node.reporter.client().inbox.query(group, query).await)
            .await
    }

    /// A handle that a running service has exported.
    pub async fn export<T: Clone + Send + Sync + 'static>(&self) -> Result<T, ApiError> {
        self.ask(TIMEOUT, async |node| node.services.exports.get().cloned())
            .await?
            .ok_or_else(ApiError::unanswered)
    }

    /// Whether a request may run programs on the nodes. A port without authentication allows that
    /// only to clients on loopback.
    pub fn may_run_programs(&self, request: &Parts) -> bool {
        let peer = request.extensions.get::<ConnectInfo<Peer>>();
        self.may_back_up || peer.is_some_and(|peer| peer.address.ip().to_canonical().is_loopback())
    }

    /// The cluster's users and settings.
    pub fn records(&self) -> &ClusterRecords {
        &self.records
    }

    /// The directory that holds the log and the snapshots.
    pub fn log(&self) -> &std::path::Path {
        &self.log
    }

    /// Runs a task on the control thread, and waits for its result.
    async fn ask<F: Future<Output: Send> + 'static>(
        &self,
        timeout: Duration,
        task: impl FnOnce(Rc<NodeHandle>) -> F + Send + 'static,
    ) -> Result<F::Output, ApiError> {
        let answer = tokio::time::timeout(timeout, self.node.ask(task)).await;
        answer.ok().and_then(Result::ok).ok_or_else(ApiError::unanswered)
    }
}

fn router(
    admin: AdminHandle,
    config: &NodeConfig,
    web: &'static [&'static Web],
    access: Arc<Access>,
    users: UserWatch,
) -> Router {
    let dashboard = dashboard::router(admin.clone(), config, web);
    let logins = dashboard::login::Logins::new(config, web);
    let of_services = web.iter().map(|web| (web.admin_routes)());
    of_services
        .fold(nodes::routes().merge(enrolment::routes()), Router::merge)
        .merge(settings::routes())
        .merge(health::routes())
        .merge(sessions::routes(users))
        .merge(access_log::routes())
        .merge(users::routes(web, config.managed))
        .merge(backup::routes(web, admin.may_back_up))
        .merge(backup_schedule::routes(config, admin.may_back_up))
        .serve(api::NODE_STATUS, give_status)
        .serve(api::CLUSTER, give_cluster)
        .serve(api::METRICS, give_metrics)
        .fallback(async || ApiError::not_found(NO_ROUTE))
        .with_state(admin)
        .merge(dashboard)
        .merge(logins.clone().routes())
        .layer(middleware::from_fn_with_state((access, web), access::authorize))
        .merge(logins.clone().public_routes())
        .layer(middleware::from_fn_with_state(logins, dashboard::login::with_session))
        .layer(middleware::from_fn_with_state(config.admin_names.clone(), refuse_other_sites))
}

async fn give_status(State(admin): State<AdminHandle>) -> Answer<NodeStatus> {
    Ok(Json(admin.status().await?))
}

async fn give_cluster(State(admin): State<AdminHandle>) -> Answer<ClusterStatus> {
    Ok(Json(admin.cluster().await?))
}

async fn give_metrics(State(admin): State<AdminHandle>) -> Result<Response, ApiError> {
    let status = admin.status().await?;
    // Workers export no health, or each scrape of a cluster would make every node ask every other.
    let health = if status.is_worker() { None } else { admin.health().await.ok() };
    let metrics = admin.ask(TIMEOUT, async move |node| {
        let mut metrics = node.services.metrics(&status).await;
        metrics.add_expiries(&node.reporter.client().expiries());
        node.reporter.client().users.access().add_metrics(&mut metrics);
        metrics
    });
    let mut metrics = metrics.await?;
    health.iter().for_each(|health| health.add_metrics(&mut metrics));
    backup::add_metrics(&admin.records().current(), &mut metrics);
    let text = metrics.to_string();
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response())
}

/// Middleware that blocks cross-site requests. It refuses a request if the Host header is unknown
/// or the Origin header names another site.
async fn refuse_other_sites(
    State(names): State<Vec<String>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    match cross_site_error(request.headers(), &names) {
        None => Ok(next.run(request).await),
        Some(cause) => Err(ApiError::forbidden(cause)),
    }
}
