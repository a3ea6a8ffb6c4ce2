//! Tests that this build can use the data directories and backups of released builds. These
//! fixtures are generated and documented by `tests/formats/make.py`. The formats are listed in
//! docs/internals/storage.md.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_client::kv::{mvccpb, pb};
use quorate_client::{Acl, Client, CreateMode, Options};
use serde_json::Value;

use super::clients::{client, exchange, run};
use super::cluster::{Cluster, Directory};
use super::redis;
use crate::quorate;

/// A directory with the files of one format, decompressed.
pub(super) struct Format {
    pub(super) name: String,
    pub(super) files: Directory,
}

fn formats() -> Vec<Format> {
    formats_in("tests/formats")
}

pub(super) fn formats_in(folder: &str) -> Vec<Format> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let formats = std::fs::read_dir(folder).unwrap().map(|entry| {
        let entry = entry.unwrap();
        let files = Directory::new();
        unpack(&entry.path(), &files.path);
        Format { name: entry.file_name().into_string().unwrap(), files }
    });
    let formats: Vec<Format> = formats.collect();
    assert!(!formats.is_empty());
    formats
}

fn unpack(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let to = to.join(entry.file_name());
        if path.is_dir() {
            std::fs::create_dir(&to).unwrap();
            unpack(&path, &to);
            continue;
        }
        let mut packed = flate2::read::GzDecoder::new(File::open(&path).unwrap());
        let mut file = File::create(to.with_extension("")).unwrap();
        std::io::copy(&mut packed, &mut file).unwrap();
    }
}

impl Format {
    pub(super) fn file(&self, name: &str) -> String {
        self.files.path.join(name).display().to_string()
    }

    /// Moves a node's data directory to where `quorate up` expects it.
    pub(super) fn node(&self, name: &str) -> (Directory, PathBuf) {
        let place = Directory::new();
        let node = place.path.join("n1");
        std::fs::rename(self.files.path.join(name), &node).unwrap();
        (place, node)
    }

    /// Restores a backup with the command `verb`, and starts a cluster from the result.
    pub(super) fn restored(&self, name: &str, verb: &[&str]) -> Cluster {
        let place = Directory::new();
        let node = place.path.join("n1").display().to_string();
        let ran = quorate(&[verb, &["--from", &self.file(name), "--to", &node]].concat());
        assert_eq!(ran.code, 0, "format {}, {name}: {ran:?}", self.name);
        Cluster::start_on(place)
    }
}

/// A node keeps its sessions, ephemerals, keys, users and members. Its new writes survive a restart.
#[test]
fn a_node_starts_on_the_data_of_each_format() {
    for format in formats() {
        let (place, node) = format.node("n1");
        let verified = quorate(&["log", "verify", &node.display().to_string()]);
        assert_eq!(verified.code, 0, "format {}: {verified:?}", format.name);
        let mut cluster = Cluster::start_on(place);
        run(async {
            znodes(&cluster, 1).await;
            keys(&cluster).await;
        });
        let servers = cluster.address(1, "etcd");
        let listed =
            quorate(&["member", "--servers", &servers, "--user", "root:secret", "list", "--json"]);
        let members: Vec<Value> =
            listed.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let found: Vec<_> =
            members.iter().map(|member| (&member["id"], &member["learner"])).collect();
        assert_eq!(found, [(&1.into(), &false.into()), (&2.into(), &true.into())], "{listed:?}");
        assert_eq!(cluster.interrupt(), Some(0));
        let cluster = cluster.start_again();
        run(async {
            let client = connect(&cluster).await;
            assert!(client.exists("/numbers/n-0000000005").await.unwrap().is_some());
        });
    }
}

/// An observer that joined later has all the data, so the cluster can be recovered from it alone.
#[test]
fn an_observer_of_each_format_can_be_recovered() {
    for format in formats() {
        let (place, node) = format.node("n2");
        let config = place.path.join("serve.toml");
        let member = |id| {
            format!(
                "{{ id = {id}, member = \"127.0.0.1:1\", zookeeper = \"127.0.0.1:1\", admin = \"127.0.0.1:1\" }}"
            )
        };
        let text = format!(
            "node = 2\ndata_dir = \"{}\"\nmembers = [{}, {}]\n",
            node.display(),
            member(1),
            member(2)
        );
        std::fs::write(&config, text).unwrap();
        let config = config.display().to_string();
        let ran = quorate(&["recover", "--config", &config, "--give-up", "1"]);
        assert_eq!(ran.code, 0, "format {}: {ran:?}", format.name);
        std::fs::rename(&node, place.path.join("n2")).unwrap();
        let verified = quorate(&["log", "verify", &place.path.join("n2").display().to_string()]);
        assert_eq!(verified.code, 0, "format {}: {verified:?}", format.name);
    }
}

/// Every kind of backup can be restored: full backups, older backups that contain only znodes, and
/// snapshots in etcd's format.
#[test]
fn backups_of_each_format_can_be_restored() {
    for format in formats() {
        let whole = format.restored("whole.backup", &["restore", "--keep-revisions"]);
        run(async {
            znodes(&whole, 0).await;
            keys(&whole).await;
        });
        let znodes_alone = format.restored("znodes.backup", &["restore"]);
        run(znodes(&znodes_alone, 0));
        let keys_alone = format.restored("keys.db", &["import", "etcd"]);
        run(keys(&keys_alone));
    }
}

/// The fixtures are generated and documented by `tests/redis/fixture.py`.
#[test]
fn the_redis_data_of_each_format_is_read() {
    for format in formats_in("tests/redis-formats") {
        let [reads, replies] =
            ["reads", "replies"].map(|name| std::fs::read_to_string(format.file(name)).unwrap());
        let verified = quorate(&["log", "verify", &format.file("n1")]);
        assert_eq!(verified.code, 0, "format {}: {verified:?}", format.name);
        for cluster in
            [Cluster::start_on(format.node("n1").0), format.restored("whole.backup", &["restore"])]
        {
            redis::chain(&cluster, 1);
            assert_eq!(redis::send(&cluster, 1, &reads), replies, "format {}", format.name);
            assert_eq!(redis::send(&cluster, 1, "INCR log_queued"), ":2\r\n");
        }
    }
}

/// The fixtures are generated and documented by `tests/files/fixture.py`.
#[test]
fn the_file_system_of_each_format_is_read() {
    for format in formats_in("tests/files-formats") {
        files(&Cluster::start_on(format.node("n1").0), &format);
    }
}

/// Each fixture is an encrypted backup of the file system of format 1, with the etcd key `greeting`.
#[test]
fn a_repository_of_each_format_is_restored() {
    let original = formats_in("tests/files-formats").into_iter().find(|it| it.name == "1").unwrap();
    for format in formats_in("tests/repository-formats") {
        let [repository, password] = ["repository", "password"].map(|name| format.file(name));
        let restore = |how: &[&str]| {
            let from = ["restore", "--repository", &repository, "--password-file", &password];
            let ran = quorate(&[&from, how].concat());
            assert_eq!(ran.code, 0, "format {}: {ran:?}", format.name);
        };
        restore(&["--to", &format.file("n1")]);
        let cluster = Cluster::start_on(format.node("n1").0);
        let admin = cluster.address(1, "admin");
        restore(&["--finish", "--cluster", &admin]);
        files(&cluster, &original);
        let read = quorate(&["kv", "--cluster", &admin, "get", "greeting"]);
        assert!(read.stdout.contains("hello"), "{read:?}");
    }
}

/// The fixture is a backup of a cluster without users, whose only instance has two shards.
#[test]
fn the_redis_instances_of_each_repository_format_are_restored() {
    for format in formats_in("tests/instance-backup-formats") {
        let cluster = Cluster::start_on({
            let to =
                ["restore", "--repository", &format.file("repository"), "--to", &format.file("n1")];
            assert_eq!(quorate(&to).code, 0, "format {}", format.name);
            format.node("n1").0
        });
        let admin = cluster.address(1, "admin");
        let repository = format.file("repository");
        let ran =
            quorate(&["restore", "--repository", &repository, "--finish", "--cluster", &admin]);
        assert_eq!(ran.code, 0, "format {}: {ran:?}", format.name);
        let reads = "AUTH quorate.shop password-of-the-fixture\r\nGET a\r\nGET b\r\nDBSIZE";
        assert_eq!(redis::send(&cluster, 1, reads), "+OK\r\n$1\r\n1\r\n$1\r\n2\r\n:2\r\n");
    }
}

fn files(cluster: &Cluster, format: &Format) {
    for top in 1..=2 {
        let retry = format!("/{top}/records?op=RECORDAPPEND&client=9&sequence=1");
        assert!(webhdfs(cluster, "POST", &retry, "again").contains(r#""duplicate":true"#));
    }
    let reads = std::fs::read(format.file("reads")).unwrap();
    for (target, expected) in serde_json::from_slice::<BTreeMap<String, String>>(&reads).unwrap() {
        assert_eq!(
            webhdfs(cluster, "GET", &target, ""),
            expected,
            "format {}: {target}",
            format.name
        );
    }
}

/// Sends a WebHDFS request and returns the response body.
fn webhdfs(cluster: &Cluster, method: &str, target: &str, body: &str) -> String {
    let head = format!(
        "{method} /webhdfs/v1{target}&data=true HTTP/1.0\r\nContent-Length: {}",
        body.len()
    );
    let answer = exchange(&cluster.address(1, "webhdfs"), &format!("{head}\r\n\r\n{body}"));
    answer.split_once("\r\n\r\n").unwrap().1.to_owned()
}

async fn connect(cluster: &Cluster) -> Client {
    let options = Options { patience: Duration::from_secs(60), ..Options::default() };
    let client = Client::connect(&[cluster.servers()], options).await.unwrap();
    client.authenticate("digest", b"bob:secret").await.unwrap();
    client
}

/// Checks every kind of znode, with its Stat and ACL. `services` is the expected number of ephemerals.
async fn znodes(cluster: &Cluster, services: usize) {
    let client = connect(cluster).await;
    for (path, data, version) in [
        ("/plain", "third", 2),
        ("/secret", "x", 0),
        ("/late", "in the log", 0),
        ("/container/child", "", 0),
        ("/ttl", "lives", 0),
        ("/zookeeper/quota/limited/zookeeper_limits", "count=7,bytes=-1", 0),
    ] {
        let (found, stat) = client.get_data(path).await.unwrap();
        assert_eq!((&found[..], stat.version), (data.as_bytes(), version), "{path}");
    }
    let (acl, _) = client.acl("/secret").await.unwrap();
    assert_eq!((acl.len(), &*acl[0].identity.scheme), (1, "digest"));
    let made = client.create("/numbers/n-", b"", CreateMode::PersistentSequential, Acl::open());
    let (made, _) = made.await.unwrap();
    assert_eq!(made, "/numbers/n-0000000005");
    let (mut numbers, _) = client.children("/numbers").await.unwrap();
    numbers.sort();
    assert_eq!(numbers, [0, 2, 3, 4, 5].map(|number| format!("n-{number:010}")));
    let (registered, _) = client.children("/services").await.unwrap();
    assert_eq!(registered.len(), services, "{registered:?}");
    for name in registered {
        let stat = client.exists(&format!("/services/{name}")).await.unwrap().unwrap();
        assert_ne!(stat.ephemeral_owner, 0);
    }
    client.close().await.unwrap();
}

/// Checks keys and their history, a lease and its key, and users and their permissions.
async fn keys(cluster: &Cluster) {
    let client = client(&cluster.addresses("etcd"));
    let range = |revision| pb::RangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        revision,
        ..Default::default()
    };
    let describe = |kvs: &[mvccpb::KeyValue]| -> Vec<String> {
        let text = |kv: &mvccpb::KeyValue| {
            let key = String::from_utf8_lossy(&kv.key);
            let value = String::from_utf8_lossy(&kv.value);
            format!(
                "{key}={value} at {} of {}, version {}",
                kv.mod_revision, kv.create_revision, kv.version
            )
        };
        kvs.iter().map(text).collect()
    };
    let reply = client.range(range(0)).await.unwrap();
    assert_eq!(describe(&reply.kvs), EXPECTED_KEYS);
    let past = client.range(range(5)).await.unwrap();
    assert_eq!(
        describe(&past.kvs),
        ["k/counted=three at 4 of 2, version 3", "k/deleted=gone at 5 of 5, version 1"]
    );
    assert!(client.range(range(2)).await.is_err(), "revision 2 was compacted");
    let ask = pb::LeaseTimeToLiveRequest { id: 77, keys: true };
    let lease: pb::LeaseTimeToLiveResponse =
        client.once("/etcdserverpb.Lease/LeaseTimeToLive", &ask).await.unwrap();
    assert_eq!((lease.granted_ttl, lease.keys), (1_000_000_000, vec!["k/leased".into()]));
    let enable = pb::AuthEnableRequest::default();
    let _: pb::AuthEnableResponse =
        client.once("/etcdserverpb.Auth/AuthEnable", &enable).await.unwrap();
    for (password, right) in [("pw", true), ("wrong", false)] {
        let ask = pb::AuthenticateRequest { name: "ann".to_owned(), password: password.to_owned() };
        let reply =
            client.once::<pb::AuthenticateResponse>("/etcdserverpb.Auth/Authenticate", &ask).await;
        assert_eq!(reply.is_ok(), right, "{reply:?}");
    }
}

const EXPECTED_KEYS: [&str; 4] = [
    "k/clerk=once at 10 of 10, version 1",
    "k/counted=four at 8 of 2, version 4",
    "k/late=in the log at 9 of 9, version 1",
    "k/leased=with a lease at 7 of 7, version 1",
];
