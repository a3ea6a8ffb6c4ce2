//! The dashboard's ZooKeeper page and its routes.
//!
//! | path | response |
//! | --- | --- |
//! | `/dashboard/znodes/PATH` | JSON: a znode and its children |
//! | `/dashboard/watches/znodes/PATH` | JSON: the watches on it, by node |

mod edits;
mod znodes;

use axum::Router;
use axum::extract::{Extension, Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use quorate_admin::{ApiError, Dashboard, Page, Serve, json_response};
use quorate_contracts::{GroupId, WireReader, WireWriter};
use quorate_runtime::catalog::query::{ListClients, ListSessions, PendingQuery, Query, Watched};
use quorate_runtime::cluster::users::{ADMIN, Scope, is_below};
use quorate_runtime::config::Caller;
use quorate_zookeeper::server::Server;
use quorate_zookeeper::tree::Tree;
use serde_json::Value;

pub(super) use edits::{ACTS, DashboardClient};

/// The dashboard's ZooKeeper page.
pub(super) const PAGE: Page = Page {
    name: "znodes",
    title: "ZooKeeper",
    html: include_str!("znodes.html"),
    script: include_str!("znodes.js"),
};

quorate_contracts::admin_routes! {
    pub(crate) const ROUTES;
    // The handler checks the user's grants for ZooKeeper.
    ROOT = GET "/dashboard/znodes/", User, Read;
    ZNODE = GET "/dashboard/znodes/{*path}", User, Read;
    ROOT_WATCHES = GET "/dashboard/watches/znodes/", Grant(ADMIN), Read;
    /// Each node's watcher count and up to 100 watchers, or null if it is down.
    WATCHES = GET "/dashboard/watches/znodes/{*path}", Grant(ADMIN), Read;
}

/// The routes that supply the page's data.
pub(super) fn routes() -> Router<Dashboard> {
    Router::new()
        .serve(ROOT, give_znode)
        .serve(ZNODE, give_znode)
        .serve(ROOT_WATCHES, give_watches)
        .serve(WATCHES, give_watches)
}

/// A query for the znode at this path.
struct ZnodeAt(String);

impl Query for ZnodeAt {
    type Answer = Value;
}

async fn give_znode(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    below: Option<Path<String>>,
) -> Result<Response, ApiError> {
    let path = path(below);
    match dashboard.readable(&caller, crate::users::GRANT)? {
        Scope::Only(tops) if !tops.iter().any(|top| is_below(&path, top)) => {
            dashboard.check_shows_data()?;
            let cause = || format!("your grants cover only {}", tops.join(", "));
            let way =
                znodes::ancestor_view(&path, &tops).ok_or_else(|| ApiError::forbidden(cause()))?;
            Ok(json_response(StatusCode::OK, way))
        }
        _ => dashboard.show_data(GroupId::COORDINATION, "znode", ZnodeAt(path)).await,
    }
}

async fn give_watches(
    State(dashboard): State<Dashboard>,
    below: Option<Path<String>>,
) -> Result<Response, ApiError> {
    dashboard.show_watches(watched(&path(below))).await
}

/// Builds a znode path from the remainder of the URL. `None` refers to the root znode.
fn path(below: Option<Path<String>>) -> String {
    format!("/{}", below.map_or(String::new(), |Path(below)| below))
}

/// Builds a query for the watches on the znode at this path.
fn watched(path: &str) -> Watched {
    let mut what = WireWriter::default();
    what.bytes(path.as_bytes());
    Watched { group: GroupId::COORDINATION, what: what.finish() }
}

/// Answers a dashboard query.
pub(super) fn answer(mut pending: PendingQuery, tree: &Tree, server: &Server) {
    pending.answer(|ListClients| Some(znodes::clients(server)));
    pending.answer(|ListSessions| Some(znodes::sessions(tree)));
    pending.answer(|ZnodeAt(path)| znodes::znode(&path, tree));
    pending.answer(|Watched { what, .. }| {
        let path = WireReader::new(&what).str().ok()?;
        Some(znodes::watches(path, tree, server))
    });
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_contracts::WireFormat;

    use super::*;

    /// The encoding must stay compatible with members that run other versions.
    #[test]
    fn the_watch_query_encoding_is_stable() {
        assert_eq!(watched("/app").to_bytes(), Bytes::from_static(b"\x01\0\0\0\x04/app"));
    }
}
