//! Tests that this build gives the same answers as each release did, both from that release's data
//! directory and from its backup. The fixtures are generated and documented by `tests/formats/freeze.py`.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_cli::s3::{Connection, Credentials};
use quorate_cli::servers::Endpoints;
use quorate_client::Tls;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::clients::run;
use super::cluster::{Cluster, until};
use super::formats::{Format, formats_in};
use super::served::Served;
use crate::{Ran, exits_with, quorate};

const RELEASES: &str = "tests/release-formats";
const HOST: &str = "127.0.0.1";

#[test]
fn the_data_directory_of_each_release_is_read() {
    for release in formats_in(RELEASES) {
        if !is_from_init(&release) {
            let cluster = Cluster::start_on(release.node("n1").0);
            Node::of_up(&release, &cluster).compare("n1.json");
            continue;
        }
        let mut served = Served::new(1);
        let directory = served.data_dir(1);
        fs::rename(release.file("n1"), &directory).unwrap();
        // Remove the local credentials. The node issues new ones, so the test does not depend on when the
        // stored certificate expires.
        _ = fs::remove_dir_all(format!("{directory}/local"));
        let config = with_offset(&config_of(&served), served.offset).replace("DIR", &directory);
        exits_with(0, &["migrate", &directory]);
        Node::start(&release, &mut served, &config).compare("n1.json");
    }
}

#[test]
fn the_backup_of_each_release_is_restored() {
    for release in formats_in(RELEASES) {
        if !is_from_init(&release) {
            let cluster = release.restored("backup", &["restore", "--keep-revisions"]);
            Node::of_up(&release, &cluster).compare("backup.json");
            continue;
        }
        let mut served = Served::new(1);
        let [backup, password, secret] =
            ["backup", "password", "recovery-secret"].map(|name| release.file(name));
        let directory = served.data_dir(1);
        let offset = served.offset.to_string();
        let mut init = vec!["init", "--no-start", "--voters", "1", "--dir", &directory];
        init.extend(["--advertise", HOST, "--listen", HOST, "--port-offset", &offset]);
        init.extend(["--from", &backup, "--password-file", &password, "--keep-revisions"]);
        if Path::new(&secret).exists() {
            init.extend(["--recovery-secret-file", &secret]);
        }
        let ran = quorate(&init);
        assert_eq!(ran.code, 0, "{}: {ran:?}", release.name);
        let config = config_of(&served);
        let node = Node::start(&release, &mut served, &config);
        node.output(&[
            "restore",
            "--finish",
            "--repository",
            &backup,
            "--password-file",
            &password,
        ]);
        node.compare("backup.json");
    }
}

fn is_from_init(release: &Format) -> bool {
    Path::new(&release.file("app.json")).exists()
}

/// The node's configuration without Sentinel's port, which an outgoing connection could have taken.
fn config_of(served: &Served) -> String {
    let text = fs::read_to_string(format!("{}/quorate.toml", served.data_dir(1))).unwrap();
    text.split_inclusive('\n').filter(|line| !line.starts_with("sentinel_listen")).collect()
}

fn with_offset(config: &str, offset: u16) -> String {
    let shift = |text: &str| match text.split_once(':') {
        Some((HOST, port)) => format!("{HOST}:{}", port.parse::<u16>().unwrap() + offset),
        _ => text.to_owned(),
    };
    Vec::from_iter(config.split('"').map(shift)).join("\"")
}

/// Whether an answer has all that a release's answer had. A later build may add fields.
fn covers(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            expected.iter().all(|(key, it)| found.get(key).is_some_and(|found| covers(found, it)))
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| covers(a, b))
        }
        _ => found == expected,
    }
}

/// A running node with a release's data.
struct Node<'a> {
    release: &'a Format,
    /// The value of `--cluster`.
    target: PathBuf,
    offset: u16,
    tls: Option<Tls>,
}

impl<'a> Node<'a> {
    fn of_up(release: &'a Format, cluster: &Cluster) -> Self {
        Self { release, target: cluster.directory.path.clone(), offset: cluster.offset, tls: None }
    }

    /// Starts a node from `init`, and waits until its host's administrator is served.
    fn start(release: &'a Format, served: &mut Served, config: &str) -> Self {
        served.start(1, config);
        let target = Path::new(&served.data_dir(1)).join("local");
        let admin = format!("{HOST}:{}", served.port(8080, 1));
        until(&format!("{}: the node writes its administrator's folder", release.name), || {
            fs::read_to_string(target.join("user.json")).is_ok_and(|it| it.contains(&admin))
        });
        let config = quorate_runtime::tls::dialler(&target.join("ca.pem"), None).unwrap();
        let tls = Some(Tls { config, name: None });
        let node = Self { release, target, offset: served.offset, tls };
        until(&format!("{}: the node serves", release.name), || node.run(&["status"]).code == 0);
        node
    }

    fn run(&self, words: &[&str]) -> Ran {
        quorate(&[words, &["--cluster", self.target.to_str().unwrap()]].concat())
    }

    fn output(&self, words: &[&str]) -> String {
        let ran = self.run(words);
        assert_eq!(ran.code, 0, "{}: {words:?}: {ran:?}", self.release.name);
        ran.stdout
    }

    /// Repeats the reads in a file, and checks that the node can decode all records.
    fn compare(&self, file: &str) {
        let name = &self.release.name;
        let reads = fs::read(self.release.file(file)).unwrap();
        let reads: Vec<(String, String, Value)> = serde_json::from_slice(&reads).unwrap();
        assert!(!reads.is_empty());
        for (kind, request, expected) in reads {
            let mut found = self.answer(&kind, &request);
            // Releases before 0.3.0 did not list `default`. Other reads check its keys.
            if request == "redis list" && !expected.to_string().contains(r#""name":"default""#) {
                found[0].as_array_mut().unwrap().retain(|instance| instance["name"] != "default");
            }
            assert!(covers(&found, &expected), "{name}: {request}:\n{found}\nbut was\n{expected}");
        }
        let status = self.output(&["status", "--json"]);
        assert!(!status.contains("record_malformed"), "{name}: {status}");
    }

    fn answer(&self, kind: &str, request: &str) -> Value {
        let words = Vec::from_iter(request.split(' '));
        match kind {
            "text" => self.output(&words).into(),
            "json" => {
                let text = self.output(&[&words[..], &["--json"]].concat());
                let values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
                values.map(Result::unwrap).collect()
            }
            "redis" => run(self.redis(request)).into(),
            "s3" => run(self.s3(request)).into(),
            _ => panic!("unknown kind of read: {kind}"),
        }
    }

    fn endpoint(&self, port: u16) -> Endpoints {
        Endpoints {
            addresses: vec![format!("{HOST}:{}", port + self.offset)],
            tls: self.tls.clone(),
        }
    }

    async fn redis(&self, commands: &str) -> String {
        let mut stream = self.endpoint(6379).dial(0).await.unwrap();
        stream.write_all(format!("{commands}\r\nQUIT\r\n").as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut replies = Vec::new();
        // The server may close without sending TLS close_notify, so ignore errors. Missing replies fail the
        // comparison.
        _ = stream.read_to_end(&mut replies).await;
        String::from_utf8(replies).unwrap()
    }

    async fn s3(&self, target: &str) -> String {
        let app = fs::read(self.release.file("app.json")).unwrap();
        let app: Value = serde_json::from_slice(&app).unwrap();
        let [id, secret] =
            ["access_key", "secret_key"].map(|it| app[it].as_str().unwrap().to_owned());
        let credentials = Credentials { id, secret, token: None, region: "us-east-1".into() };
        let mut connection = Connection::new(&self.endpoint(9000), 0, credentials);
        connection.call("GET", target, None, "").await.unwrap().text
    }
}
