//! Tests that released names still exist: configuration keys, admin routes, fields, metrics and the commands' JSON.

use std::collections::BTreeSet;

use quorate_server::{ServeConfig, WEB, all_routes};
use serde_json::Value;

use super::clients::exchange;
use super::cluster::{Cluster, Directory, until};
use super::{metrics_page, redis};
use crate::{exits_with, quorate};

#[path = "../../released/list.rs"]
mod list;

const CONFIGURATION: &str = include_str!("../../released/serve.toml");

#[test]
fn every_released_configuration_key_is_accepted() {
    let place = Directory::new();
    let path = place.path.join("serve.toml");
    let read = |text: &str| {
        std::fs::write(&path, text).unwrap();
        ServeConfig::read(&path).unwrap_or_else(|error| panic!("{error}"))
    };
    read(CONFIGURATION);
    for line in CONFIGURATION.lines() {
        let Some((first, others)) = line.split_once(" # or ") else { continue };
        let (key, _) = first.split_once(" = ").unwrap();
        for other in others.split(", ") {
            read(&CONFIGURATION.replace(line, &format!("{key} = {other}")));
        }
    }
}

/// Routes below `/dashboard/` are internal and are not listed. All routes below `/guests/` share one line.
#[test]
fn released_admin_routes_are_stable() {
    let paths = all_routes(WEB).filter(|route| !route.summary.is_empty()).map(|route| route.path);
    let paths = paths.filter(|path| !path.starts_with("/dashboard/"));
    let line =
        |path: &str| if path.starts_with("/guests/") { "/guests/{*rest}" } else { path }.into();
    list::check("routes.txt", paths.map(line).collect());
}

const SETTINGS: &str = r#"
[etcd.tls]
certificate = "n1.pem"
key = "n1.key"
client_certificate = "none"

[tracing]
otlp = "http://127.0.0.1:1"
"#;

/// Uses a node with certificates, traces and clients, so that all optional fields appear.
#[test]
fn released_json_fields_and_metrics_are_stable() {
    let certs = Directory::new();
    exits_with(0, &["certs", "--dir", &certs.path.display().to_string()]);
    let config = certs.path.join("serve.toml");
    std::fs::write(&config, SETTINGS).unwrap();
    let cluster = Cluster::start_with(1, &["--config", &config.display().to_string()]);
    let directory = cluster.directory.path.display().to_string();
    let admin = cluster.address(1, "admin");
    assert_eq!(redis::send(&cluster, 1, "SET greeting hello"), "+OK\r\n");
    exits_with(0, &["redis", "--cluster", &directory, "create", "shop"]);
    until("the key is counted", || get(&admin, "/metrics").contains("redis_db_keys"));
    until("every group has a leader", || {
        let status: Value = serde_json::from_str(&get(&admin, "/status")).unwrap();
        status["groups"].as_array().unwrap().iter().all(|group| !group["leader"].is_null())
    });
    let mut fields = BTreeSet::new();
    for route in ["/status", "/cluster", "/health"] {
        let answer: Value = serde_json::from_str(&get(&admin, route)).unwrap();
        add_fields(&mut fields, &format!("{route} "), &answer);
    }
    for (verb, flag) in [("status", "--cluster"), ("doctor", "--dir")] {
        let ran = quorate(&[verb, flag, &directory, "--json"]);
        let answer: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran:?}"));
        add_fields(&mut fields, &format!("quorate {verb} "), &answer);
    }
    // `/commands` is a page of links. Only the links are checked here, because the commands' fields
    // are defined by ZooKeeper (see `tests/cluster/test_admin_port.py`).
    let commands = get(&admin, "/commands");
    let links = commands.split("href=\"").skip(1).filter_map(|link| link.split('"').next());
    fields.extend(links.map(str::to_owned));
    list::check("fields.txt", fields);

    exits_with(0, &["fs", "--cluster", &directory, "mkdir", "/photos"]);
    until("a request to S3 and a bucket are counted", || {
        get(&cluster.address(1, "s3"), "/");
        let metrics = get(&admin, "/metrics");
        metrics.contains("quorate_s3_requests_total") && metrics.contains("bucket=\"photos\"")
    });
    let metrics = get(&admin, "/metrics");
    let names = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    list::check("metrics.txt", names.map(str::to_owned).collect());
    metrics_page::check(&metrics);
}

fn add_fields(found: &mut BTreeSet<String>, path: &str, value: &Value) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                // Numeric keys are member ids, so replace them with a placeholder.
                let name = if name.parse::<u64>().is_ok() { "{id}" } else { name };
                let path = format!("{path}{}{name}", if path.ends_with(' ') { "" } else { "." });
                add_fields(found, &path, value);
                found.insert(path);
            }
        }
        Value::Array(values) => {
            values.iter().for_each(|value| add_fields(found, &format!("{path}[]"), value))
        }
        _ => {}
    }
}

fn get(address: &str, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let answer = exchange(address, &request);
    let (_, body) = answer.split_once("\r\n\r\n").unwrap();
    body.to_owned()
}
