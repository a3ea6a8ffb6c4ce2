//! Dashboard views of the store's keys and leases. Keys are selected by prefix and revision, and
//! are listed in pages. If etcd authentication is on, only users who may take a backup can see
//! keys.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD as CURSOR};
use quorate_etcd::messages::etcdserverpb::RangeRequest;
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::store::Store;
use quorate_etcd::{LeaseId, prefix_end};
use serde_json::{Value, json};

/// The maximum number of keys per page.
const KEYS_MAX: i64 = 100;
const LEASES_MAX: usize = 100;
/// The maximum number of keys to list for each lease.
const LEASE_KEYS_MAX: usize = 5;
/// Displayed values are truncated to this many bytes.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// The first key of a page, or `None` for the first page.
pub(crate) type Cursor = Option<Vec<u8>>;

/// The revision to read, and the viewer's rights.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadContext {
    /// The revision to read; 0 means the latest.
    pub(crate) revision: i64,
    /// Whether the viewer may read all keys.
    pub(crate) all: bool,
}

/// Decodes a binary query parameter: `from` (a page cursor) or `raw` (a key or a prefix).
pub(super) fn named(name: &str, query: Option<&str>) -> Option<Vec<u8>> {
    let value = query?.split('&').find_map(|it| it.strip_prefix(name)?.strip_prefix('='))?;
    CURSOR.decode(value).ok()
}

/// Returns one page of the keys that have this prefix, without their values, and a cursor for
/// the next page.
pub(super) fn list(prefix: &[u8], from: Option<&[u8]>, at: ReadContext, store: &Store) -> Value {
    // The API rejects an empty key, so a range over all keys starts at "\0".
    let first = if prefix.is_empty() { b"\0".as_slice() } else { prefix };
    let request = RangeRequest {
        key: from.unwrap_or(first).to_vec().into(),
        range_end: prefix_end(prefix).into(),
        revision: at.revision,
        limit: KEYS_MAX,
        keys_only: true,
        ..RangeRequest::default()
    };
    read(store, &request, at)
}

/// Adds the leases to a page of keys.
pub(super) fn with_leases(mut page: Value, store: &Store) -> Value {
    if page["error"].is_null() {
        let leases = store.leases().take(LEASES_MAX);
        page["leases"] = leases.map(|(id, ttl)| lease(id, ttl, store)).collect();
        page["leases_total"] = store.leases().len().into();
    }
    page
}

fn lease(id: LeaseId, ttl: i64, store: &Store) -> Value {
    let keys = store.lease_keys(id);
    let total = keys.len();
    let first = keys.take(LEASE_KEYS_MAX).map(text);
    json!({ "id": format!("{:x}", id.0), "ttl": ttl, "keys": first.collect::<Vec<_>>(), "keys_total": total })
}

/// Decodes UTF-8, replacing invalid bytes.
pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns a key and its value at the given revision.
pub(super) fn one(key: &[u8], at: ReadContext, store: &Store) -> Value {
    let key = key.to_vec().into();
    read(store, &RangeRequest { key, revision: at.revision, ..RangeRequest::default() }, at)
}

const LOCKED: &str = "etcd authentication is on, so only users who may take a backup can see keys: admins of this \
    port (`admin_access`) or, if that is not set, anyone who connects over loopback.";

/// The error to return if the viewer may not see keys.
pub(super) fn locked(store: &Store, all: bool) -> Option<Value> {
    (store.auth().is_enabled() && !all).then(|| json!({ "error": LOCKED, "locked": true }))
}

fn read(store: &Store, request: &RangeRequest, at: ReadContext) -> Value {
    if let Some(locked) = locked(store, at.all) {
        return locked;
    }
    let found = match store.range(request) {
        Ok(found) => found,
        Err(refusal) => return json!({ "error": refusal.to_string() }),
    };
    let last = if found.more { found.kvs.last() } else { None };
    // The next page starts at the smallest possible key after the last key on this page.
    let next = last.map(|last| CURSOR.encode([&last.key[..], b"\0"].concat()));
    json!({
        "revision": store.revision().0,
        "compacted": store.compacted().0,
        "count": found.count,
        "keys": found.kvs.iter().map(key_value).collect::<Vec<_>>(),
        "next": next,
    })
}

fn key_value(kv: &KeyValue) -> Value {
    let shown = &kv.value[..kv.value.len().min(VALUE_BYTES_MAX)];
    let is_text = std::str::from_utf8(&kv.key).is_ok();
    json!({
        "key": text(&kv.key), "is_text": is_text, "raw": (!is_text).then(|| CURSOR.encode(&kv.key)),
        "create_revision": kv.create_revision, "mod_revision": kv.mod_revision,
        "version": kv.version, "lease": format!("{:x}", kv.lease),
        "value": BASE64.encode(shown), "value_bytes": kv.value.len(),
    })
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{LogIndex, NodeId, RequestId, StateMachine, WireWriter};
    use quorate_etcd::command::{AuthChange, Body, Command};
    use quorate_etcd::messages::etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
        PutRequest,
    };
    use quorate_etcd::server::{Server, ServerConfig};

    use super::super::watches::watches;
    use super::*;

    fn apply(store: &mut Store, at: u64, body: Body) {
        let mut bytes = WireWriter::with_capacity(64);
        Command::of_server(body).encode(&mut bytes);
        store.apply(LogIndex(at), &bytes.finish(), &mut Vec::new());
    }

    fn put(key: &str, value: &str) -> Body {
        let key = key.to_string().into();
        let value = value.to_string().into();
        Body::Put(PutRequest { key, value, ..Default::default() })
    }

    fn filled() -> Store {
        let mut store = Store::default();
        for (at, (key, value)) in (1..).zip([("a/1", "x"), ("a/2", "y"), ("b", "z"), ("a/1", "xx")])
        {
            apply(&mut store, at, put(key, value));
        }
        store
    }

    const fn at(revision: i64) -> ReadContext {
        ReadContext { revision, all: false }
    }

    fn listed_from(prefix: &str, from: &Cursor, at: ReadContext, store: &Store) -> Value {
        with_leases(list(prefix.as_bytes(), from.as_deref(), at, store), store)
    }

    fn listed(prefix: &str, revision: i64, store: &Store) -> Value {
        listed_from(prefix, &None, at(revision), store)
    }

    fn keys(shown: &Value) -> Vec<&str> {
        shown["keys"].as_array().unwrap().iter().map(|kv| kv["key"].as_str().unwrap()).collect()
    }

    #[test]
    fn keys_are_listed_by_prefix_and_read_at_a_revision() {
        let store = filled();
        assert_eq!(keys(&listed("", 0, &store)), ["a/1", "a/2", "b"]);
        assert_eq!(keys(&listed("a/", 0, &store)), ["a/1", "a/2"]);
        assert_eq!(listed("a/", 0, &store)["count"], 2);
        assert_eq!(keys(&listed("a/", 2, &store)), ["a/1"]);
        assert_eq!(one(b"a/1", at(0), &store)["keys"][0]["value"], BASE64.encode("xx"));
        assert_eq!(one(b"a/1", at(4), &store)["keys"][0]["value"], BASE64.encode("x"));
        assert_eq!(one(b"c", at(0), &store)["keys"], json!([]));
    }

    /// Pagination returns exactly the keys that have the prefix, in order and without duplicates.
    #[test]
    fn pagination_returns_every_key_once() {
        let mut store = Store::default();
        let names: Vec<String> = (0..250).map(|at| format!("a/{at:03}")).collect();
        for (at, name) in (1..).zip(names.iter().map(|name| &**name).chain(["b"])) {
            apply(&mut store, at, put(name, "x"));
        }
        let mut seen = Vec::new();
        let mut next = None;
        loop {
            let shown = listed_from("a/", &next, at(0), &store);
            seen.extend(keys(&shown).into_iter().map(str::to_string));
            let Some(cursor) = shown["next"].as_str() else { break };
            next = named("from", Some(&format!("from={cursor}")));
            assert!(next.is_some(), "{cursor}");
        }
        assert_eq!(seen, names);
    }

    /// A key that is not valid UTF-8 is listed both as lossy text and as exact bytes.
    #[test]
    fn a_non_utf8_key_is_read_by_its_raw_bytes() {
        let mut store = Store::default();
        let key = vec![b'a', 0xff].into();
        let put = PutRequest { key, value: b"x".to_vec().into(), ..Default::default() };
        apply(&mut store, 1, Body::Put(put));
        let shown = listed("a", 0, &store);
        let raw = shown["keys"][0]["raw"].as_str().unwrap();
        let key = named("raw", Some(&format!("raw={raw}"))).unwrap();
        assert_eq!(one(&key, at(0), &store)["keys"][0]["value"], BASE64.encode("x"));
    }

    /// Reading keys without an etcd password requires permission to back up the whole store.
    #[test]
    fn only_admins_see_keys_when_authentication_is_enabled() {
        let mut store = filled();
        let name = "root".to_string();
        let role = "root".to_string();
        let user = "root".to_string();
        let hashed_password = "x".to_string();
        let changes = [
            AuthChange::UserAdd(AuthUserAddRequest {
                name: name.clone(),
                hashed_password,
                ..Default::default()
            }),
            AuthChange::RoleAdd(AuthRoleAddRequest { name }),
            AuthChange::UserGrantRole(AuthUserGrantRoleRequest { user, role }),
            AuthChange::Enable(AuthEnableRequest::default()),
        ];
        for (at, change) in (10..).zip(changes) {
            apply(&mut store, at, Body::Auth(change));
        }
        assert!(store.auth().is_enabled());
        let shown = listed("", 0, &store);
        assert!(shown["locked"] == true && shown["keys"].is_null(), "{shown}");
        assert!(one(b"b", at(0), &store)["keys"].is_null());
        let server = Server::new(ServerConfig::new(NodeId(1), RequestId(1)), 1);
        assert_eq!(watches("", false, &store, &server)["locked"], true);
        assert_eq!(watches("", true, &store, &server)["total"], 0);
        let admin = ReadContext { revision: 0, all: true };
        assert_eq!(keys(&listed_from("", &None, admin, &store)).len(), 3);
        assert_eq!(one(b"b", admin, &store)["keys"][0]["value"], BASE64.encode("z"));
    }

    #[test]
    fn a_future_revision_is_an_error() {
        let shown = listed("", 99, &filled());
        assert!(shown["error"].as_str().is_some_and(|error| error.contains("future")), "{shown}");
    }
}
