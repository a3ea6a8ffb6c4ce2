//! Tests paused servers, locks and leases on real processes.

use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;

use quorate_client::kv::{Kv, KvError, pb, v3electionpb, v3lockpb};
use quorate_etcd::command::AuthChange;
use quorate_etcd::server::Request;
use rustix::process::Signal;

use super::clients::{client, run};
use super::cluster::{Cluster, ended, signal, until};
use crate::{binary, quorate};

const LOCK: &str = "/v3lockpb.Lock/Lock";

async fn until_async(mut condition: impl AsyncFnMut() -> bool) {
    while !condition().await {
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
}

fn endpoint(node: &serde_json::Value) -> String {
    node["etcd"].as_str().unwrap().to_string()
}

async fn lease(kv: &Kv) -> i64 {
    lease_of(kv, 60).await
}

async fn lease_of(kv: &Kv, ttl: i64) -> i64 {
    kv.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await.unwrap().id
}

async fn lock(kv: Kv, name: &'static str, lease: i64) -> Result<v3lockpb::LockResponse, KvError> {
    kv.once(LOCK, &v3lockpb::LockRequest { name: name.into(), lease }).await
}

/// The keys in a lock's queue.
async fn queue(kv: &Kv, name: &str) -> Vec<quorate_client::kv::mvccpb::KeyValue> {
    let key = format!("{name}/").into();
    let range_end = format!("{name}0").into();
    kv.range(pb::RangeRequest { key, range_end, ..Default::default() }).await.unwrap().kvs
}

/// KV-3: a paused server accepts connections but never answers. New calls, including blocking ones,
/// fail over to the next server. Pending calls fail.
#[test]
fn the_client_fails_over_from_a_paused_server() {
    let cluster = Cluster::start(3);
    let leader = cluster.status()[0]["groups"][1]["leader"].clone();
    let mut nodes = cluster.nodes();
    nodes.sort_by_key(|node| node["id"] == leader);
    let pid = nodes[0]["pid"].as_u64().unwrap();
    let servers: Vec<String> = nodes.iter().map(endpoint).collect();
    run(async {
        let kv = client(&servers);
        let everything =
            pb::WatchCreateRequest { key: "w".into(), ..pb::WatchCreateRequest::default() };
        let mut watching = kv.watch(everything.clone()).await.unwrap();
        assert!(watching.next().await.unwrap().unwrap().created);
        signal(pid, Signal::STOP);
        let next = watching.next().await.unwrap();
        assert!(matches!(next, Err(KvError::Unreachable(_))), "{next:?}");

        let kv = client(&servers);
        let method = "/etcdserverpb.Maintenance/Status";
        let status: pb::StatusResponse = kv.once(method, &pb::StatusRequest {}).await.unwrap();
        assert_ne!(status.header.unwrap().member_id, nodes[0]["id"].as_u64().unwrap());
        let kv = client(&servers);
        assert!(kv.watch(everything).await.unwrap().next().await.unwrap().unwrap().created);
        let kv = client(&servers);
        let lease = lease(&kv).await;
        assert_eq!(kv.keep_alive(lease).await.unwrap().next().await.unwrap().unwrap().ttl, 60);
        let kv = client(&servers);
        lock(kv, "l", lease).await.unwrap();
        signal(pid, Signal::CONT);
    });
}

/// KV-8: a cancelled call is removed from the lock's queue. A late cancellation does not affect the
/// same client's next call.
#[test]
fn only_cancelling_the_latest_lock_call_removes_its_queue_entry() {
    let cluster = Cluster::start(3);
    run(async {
        let clients: Vec<Kv> =
            cluster.nodes().iter().map(|node| client(&[endpoint(node)])).collect();
        let kv = &clients[0];
        let holder = lease(kv).await;
        let other = lease(kv).await;
        lock(kv.clone(), "l", holder).await.unwrap();

        let waiting = tokio::spawn(lock(kv.clone(), "l", other));
        until_async(async || queue(kv, "l").await.len() == 2).await;
        waiting.abort();
        until_async(async || queue(kv, "l").await.len() == 1).await;

        let first = tokio::spawn(lock(kv.clone(), "l", other));
        until_async(async || queue(kv, "l").await.len() == 2).await;
        let second = tokio::spawn(lock(clients[1].clone(), "l", other));
        until_async(async || queue(kv, "l").await.iter().any(|place| place.version == 2)).await;
        first.abort();
        // The server sees the first call's cancellation before it answers this request.
        let also_waiting = lease(kv).await;
        let third = tokio::spawn(lock(kv.clone(), "l", also_waiting));
        until_async(async || queue(kv, "l").await.len() == 3).await;
        kv.lease_revoke(holder).await.unwrap();
        let locked = second.await.unwrap().unwrap();
        assert!(queue(kv, "l").await.iter().any(|place| place.key == locked.key));
        third.abort();
    });
}

/// KV-1: a process that hangs while it waits keeps its call open, but stops renewing its lease.
/// When the lease expires, the process's queue entry and its other keys are deleted.
#[test]
fn a_lease_expires_while_its_client_waits_for_its_turn() {
    let cluster = Cluster::start(1);
    run(async {
        let kv = client(&[endpoint(&cluster.nodes()[0])]);
        let holder = lease(&kv).await;
        lock(kv.clone(), "l", holder).await.unwrap();
        let hung = lease_of(&kv, 2).await;
        let service = pb::PutRequest { key: "s/a".into(), lease: hung, ..Default::default() };
        kv.put(service).await.unwrap();
        let mut locking = tokio::spawn(lock(kv.clone(), "l", hung));
        let campaign =
            v3electionpb::CampaignRequest { name: "l".into(), lease: hung, ..Default::default() };
        let electing = kv.clone();
        let mut electing = tokio::spawn(async move {
            let method = "/v3electionpb.Election/Campaign";
            electing.once::<v3electionpb::CampaignResponse>(method, &campaign).await
        });
        until_async(async || queue(&kv, "l").await.len() == 2).await;
        until_async(async || queue(&kv, "l").await.len() == 1 && queue(&kv, "s").await.is_empty())
            .await;
        assert!(!locking.is_finished() && !electing.is_finished(), "the calls are open");
        kv.lease_revoke(holder).await.unwrap();
        for ended in [(&mut locking).await.unwrap().err(), (&mut electing).await.unwrap().err()] {
            let ended = ended.expect("it has no place any more").to_string();
            assert!(ended.contains("session is expired"), "{ended}");
        }
    });
}

/// If the lease is lost, the lock is lost too, so the command is stopped.
#[test]
fn a_command_does_not_outlive_its_lock() {
    let cluster = Cluster::start(1);
    let servers = endpoint(&cluster.nodes()[0]);
    let file = cluster.directory.path.join("pid");
    let script = format!("echo $$ > {0}.new; mv {0}.new {0}; exec sleep 600", file.display());
    let kv = |words: &[&str]| quorate(&[&["kv", "--servers", &servers], words].concat());
    std::thread::scope(|scope| {
        let holding = scope.spawn(|| kv(&["lock", "backup", "--", "sh", "-c", &script]));
        until("the command runs", || file.exists());
        let pid = std::fs::read_to_string(&file).unwrap().trim().parse().unwrap();
        let leases = kv(&["lease", "ls"]).stdout;
        assert_eq!(kv(&["lease", "revoke", leases.trim()]).code, 0);
        let ran = holding.join().unwrap();
        assert!(ran.code == 2 && ran.stderr.contains("the lock is lost"), "{ran:?}");
        assert!(ended(pid), "the command runs on");
    });
}

/// Starts a script under a lock of `kv` or `zk`.
fn under_lock(cluster: &Cluster, service: &str, script: &str) -> Child {
    let (servers, options) = match service {
        "kv" => (endpoint(&cluster.nodes()[0]), &["--ttl", "5"][..]),
        _ => (cluster.servers(), &[][..]),
    };
    let mut command = binary();
    command.args([service, "--servers", &servers, "lock", "/nightly"]).args(options);
    command.args(["--", "sh", "-c", script]).current_dir(&cluster.directory.path);
    command.stdin(Stdio::piped()).spawn().unwrap()
}

/// Starts a command with a daemon that ignores signals. Returns `quorate` and the daemon's id.
fn daemon_under_lock(cluster: &Cluster, service: &str) -> (Child, u64) {
    let file = cluster.directory.path.join(service);
    _ = std::fs::remove_file(&file);
    let daemon = format!("trap \"\" INT TERM; echo $$ > {service}.new; mv {service}.new {service}");
    let holder = under_lock(
        cluster,
        service,
        &format!("(setsid sh -c '{daemon}; exec sleep 100' &); sleep 100"),
    );
    until("the daemon runs", || file.exists());
    (holder, std::fs::read_to_string(file).unwrap().trim().parse().unwrap())
}

#[test]
fn the_next_holder_finds_no_process_of_one_that_got_a_signal() {
    let cluster = Cluster::start(1);
    for (service, how, code) in [
        ("kv", Signal::TERM, Some(1)),
        ("zk", Signal::INT, Some(1)),
        ("kv", Signal::KILL, None),
        ("kv", Signal::STOP, Some(2)),
    ] {
        let (mut first, daemon) = daemon_under_lock(&cluster, service);
        signal(first.id().into(), how);
        let next = under_lock(&cluster, service, &format!("! test -e /proc/{daemon}")).wait();
        signal(first.id().into(), Signal::CONT);
        assert!(
            next.unwrap().success(),
            "{service} {how:?}: the daemon ran beside the next holder"
        );
        assert_eq!(first.wait().unwrap().code(), code, "{service} {how:?}");
    }
}

#[test]
fn a_command_ends_if_no_server_confirms_its_lock() {
    let cluster = Cluster::start(1);
    let holders = ["kv", "zk"].map(|service| daemon_under_lock(&cluster, service));
    let server = cluster.nodes()[0]["pid"].as_u64().unwrap();
    signal(server, Signal::STOP);
    until("the daemons have ended", || holders.iter().all(|(_, daemon)| ended(*daemon)));
    signal(server, Signal::CONT);
    for (mut holder, _) in holders {
        assert_eq!(holder.wait().unwrap().code(), Some(2));
    }
}

#[test]
fn a_command_reads_its_input_and_its_lock_lasts_for_its_background_processes() {
    let cluster = Cluster::start(1);
    for service in ["kv", "zk"] {
        let script = format!("read line; (sleep 0.5; echo $line > {service}) &");
        let mut holder = under_lock(&cluster, service, &script);
        holder.stdin.take().unwrap().write_all(b"typed\n").unwrap();
        assert!(holder.wait().unwrap().success());
        let written = std::fs::read_to_string(cluster.directory.path.join(service));
        assert_eq!(written.unwrap(), "typed\n");
    }
    let ran = quorate(&["zk", "--servers", &cluster.servers(), "lock", "/l", "--", "no-such"]);
    assert!(ran.code == 64 && ran.stderr.contains("No such file"), "{ran:?}");
}

/// `--user` applies to every server.
#[test]
fn status_needs_credentials_when_auth_is_enabled() {
    let cluster = Cluster::start(1);
    let servers = endpoint(&cluster.nodes()[0]);
    run(async {
        let kv = client(std::slice::from_ref(&servers));
        let name = "root".to_string();
        let password = "secret".to_string();
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        for change in [
            AuthChange::UserAdd(add),
            AuthChange::UserGrantRole(grant),
            AuthChange::Enable(pb::AuthEnableRequest {}),
        ] {
            kv.call(Request::AuthChange(change)).await.unwrap();
        }
    });
    let status =
        |user: &[&str]| quorate(&[&["kv", "--servers", &servers, "status"], user].concat());
    let known = status(&["--user", "root:secret"]);
    assert!(known.code == 0 && known.stdout.contains("leader"), "{known:?}");
    let unknown = status(&[]);
    assert!(unknown.code == 1 && unknown.stdout.contains("user name is empty"), "{unknown:?}");
}
