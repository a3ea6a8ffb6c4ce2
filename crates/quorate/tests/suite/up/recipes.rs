//! Tests the client library's recipes against clusters of real processes. Some tests kill nodes
//! while the recipes run (ZK-14 to ZK-16).
#![allow(
    clippy::print_stdout,
    reason = "the figures of the herd and of the counter are told with --nocapture"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use quorate_client::recipes::{
    Barrier, Choice, Counter, DoubleBarrier, Election, Group, Held, Lock, Queue, ReadyConfig,
    Sharing, SimpleLock,
};
use quorate_client::{Acl, Client, CreateMode, Options, Zxid};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::clients::{TIMEOUT, exchange, run};
use super::cluster::{Cluster, kill};
use crate::quorate;

async fn connect(cluster: &Cluster) -> Client {
    connect_to(&cluster.servers()).await
}

async fn connect_to(servers: &str) -> Client {
    let servers: Vec<&str> = servers.split(',').collect();
    let options = Options { patience: TIMEOUT, ..Options::default() };
    Client::connect(&servers, options).await.unwrap()
}

async fn connect_many(cluster: &Cluster, count: usize) -> Vec<Client> {
    let mut clients = Vec::new();
    for _ in 0..count {
        clients.push(connect(cluster).await);
    }
    clients
}

/// Starts a thread that kills and restarts the current leader up to `kills` times.
fn storm(cluster: &Cluster, kills: usize) -> std::thread::JoinHandle<()> {
    let directory = cluster.directory.path.display().to_string();
    std::thread::spawn(move || {
        for _ in 0..kills {
            std::thread::sleep(Duration::from_millis(400));
            let status = quorate(&["status", "--cluster", &directory, "--json"]).stdout;
            let status: serde_json::Value = serde_json::from_str(&status).unwrap();
            let leader =
                status["nodes"].as_array().unwrap().iter().find(|node| node["role"] == "leader");
            let Some(leader) = leader else { continue };
            kill(leader["pid"].as_u64().unwrap());
            std::thread::sleep(Duration::from_millis(300));
            quorate(&["node", "start", "--dir", &directory, &leader["id"].to_string()]);
        }
    })
}

#[test]
fn every_recipe_works_on_a_cluster_without_faults() {
    let cluster = Cluster::start(3);
    run(async {
        one_of_many_is_chosen(&cluster).await;
        readers_share_and_writers_do_not(&cluster).await;
        leaders_follow_each_other(&cluster).await;
        barriers_hold_and_open(&cluster).await;
        members_come_and_go(&cluster).await;
        a_hundred_contenders_count(&cluster).await;
        a_caller_who_goes_away_blocks_nobody(&cluster).await;
    });
}

/// ZK-14: when many clients race to create a znode, exactly one wins. The others learn the winner's
/// name.
async fn one_of_many_is_chosen(cluster: &Cluster) {
    let mut choosing = JoinSet::new();
    for (number, client) in connect_many(cluster, 20).await.into_iter().enumerate() {
        choosing.spawn(async move {
            let name = number.to_string();
            SimpleLock::new(&client, "/chosen")
                .choose(name.as_bytes())
                .await
                .map(|choice| (name, choice))
        });
    }
    let mut won = Vec::new();
    let mut reported_winners = BTreeSet::new();
    while let Some(chosen) = choosing.join_next().await {
        match chosen.unwrap().unwrap() {
            (name, Choice::Won(held)) => won.push((name, held)),
            (_, Choice::Lost(name)) => {
                reported_winners.insert(String::from_utf8(name).unwrap());
            }
        }
    }
    assert_eq!(won.len(), 1, "several won");
    assert_eq!(reported_winners, BTreeSet::from([won[0].0.clone()]));
}

/// ZK-16: readers share the lock, a writer holds it alone, and the queue is fair.
async fn readers_share_and_writers_do_not(cluster: &Cluster) {
    let clients = connect_many(cluster, 4).await;
    let locks: Vec<Lock> =
        clients.iter().map(|client| Lock::new(client, "/locks/shared")).collect();
    let first = locks[0].acquire_as(Sharing::Shared).await.unwrap();
    let second = locks[1].acquire_as(Sharing::Shared).await.unwrap();
    let writer = tokio::spawn({
        let lock = locks[2].clone();
        async move { lock.acquire().await.unwrap() }
    });
    while locks[3].contenders().await.unwrap() < 3 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(locks[3].try_acquire().await.unwrap().is_none());
    first.release().await.unwrap();
    assert!(!writer.is_finished(), "a writer is in with a reader");
    second.release().await.unwrap();
    let writer = writer.await.unwrap();
    assert_eq!(locks[3].contenders().await.unwrap(), 1);
    writer.release().await.unwrap();
    assert!(locks[3].try_acquire().await.unwrap().is_some());
}

/// ZK-16: the first candidate becomes the leader. When its session ends, the next candidate takes
/// over with a higher fencing token.
async fn leaders_follow_each_other(cluster: &Cluster) {
    let clients = connect_many(cluster, 3).await;
    let watching = Election::new(&clients[2], "/election");
    assert_eq!(watching.leader().await.unwrap(), None);
    let first = Election::new(&clients[0], "/election").lead(b"first").await.unwrap();
    let election = Election::new(&clients[1], "/election");
    let second = tokio::spawn(async move { election.lead(b"second").await.unwrap() });
    assert_eq!(watching.leader().await.unwrap(), Some((b"first".to_vec(), first.token())));
    clients[0].close().await.unwrap();
    let second = second.await.unwrap();
    assert!(second.token() > first.token());
    assert_eq!(watching.leader().await.unwrap(), Some((b"second".to_vec(), second.token())));
    first.lost().await;
}

/// ZK-16: a closed barrier blocks clients. A double barrier lets clients enter and leave only
/// together.
async fn barriers_hold_and_open(cluster: &Cluster) {
    let clients = connect_many(cluster, 5).await;
    let barrier = Barrier::new(&clients[0], "/barrier");
    barrier.close().await.unwrap();
    let waiting = tokio::spawn({
        let barrier = Barrier::new(&clients[1], "/barrier");
        async move { barrier.wait().await.unwrap() }
    });
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(!waiting.is_finished());
    barrier.open().await.unwrap();
    waiting.await.unwrap();

    for _ in 0..2 {
        let inside = Arc::new(AtomicU64::new(0));
        let mut together = JoinSet::new();
        for client in clients.clone() {
            let inside = inside.clone();
            together.spawn(async move {
                let mut barrier = DoubleBarrier::new(&client, "/double", 5);
                inside.fetch_add(1, Ordering::SeqCst);
                barrier.enter().await.unwrap();
                assert_eq!(inside.load(Ordering::SeqCst), 5, "in before all were there");
                barrier.leave().await.unwrap();
            });
        }
        while let Some(one) = together.join_next().await {
            one.unwrap();
        }
    }
}

/// ZK-16: a member disappears when it leaves or its session ends. Names are unique.
async fn members_come_and_go(cluster: &Cluster) {
    let clients = connect_many(cluster, 3).await;
    let group = Group::open(&clients[0], "/group").await.unwrap();
    let _one = group.join("one", b"").await.unwrap();
    let before = group.members().await.unwrap();
    let other = Group::open(&clients[1], "/group").await.unwrap();
    assert!(other.join("one", b"").await.is_err());
    let two = other.join("two", b"").await.unwrap();
    before.changed().await.unwrap();
    let both = group.members().await.unwrap();
    assert_eq!(both.names, BTreeSet::from(["one", "two"].map(str::to_owned)));
    clients[1].close().await.unwrap();
    both.changed().await.unwrap();
    assert_eq!(group.members().await.unwrap().names, BTreeSet::from(["one".to_owned()]));
    drop(two);
}

/// ZK-3, ZK-16: a hundred concurrent increments all finish, and none is lost.
async fn a_hundred_contenders_count(cluster: &Cluster) {
    let mut adding = JoinSet::new();
    for client in connect_many(cluster, 100).await {
        adding.spawn(async move {
            let mut counter = Counter::open(&client, "/counter").await.unwrap();
            counter.add(1).await.unwrap()
        });
    }
    let mut values = BTreeSet::new();
    let mut collisions = Vec::new();
    while let Some(added) = adding.join_next().await {
        let added = added.unwrap();
        values.insert(added.value);
        collisions.push(added.collisions);
    }
    assert_eq!(values, (1..=100).collect());
    let most = collisions.iter().max().copied().unwrap_or_default();
    let all: u32 = collisions.iter().sum();
    // Each conflict means that another client succeeded, so 99 is the maximum without backoff.
    assert!(most < 99, "backing off did not help: {most}");
    println!("counter: 100 contenders, {all} collisions in all, {most} for the unluckiest");
}

/// Dropping a pending `acquire` removes the caller from the lock's queue.
async fn a_caller_who_goes_away_blocks_nobody(cluster: &Cluster) {
    let clients = connect_many(cluster, 2).await;
    let lock = Lock::new(&clients[0], "/locks/left");
    let held = lock.acquire().await.unwrap();
    let other = Lock::new(&clients[1], "/locks/left");
    for wait in [0, 2, 50] {
        let waited = tokio::time::timeout(Duration::from_millis(wait), other.acquire()).await;
        assert!(waited.is_err(), "two hold it");
    }
    drop(held);
    other.acquire().await.unwrap().release().await.unwrap();
    lock.acquire().await.unwrap();
}

/// ZK-8: recipes do not read stale state from a lagging follower.
#[test]
fn a_lagging_server_does_not_let_a_client_through_a_closed_barrier() {
    let cluster = Cluster::start_with(3, &["--playground"]);
    let nodes = cluster.status();
    let leader = nodes.iter().position(|node| node["role"] == "leader").unwrap();
    let follower = (leader + 1) % 3;
    let at = |node: usize| cluster.address(node + 1, "zookeeper");
    let cut = |cut: bool| {
        for other in (0..3).filter(|other| *other != follower) {
            cut_link(&cluster, [follower + 1, other + 1], cut);
        }
    };
    run(async {
        let ahead = connect_to(&at(leader)).await;
        let behind = connect_to(&at(follower)).await;
        let closed = Barrier::new(&ahead, "/late");
        let waiting = Barrier::new(&behind, "/late");
        waiting.wait().await.unwrap();
        cut(true);
        closed.close().await.unwrap();
        let mut waits = pin!(waiting.wait());
        let early = tokio::time::timeout(Duration::from_millis(100), &mut waits).await;
        assert!(early.is_err(), "it went through a closed barrier");
        cut(false);
        closed.open().await.unwrap();
        waits.await.unwrap();
    });
}

/// Cuts or heals a link between two members, as the playground's page does.
fn cut_link(cluster: &Cluster, link: [usize; 2], cut: bool) {
    let output = cluster.stdout();
    let (_, address) = output.split_once("Playground: http://").unwrap();
    let (host, rest) = address.split_once('/').unwrap();
    let key = rest.trim_start_matches('#').split_whitespace().next().unwrap();
    let body = serde_json::json!({ "link": link, "cut": cut }).to_string();
    let head = format!(
        "POST /links HTTP/1.1\r\nHost: {host}\r\nX-Quorate-Playground: {key}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    let answer = exchange(host, &(head + &body));
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

/// ZK-15: counts the notifications per release with a hundred waiters, to detect a thundering herd.
#[test]
fn releasing_a_queued_lock_wakes_only_the_next_waiter() {
    let cluster = Cluster::start(3);
    run(async {
        let clients = connect_many(&cluster, 101).await;
        let simple = per_release(&clients, |client| {
            let lock = SimpleLock::new(client, "/simple");
            async move { lock.acquire().await.unwrap() }
        });
        let simple = simple.await;
        let in_line = per_release(&clients, |client| {
            let lock = Lock::new(client, "/in-line");
            async move { lock.acquire().await.unwrap() }
        });
        let in_line = in_line.await;
        println!("notifications a release, 100 waiters: simple {simple:?}, in line {in_line:?}");
        assert!(in_line.iter().all(|notified| *notified <= 1), "{in_line:?}");
        // The first release wakes all 100 waiters, the second wakes the remaining 99, and so on.
        assert!(
            simple.iter().zip((0..=100).rev()).all(|(notified, waiting)| *notified >= waiting),
            "{simple:?}"
        );
    });
}

/// One client holds the lock and the others wait. Releases the lock five times, and returns the
/// number of watches that each release fired.
async fn per_release<F>(clients: &[Client], acquire: impl Fn(&Client) -> F) -> Vec<u64>
where
    F: Future<Output = Held> + Send + 'static,
{
    let mut held = acquire(&clients[0]).await;
    let (holds, mut holding) = mpsc::unbounded_channel();
    let mut waiting = JoinSet::new();
    for client in &clients[1..] {
        let acquiring = acquire(client);
        let holds = holds.clone();
        waiting.spawn(async move {
            let _ = holds.send(acquiring.await); // fails once the measurement is over
        });
    }
    let notifications = || clients.iter().map(Client::notifications).sum::<u64>();
    let settled = async || {
        let mut before = u64::MAX;
        while before != notifications() {
            before = notifications();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        before
    };
    let mut notified = Vec::new();
    let mut before = settled().await;
    for _ in 0..5 {
        held.release().await.unwrap();
        held = holding.recv().await.unwrap();
        let after = settled().await;
        notified.push(after - before);
        before = after;
    }
    waiting.abort_all();
    notified
}

/// ZK-15: a holder that is paused for longer than its session timeout loses the lock without
/// noticing. A resource can detect this from the stale fencing token.
#[test]
fn a_resource_refuses_a_holder_that_lost_its_session() {
    let cluster = Cluster::start(3);
    // This runtime runs only while the test drives it, so its client is paused the rest of the
    // time.
    let stopped = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let servers = cluster.servers();
    let old = stopped.block_on(async {
        let options = Options { session_timeout: Duration::from_secs(4), ..Options::default() };
        let servers: Vec<&str> = servers.split(',').collect();
        let client = Client::connect(&servers, options).await.unwrap();
        Lock::new(&client, "/fenced").acquire().await.unwrap()
    });
    let mut resource = Fenced::default();
    assert!(resource.write(old.token(), "old"));
    run(async {
        let client = connect(&cluster).await;
        let new = Lock::new(&client, "/fenced").acquire().await.unwrap();
        assert!(resource.write(new.token(), "new"));
        assert!(!resource.write(old.token(), "late"));
        new.release().await.unwrap();
    });
    assert_eq!(resource.content, "new");
    stopped
        .block_on(async { tokio::time::timeout(TIMEOUT, old.lost()).await.expect("it is told") });
}

/// A resource that remembers the highest fencing token it has seen and rejects lower ones.
#[derive(Default)]
struct Fenced {
    highest: Zxid,
    content: &'static str,
}

impl Fenced {
    fn write(&mut self, token: Zxid, content: &'static str) -> bool {
        let good = token >= self.highest;
        if good {
            self.highest = token;
            self.content = content;
        }
        good
    }
}

/// Locks, counters, queues and configurations keep working while the leader is repeatedly killed
/// with SIGKILL.
#[test]
fn recipes_survive_leader_failures() {
    let cluster = Cluster::start(3);
    let storm = storm(&cluster, 4);
    run(async {
        let servers = cluster.servers();
        tokio::join!(
            locked_sum(&servers),
            counted(&servers),
            queued(&servers),
            configured(&servers),
        );
    });
    storm.join().unwrap();
}

/// ZK-15: a read and a write under the lock are atomic, and tokens increase with each holder.
async fn locked_sum(servers: &str) {
    let setup = connect_to(servers).await;
    setup.create("/sum", b"0", CreateMode::Persistent, Acl::open()).await.unwrap();
    let highest = Arc::new(AtomicI64::new(0));
    let mut working = JoinSet::new();
    for _ in 0..4 {
        let client = connect_to(servers).await;
        let highest = highest.clone();
        working.spawn(async move {
            let lock = Lock::new(&client, "/locks/sum");
            for _ in 0..40 {
                let held = lock.acquire().await.unwrap();
                assert!(highest.swap(held.token().0, Ordering::SeqCst) < held.token().0);
                add_one_unprotected(&client).await;
                held.release().await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }
    while let Some(done) = working.join_next().await {
        done.unwrap();
    }
    setup.sync("/sum").await.unwrap();
    let (sum, _) = setup.get_data("/sum").await.unwrap();
    assert_eq!(std::str::from_utf8(&sum), Ok("160"));
}

/// Increments `/sum` with a separate read and write, so the caller must hold the lock. After a lost
/// reply, checks whether the write happened.
async fn add_one_unprotected(client: &Client) {
    let (data, stat) = client.get_data("/sum").await.unwrap();
    let next = (std::str::from_utf8(&data).unwrap().parse::<u64>().unwrap() + 1).to_string();
    loop {
        match client.set_data("/sum", next.as_bytes(), stat.version).await {
            Ok(_) => return,
            Err(quorate_client::Failure::Unknown(_)) => {}
            Err(_) => {
                let (now, _) = client.get_data("/sum").await.unwrap();
                assert_eq!(now, next.as_bytes(), "two were under the lock");
                return;
            }
        }
    }
}

/// ZK-16: every addition is applied exactly once, even if its reply is lost.
async fn counted(servers: &str) {
    let mut adding = JoinSet::new();
    for _ in 0..5 {
        let client = connect_to(servers).await;
        adding.spawn(async move {
            let mut counter = Counter::open(&client, "/counted").await.unwrap();
            for _ in 0..60 {
                counter.add(1).await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            counter.value().await.unwrap()
        });
    }
    let mut last = 0;
    while let Some(value) = adding.join_next().await {
        last = last.max(value.unwrap());
    }
    assert_eq!(last, 300);
}

/// ZK-16: every item is taken exactly once, and each producer's items are taken in order.
async fn queued(servers: &str) {
    let mut working = JoinSet::new();
    for producer in 0..3 {
        let client = connect_to(servers).await;
        working.spawn(async move {
            let mut queue = Queue::open(&client, "/queue").await.unwrap();
            for item in 0..50 {
                queue.put(format!("{producer} {item}").as_bytes()).await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }
    let (took, mut taken) = mpsc::unbounded_channel();
    for _ in 0..2 {
        let client = connect_to(servers).await;
        let took = took.clone();
        working.spawn(async move {
            let mut queue = Queue::open(&client, "/queue").await.unwrap();
            while took.send(queue.take().await.unwrap()).is_ok() {}
        });
    }
    let mut items = BTreeMap::new();
    while items.len() < 150 {
        let item = taken.recv().await.unwrap();
        let text = String::from_utf8(item.data.to_vec()).unwrap();
        assert!(items.insert(item.number, text.clone()).is_none(), "{text} was taken twice");
    }
    for producer in ["0", "1", "2"] {
        let own =
            items.values().filter_map(|text| text.split_once(' ')).filter(|(p, _)| *p == producer);
        let own: Vec<String> = own.map(|(_, item)| item.to_owned()).collect();
        assert_eq!(own, (0..50).map(|item| item.to_string()).collect::<Vec<_>>());
    }
    working.abort_all();
}

/// ZK-12: a reader always sees one complete version of a configuration.
async fn configured(servers: &str) {
    let writing = connect_to(servers).await;
    let config = ReadyConfig::open(&writing, "/config").await.unwrap();
    let version = |number: u32| -> BTreeMap<String, Vec<u8>> {
        (0..6).map(|file| (format!("f{file}"), number.to_string().into_bytes())).collect()
    };
    let mut reading = JoinSet::new();
    for _ in 0..3 {
        let client = connect_to(servers).await;
        let config = ReadyConfig::open(&client, "/config").await.unwrap();
        reading.spawn(async move {
            let mut seen = BTreeSet::new();
            loop {
                let version = config.read().await.unwrap();
                let distinct: BTreeSet<_> = version.files.values().collect();
                assert!(
                    version.files.len() == 6 && distinct.len() == 1,
                    "mixed: {:?}",
                    version.files
                );
                let number: u32 =
                    std::str::from_utf8(&version.files["f0"]).unwrap().parse().unwrap();
                assert!(seen.last().is_none_or(|last| *last <= number), "{number} after {seen:?}");
                seen.insert(number);
                if number == 60 {
                    return seen.len();
                }
                version.changed().await.unwrap();
            }
        });
    }
    for number in 1..=60 {
        while config.publish(&version(number)).await.is_err() {}
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    while let Some(seen) = reading.join_next().await {
        assert!(seen.unwrap() > 1, "a reader saw the last version only");
    }
}
