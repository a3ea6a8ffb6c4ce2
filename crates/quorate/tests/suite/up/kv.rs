//! Tests the key/value service on real processes, with the Rust library and plain HTTP.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use prost::Message;
use quorate_client::kv::pb::alarm_request::AlarmAction;
use quorate_client::kv::pb::range_request::{SortOrder, SortTarget};
use quorate_client::kv::{Kv, KvError, Options, Refusal, mvccpb, pb};
use quorate_etcd::grpc::frame;
use quorate_etcd::http2::{Connection, ErrorCode, Event, Field, Limits};
use quorate_etcd::messages::health::health_check_response::ServingStatus;
use quorate_etcd::messages::health::{HealthCheckRequest, HealthCheckResponse};

use super::clients::{client, exchange, run};
use super::cluster::{Cluster, kill, signal, until};
use crate::exits_with;

/// The number of puts that one client makes while nodes are being killed.
const PUTS: i64 = 400;

fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_string().into(),
        value: value.to_string().into(),
        ..Default::default()
    }
}

fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_string().into(), ..Default::default() }
}

fn values(kvs: &[mvccpb::KeyValue]) -> Vec<&[u8]> {
    kvs.iter().map(|kv| &kv.value[..]).collect()
}

/// KV-2, KV-8: an acknowledged write is visible at once on every server, and reaches its watchers.
#[test]
fn a_write_is_read_and_watched_at_every_server() {
    let cluster = Cluster::start(3);
    run(async {
        let clients: Vec<Kv> =
            cluster.addresses("etcd").into_iter().map(|endpoint| client(&[endpoint])).collect();
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let mut watching = clients[1].watch(create).await.unwrap();
        assert!(watching.next().await.unwrap().unwrap().created);
        for (at, writer) in clients.iter().enumerate() {
            let value = format!("v{at}");
            let revision = writer.put(put("k", &value)).await.unwrap().header.unwrap().revision;
            for reader in &clients {
                let read = reader.range(get("k")).await.unwrap();
                assert_eq!(values(&read.kvs), [value.as_bytes()]);
            }
            let response = watching.next().await.unwrap().unwrap();
            assert_eq!(response.header.unwrap().revision, revision);
            assert_eq!(response.events[0].kv.as_ref().unwrap().value, value);
        }
        let refused = clients[0].put(put("", "v")).await;
        let words = refused.unwrap_err().to_string();
        assert_eq!(words, "etcdserver: key is not provided", "KV-9");
    });
}

/// KV-3, KV-4, KV-6: each write takes effect once while nodes are killed and restarted. The key's version counts the
/// writes.
#[test]
fn each_write_takes_effect_once_while_nodes_are_killed() {
    let cluster = Cluster::start(3);
    let directory = cluster.directory.path.display().to_string();
    run(async {
        let kv = client(&cluster.addresses("etcd"));
        for at in 1..=PUTS {
            if at % 100 == 50 {
                kill(cluster.nodes()[(at / 100) as usize % 3]["pid"].as_u64().unwrap());
            }
            if at % 100 == 90 {
                let id = ((at / 100) % 3 + 1).to_string();
                let words = ["node", "start", "--dir", &directory, &id];
                exits_with(0, &words);
            }
            kv.put(put("counter", &at.to_string())).await.unwrap();
        }
        let read = kv.range(get("counter")).await.unwrap();
        assert_eq!(read.kvs[0].version, PUTS, "a write was lost or doubled");
        assert_eq!(values(&read.kvs), [PUTS.to_string().as_bytes()]);
    });
}

/// KV-5, KV-9: a server without a majority acknowledges nothing, and reports an unknown outcome.
#[test]
fn a_minority_acknowledges_nothing() {
    let cluster = Cluster::start(3);
    let nodes = cluster.nodes();
    run(async {
        let endpoint = nodes[0]["etcd"].as_str().unwrap().to_string();
        let options = Options { patience: Duration::from_secs(3), ..Options::default() };
        let kv = Kv::new(&[endpoint], options).unwrap();
        kv.put(put("before", "1")).await.unwrap();
        nodes[1..].iter().for_each(|node| kill(node["pid"].as_u64().unwrap()));
        assert_eq!(kv.put(put("after", "1")).await.unwrap_err(), KvError::Unknown);
        assert!(kv.range(get("before")).await.is_err(), "a linearizable read without a majority");
        let local = pb::RangeRequest { serializable: true, ..get("before") };
        assert_eq!(values(&kv.range(local).await.unwrap().kvs), [b"1"]);
    });
}

/// KV-8, KV-9: an alarm blocks puts. The command line lists and disarms it.
#[test]
fn an_alarm_is_listed_and_disarmed() {
    let cluster = Cluster::start(1);
    let server = cluster.address(1, "etcd");
    let alarm = |words: &[&str]| {
        let ran = exits_with(0, &[&["kv", "--servers", &server, "alarm"], words].concat());
        (ran.stdout.trim().to_string(), ran.stderr)
    };
    let quiet = alarm(&["list"]);
    assert!(quiet.0.is_empty() && quiet.1.contains("no alarm"), "{quiet:?}");
    run(async {
        let kv = client(std::slice::from_ref(&server));
        let action = AlarmAction::Activate.into();
        let alarm = pb::AlarmType::Nospace.into();
        kv.alarm(pb::AlarmRequest { action, member_id: 1, alarm }).await.unwrap();
        assert_eq!(kv.put(put("k", "v")).await, Err(KvError::Refused(Refusal::NoSpace)));
    });
    assert_eq!(alarm(&["list"]).0, "n1 NOSPACE");
    assert_eq!(alarm(&["disarm", "--json"]).0, r#"{"alarms":[{"alarm":"NOSPACE","member":1}]}"#);
    assert_eq!(alarm(&["list", "--json"]).0, r#"{"alarms":[]}"#);
    run(async { client(std::slice::from_ref(&server)).put(put("k", "v")).await.unwrap() });
}

/// KV-1, KV-7: a multi-megabyte range read is complete and sorted. It reflects a single revision
/// despite concurrent writes.
#[test]
fn a_large_range_is_read_at_a_single_revision() {
    let cluster = Cluster::start(1);
    run(async {
        let kv = client(&cluster.addresses("etcd"));
        let value = "x".repeat(64 << 10);
        for at in 0..100 {
            kv.put(put(&format!("large/{at:03}"), &value)).await.unwrap();
        }
        let all = pb::RangeRequest {
            key: "large/".into(),
            range_end: "large0".into(),
            ..Default::default()
        };
        let writer = kv.clone();
        let writing = tokio::spawn(async move {
            for at in 0..50 {
                writer.put(put(&format!("large/{at:03}"), "new")).await.unwrap();
            }
        });
        let read = kv.range(all.clone()).await.unwrap();
        writing.await.unwrap();
        let revision = read.header.unwrap().revision;
        assert_eq!((read.kvs.len(), read.count, read.more), (100, 100, false));
        assert!(read.kvs.iter().all(|kv| kv.mod_revision <= revision), "newer than {revision}");
        assert!(read.kvs.is_sorted_by_key(|kv| kv.key.clone()));
        let newest = read.kvs.iter().map(|kv| kv.mod_revision).max();
        assert_eq!(newest, Some(revision), "what was written at {revision} is missing");

        // A range in descending key order is also sent in pieces. A range sorted by value is sent
        // all at once.
        let sorted = async |sort_order: SortOrder, sort_target: SortTarget| {
            let sort_order = sort_order.into();
            let sort_target = sort_target.into();
            kv.range(pb::RangeRequest { sort_order, sort_target, ..all.clone() }).await.unwrap().kvs
        };
        let up = sorted(SortOrder::None, SortTarget::Key).await;
        let down = sorted(SortOrder::Descend, SortTarget::Key).await;
        assert!(up.iter().rev().eq(&down));
        let by_value = sorted(SortOrder::Ascend, SortTarget::Value).await;
        assert!(by_value.len() == 100 && by_value.is_sorted_by_key(|kv| kv.value.clone()));
    });
}

/// KV-1, KV-8: a large range can be streamed in separate messages. The last one has the totals.
#[test]
fn range_stream_splits_a_large_range_into_several_messages() {
    let cluster = Cluster::start(1);
    run(async {
        let kv = client(&cluster.addresses("etcd"));
        let value = "x".repeat(64 << 10);
        for at in 0..50 {
            kv.put(put(&format!("large/{at:03}"), &value)).await.unwrap();
        }
        for limit in [0, 30, 1] {
            let request = pb::RangeRequest { range_end: "large0".into(), limit, ..get("large/") };
            let whole = kv.range(request.clone()).await.unwrap();
            let method = "/etcdserverpb.KV/RangeStream";
            let mut stream = kv.begin::<pb::RangeStreamResponse>(method, &request).await.unwrap();
            let mut parts = Vec::new();
            while let Some(part) = stream.next().await {
                parts.push(part.unwrap().range_response.unwrap());
            }
            let last = parts.last().unwrap();
            assert_eq!((last.header, last.count, last.more), (whole.header, 50, limit > 0));
            assert!(parts.iter().rev().skip(1).all(|part| part.header.is_none()));
            assert_eq!(parts.len() > 1, limit != 1);
            let kvs: Vec<_> = parts.into_iter().flat_map(|part| part.kvs).collect();
            assert!(kvs == whole.kvs, "limit {limit}");
        }
    });
}

/// KV-8: in a graceful shutdown, a node tells its clients to use another node, without failing their calls.
#[test]
fn graceful_shutdown_sends_goaway() {
    let cluster = Cluster::start(3);
    let node = cluster.nodes().remove(0);
    let mut socket = TcpStream::connect(node["etcd"].as_str().unwrap()).unwrap();
    let limits =
        Limits { streams: 0, stream_window_bytes: 1 << 16, connection_window_bytes: 1 << 16 };
    let mut http = Connection::client(limits);
    let mut next = |http: &mut Connection| loop {
        if let Some(event) = http.next_event() {
            return Some(event);
        }
        socket.write_all(http.pending()).unwrap();
        http.wrote(http.pending().len());
        let mut bytes = [0; 4096];
        match socket.read(&mut bytes).unwrap() {
            0 => return None,
            read => http.receive(&bytes[..read]),
        }
    };
    let fields = [
        Field::new(":method", b"POST"),
        Field::new(":scheme", b"http"),
        Field::new(":path", b"/etcdserverpb.KV/Range"),
        Field::new(":authority", b"test"),
        Field::new("content-type", b"application/grpc"),
    ];
    let call = http.open(&fields, false).unwrap();
    http.send_data(call, frame(&get("k").encode_to_vec()), true);
    let answered =
        |event: &Event| matches!(event, Event::Trailers { stream, .. } if *stream == call);
    while !answered(&next(&mut http).expect("an answer")) {}
    signal(node["pid"].as_u64().unwrap(), rustix::process::Signal::TERM);
    let received = next(&mut http);
    assert!(matches!(received, Some(Event::GoAway { code: ErrorCode::NO_ERROR })), "{received:?}");
}

/// KV-8: a health watch on an unknown service reports the service as unknown and stays open, as
/// gRPC's health protocol requires.
#[test]
fn the_health_of_an_unknown_service_can_be_watched() {
    let cluster = Cluster::start(1);
    run(async {
        let kv = client(&cluster.addresses("etcd"));
        for (service, expected) in
            [("", ServingStatus::Serving), ("nobody's", ServingStatus::ServiceUnknown)]
        {
            let request = HealthCheckRequest { service: service.to_string() };
            let method = "/grpc.health.v1.Health/Watch";
            let mut watching = kv.begin::<HealthCheckResponse>(method, &request).await.unwrap();
            assert_eq!(watching.next().await.unwrap().unwrap().status(), expected);
            let next = tokio::time::timeout(Duration::from_millis(100), watching.next()).await;
            assert!(next.is_err(), "the stream stays open");
        }
    });
}

/// Sends a plain HTTP request, and returns the response.
fn ask(endpoint: &str, head: &str, body: &str) -> String {
    let length = body.len();
    let rest =
        format!("Host: {endpoint}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
    exchange(endpoint, &format!("{head}\r\n{rest}"))
}

/// KV-8: peer traffic and send failures are counted, since etcd's dashboard and alerts use them.
#[test]
fn traffic_between_members_is_counted() {
    let cluster = Cluster::start(3);
    let endpoints = cluster.addresses("etcd");
    let count = |endpoint: &String, series: &str| -> u64 {
        let metrics = ask(endpoint, "GET /metrics HTTP/1.1", "");
        let mut lines = metrics.lines();
        let found = lines.find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
        found.unwrap_or_default()
    };
    let sent = r#"etcd_network_peer_sent_bytes_total{To="3"}"#;
    let received = r#"etcd_network_peer_received_bytes_total{From="3"}"#;
    let failed = r#"etcd_network_peer_sent_failures_total{To="3"}"#;
    let others = &endpoints[..2];
    until("bytes are counted", || {
        others.iter().all(|other| count(other, sent) > 0 && count(other, received) > 0)
    });
    let before: u64 = others.iter().map(|other| count(other, failed)).sum();
    kill(cluster.nodes()[2]["pid"].as_u64().unwrap());
    until("failures are counted", || {
        others.iter().map(|other| count(other, failed)).sum::<u64>() > before
    });
}

/// KV-8: the etcd port also serves plain HTTP health probes and the JSON gateway.
#[test]
fn probes_and_json_are_answered_on_the_same_port() {
    let cluster = Cluster::start(1);
    let endpoint = cluster.address(1, "etcd");
    let ask = |head: &str, body: &str| ask(&endpoint, head, body);
    until("it is healthy", || ask("GET /health HTTP/1.1", "").contains(r#"{"health":"true""#));
    assert!(ask("GET /version HTTP/1.1", "").contains("etcdserver"));
    assert!(ask("GET /nothing HTTP/1.1", "").starts_with("HTTP/1.1 404"));
    assert!(ask("GET /v3/nothing HTTP/1.1", "").contains(r#""message":"Not Found""#));
    let ready = ask("GET /readyz?verbose&exclude=data_corruption HTTP/1.1", "");
    let checks = "[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    assert!(ready.ends_with(checks) && !ready.contains("data_corruption"), "{ready}");
    assert!(ask("GET /livez/serializable_read HTTP/1.1", "").ends_with("\r\n\r\nok\n"));
    let put = ask("POST /v3/kv/put HTTP/1.1", r#"{"key":"Zm9v","value":"YmFy"}"#);
    assert!(put.contains(r#""revision":"2""#), "{put}");
    let range = ask("POST /v3/kv/range HTTP/1.1", r#"{"key":"Zm9v"}"#);
    assert!(range.contains(r#""value":"YmFy""#), "{range}");
    let page = "POST /v3/kv/range HTTP/1.1\r\nOrigin: http://evil.example";
    assert!(ask(page, r#"{"key":"Zm9v"}"#).starts_with("HTTP/1.1 403"));
    let key = ask("POST /v3/kv/range HTTP/1.1", r#"{"key":""}"#);
    assert!(key.starts_with("HTTP/1.1 400") && key.contains("key is not provided"), "{key}");
    run(async { client(std::slice::from_ref(&endpoint)).range(get("foo")).await.unwrap() });
    let metrics = ask("GET /metrics HTTP/1.1", "");
    let range = r#"grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
    for line in [
        "etcd_server_has_leader 1".to_string(),
        "etcd_server_leader_changes_seen_total 1".to_string(),
        "etcd_server_proposals_failed_total 0".to_string(),
        format!(r#"grpc_server_handled_total{{grpc_code="OK",{range}}} 1"#),
    ] {
        assert!(metrics.contains(&format!("\n{line}\n")), "{line}: {metrics}");
    }
}
