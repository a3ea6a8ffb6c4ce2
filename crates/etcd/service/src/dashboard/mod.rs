//! The dashboard's etcd page and its routes.
//!
//! | path | response |
//! | --- | --- |
//! | `/dashboard/keys/REVISION/PREFIX` | JSON: a page of keys, and leases; revision 0 is the newest; `?from=` takes `next`, and `?raw=` a prefix in base64 |
//! | `/dashboard/key/REVISION/KEY` | JSON: a key with its value; `?raw=` names the key in base64 |
//! | `/dashboard/watches/keys/PREFIX` | JSON: the watches on these keys, by node; it takes `?raw=` too |

mod clients;
mod edits;
mod keys;
mod watches;

use axum::Router;
use axum::extract::{Extension, Path, RawQuery, State};
use axum::response::Response;
use quorate_admin::{ApiError, Dashboard, Page, Serve};
use quorate_contracts::{GroupId, WireReader, WireWriter};
use quorate_etcd::server::Server;
use quorate_etcd::store::Store;
use quorate_runtime::catalog::query::{PendingQuery, Query, Watched};
use quorate_runtime::cluster::users::{ADMIN, Scope};
use quorate_runtime::config::Caller;
use serde_json::Value;

use crate::admission::GRANT;

pub(super) use clients::clients;
pub(super) use edits::{ACTS, edit};

/// The dashboard's etcd page.
pub(super) const PAGE: Page = Page {
    name: "keys",
    title: "etcd",
    html: include_str!("keys.html"),
    script: include_str!("keys.js"),
};

quorate_contracts::admin_routes! {
    pub(crate) const ROUTES;
    // The handlers check the user's grants for etcd.
    ALL_KEYS = GET "/dashboard/keys/{revision}/", User, Read;
    KEYS = GET "/dashboard/keys/{revision}/{*prefix}", User, Read;
    KEY = GET "/dashboard/key/{revision}/{*key}", User, Read;
    ALL_WATCHES = GET "/dashboard/watches/keys/", Grant(ADMIN), Read;
    /// Each node's watcher count and up to 100 watchers, or null if it is down.
    WATCHES = GET "/dashboard/watches/keys/{*prefix}", Grant(ADMIN), Read;
}

/// The routes that supply the page's data.
pub(super) fn routes() -> Router<Dashboard> {
    Router::new()
        .serve(ALL_KEYS, give_all_keys)
        .serve(KEYS, give_keys)
        .serve(KEY, give_key)
        .serve(ALL_WATCHES, give_all_watches)
        .serve(WATCHES, give_watches)
}

/// A dashboard query specific to this service.
enum KeysQuery {
    /// A page of keys with this prefix.
    Keys { prefix: Vec<u8>, from: keys::Cursor, at: keys::ReadContext, has_leases: bool },
    /// One key with its value.
    Key { key: Vec<u8>, at: keys::ReadContext },
}

impl Query for KeysQuery {
    type Answer = Value;
}

/// Fails unless the caller may read all keys that begin with `prefix`.
fn check_readable(
    dashboard: &Dashboard,
    caller: &Caller,
    prefix: &[u8],
) -> Result<Scope, ApiError> {
    match dashboard.readable(caller, GRANT.name)? {
        Scope::Only(granted) if !granted.iter().any(|it| prefix.starts_with(it.as_bytes())) => {
            let covered = granted.join(", ");
            Err(ApiError::forbidden(format!(
                "your grants cover only the keys that begin with {covered}"
            )))
        }
        scope => Ok(scope),
    }
}

async fn give_all_keys(
    dashboard: State<Dashboard>,
    caller: Extension<Caller>,
    Path(revision): Path<i64>,
    query: RawQuery,
) -> Result<Response, ApiError> {
    give_keys(dashboard, caller, Path((revision, String::new())), query).await
}

async fn give_keys(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    Path((revision, prefix)): Path<(i64, String)>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let prefix = keys::named("raw", query.as_deref()).unwrap_or_else(|| prefix.into_bytes());
    let from = keys::named("from", query.as_deref());
    if from.as_ref().is_some_and(|from| !from.starts_with(&prefix)) {
        return Err(ApiError::invalid("the page's first key lacks the prefix"));
    }
    // Show leases only to a viewer who may read all keys, because a lease lists its keys under any prefix.
    let has_leases = check_readable(&dashboard, &caller, &prefix)? == Scope::All;
    let at = keys::ReadContext { revision, all: dashboard.has_all(&caller) };
    let shown = KeysQuery::Keys { prefix, from, at, has_leases };
    dashboard.show_data(GroupId::KEY_VALUE, "key", shown).await
}

async fn give_key(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    Path((revision, key)): Path<(i64, String)>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let key = keys::named("raw", query.as_deref()).unwrap_or_else(|| key.into_bytes());
    check_readable(&dashboard, &caller, &key)?;
    let at = keys::ReadContext { revision, all: dashboard.has_all(&caller) };
    dashboard.show_data(GroupId::KEY_VALUE, "key", KeysQuery::Key { key, at }).await
}

async fn give_all_watches(
    dashboard: State<Dashboard>,
    caller: Extension<Caller>,
) -> Result<Response, ApiError> {
    give_watches(dashboard, caller, Path(String::new()), RawQuery(None)).await
}

async fn give_watches(
    State(dashboard): State<Dashboard>,
    Extension(caller): Extension<Caller>,
    Path(prefix): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Response, ApiError> {
    let prefix = keys::named("raw", query.as_deref()).map_or(prefix, |raw| keys::text(&raw));
    let all = dashboard.has_all(&caller);
    dashboard.show_watches(watched(&prefix, all)).await
}

/// Builds the query for watches under a prefix. `all` means that the viewer may read all keys.
fn watched(prefix: &str, all: bool) -> Watched {
    let mut what = WireWriter::default();
    what.bytes(prefix.as_bytes());
    what.bool(all);
    Watched { group: GroupId::KEY_VALUE, what: what.finish() }
}

/// Answers a query for keys or watches.
pub(super) fn answer(mut pending: PendingQuery, store: &Store, server: &Server) {
    pending.answer(|Watched { what, .. }| {
        let mut what = WireReader::new(&what);
        let prefix = what.str().ok()?;
        let all = what.bool().ok()?;
        Some(watches::watches(prefix, all, store, server))
    });
    pending.answer(|query: KeysQuery| {
        Some(match query {
            KeysQuery::Keys { prefix, from, at, has_leases } => {
                let page = keys::list(&prefix, from.as_deref(), at, store);
                if has_leases { keys::with_leases(page, store) } else { page }
            }
            KeysQuery::Key { key, at } => keys::one(&key, at, store),
        })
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
        assert_eq!(watched("a", true).to_bytes(), Bytes::from_static(b"\x02\0\0\0\x01a\x01"));
    }
}
