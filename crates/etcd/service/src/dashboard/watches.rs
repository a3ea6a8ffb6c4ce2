//! Dashboard view of watches. A member knows only its own clients' watches, so the dashboard queries every member. The
//! access rules are the same as for keys.

use quorate_etcd::server::Server;
use quorate_etcd::store::Store;
use quorate_etcd::{KeyRange, prefix_end};
use serde_json::{Value, json};

use super::keys::{locked, text};

/// The maximum number of watched ranges to list per member.
const LISTED_MAX: usize = 100;
/// Watched keys are truncated to this length, so the response fits in one RPC.
const KEY_BYTES_MAX: usize = 256;

/// Lists the watched keys and ranges on this node that overlap a prefix, along with the number of
/// watches on each.
pub(super) fn watches(prefix: &str, all: bool, store: &Store, server: &Server) -> Value {
    if let Some(locked) = locked(store, all) {
        return locked;
    }
    let end = prefix_end(prefix.as_bytes());
    let asked = KeyRange::of(prefix.as_bytes(), &end);
    let mut watches = Vec::new();
    let mut total = 0;
    let met = server.watched().filter(|(key, end, _)| KeyRange::of(key, end).meets(&asked));
    for (key, end, count) in met {
        total += count;
        if watches.len() < LISTED_MAX {
            watches.push(range(key, end, count));
        }
    }
    json!({ "watches": watches, "total": total })
}

fn range(key: &[u8], end: &[u8], count: usize) -> Value {
    let is_prefix = !end.is_empty() && prefix_end(key) == end;
    json!({ "key": brief(key), "end": brief(end), "is_prefix": is_prefix, "count": count })
}

fn brief(key: &[u8]) -> String {
    match key.get(..KEY_BYTES_MAX) {
        Some(first) if first.len() < key.len() => text(first) + "…",
        _ => text(key),
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{NodeId, RequestId, Service, ServiceInput, Time};
    use quorate_etcd::messages::etcdserverpb as pb;
    use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
    use quorate_etcd::server as etcd;

    use super::*;

    /// Creates a server with one client, which watches these keys and ranges.
    fn watching(watched: &[(&str, &str)]) -> etcd::Server {
        let config = etcd::ServerConfig::new(NodeId(1), RequestId(1));
        let mut server = etcd::Server::new(config, 1);
        let stream = etcd::StreamId(1);
        let creates = watched.iter().map(|(key, end)| {
            let key = key.to_string().into();
            let range_end = end.to_string().into();
            let create = pb::WatchCreateRequest { key, range_end, ..Default::default() };
            let request_union = Some(RequestUnion::CreateRequest(create));
            etcd::ClientRequest::Watch { stream, request: pb::WatchRequest { request_union } }
        });
        let opened = etcd::ClientRequest::WatchOpened { stream, context: Default::default() };
        for request in std::iter::once(opened).chain(creates) {
            let input = ServiceInput::Requested(request);
            server.step(Time::ZERO, input, &Store::default(), &mut Vec::new());
        }
        server
    }

    fn keys(json_answer: &Value) -> Vec<&str> {
        let watches = json_answer["watches"].as_array().unwrap();
        watches.iter().map(|watch| watch["key"].as_str().unwrap()).collect()
    }

    #[test]
    fn watches_that_overlap_a_prefix_are_listed() {
        let server = watching(&[("a/1", ""), ("a/1", ""), ("b", ""), ("a/", "a0"), ("\0", "\0")]);
        let json_answer = |prefix: &str| watches(prefix, false, &Store::default(), &server);
        assert_eq!(keys(&json_answer("")), ["a/1", "b", "\0", "a/"]);
        assert_eq!(json_answer("")["total"], 5);
        assert_eq!(keys(&json_answer("a/")), ["a/1", "\0", "a/"]);
        assert_eq!(json_answer("a/")["watches"][0]["count"], 2);
        assert_eq!(keys(&json_answer("a/2")), ["\0", "a/"]);
    }

    /// The response fits in one RPC, regardless of the number and length of keys.
    #[test]
    fn the_watch_list_is_bounded_in_count_and_size() {
        let names: Vec<String> =
            (0..300).map(|at| format!("{at:03}{}", "\u{1}".repeat(4_000))).collect();
        let watched: Vec<_> = names.iter().map(|name| (name.as_str(), "\0")).collect();
        let json_answer = watches("", false, &Store::default(), &watching(&watched));
        assert_eq!((keys(&json_answer).len(), &json_answer["total"]), (LISTED_MAX, &json!(300)));
        assert!(json_answer.to_string().len() < quorate_node::rpc::BODY_BYTES_MAX / 2);
    }
}
