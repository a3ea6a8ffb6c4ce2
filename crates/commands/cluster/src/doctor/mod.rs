//! `quorate doctor`: checks a node's configuration and host, and suggests a fix for each problem.
//!
//! | file | what it checks |
//! | --- | --- |
//! | `configuration` | the file, the data directory, exposed ports |
//! | `access` | ports without authentication |
//! | `disk` | sync latency and free space of the log's disk |
//! | `ports` | whether the node's ports are free, and whether the other members answer |
//! | `limits` | the open-file limit and other kernel limits |
//! | `budgets` | the node's memory, descriptors and disk, and the services' shares |
//! | `certificates` | whether they parse, match their keys, are valid and are trusted |
//! | `clocks` | the other members' clock skew and cluster id |
//! | `cluster` | the findings of `quorate status`, if the node runs |
//! | `admin` | asks the members' admin ports |
//! | `discover` | finds the configurations to check, if none is given |
//!
//! The checks reach running nodes through `admin`.
//! The command creates one temporary file next to the log and removes it afterwards.

mod access;
mod admin;
mod budgets;
mod certificates;
mod clocks;
mod cluster;
mod configuration;
mod discover;
mod disk;
mod limits;
mod ports;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::admin::is_closed;
use quorate_cli::cluster::ports::{Layout, Shape};
use quorate_cli::cluster::{ClusterFile, DEFAULT_DIRECTORY, node_config};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::process::is_alive;
use quorate_cli::target::use_node;
use quorate_server::ServeConfig;
use quorate_server::health::{self, Severity};
use serde_json::{Value, json};

use crate::local_config::local_config;
use crate::serve::{read_config, read_zoo_cfg};

/// Check a node's configuration and host for problems and suggest fixes
#[derive(Args)]
#[command(after_help = "Examples:
  quorate doctor --config /etc/quorate/serve.toml
  quorate doctor                      check the local cluster, or check that `quorate up` can start one

Run this command as the user that runs the node (`sudo -u quorate`), because permissions and limits depend on the user.\nStored data is not checked. Exits with 1 if a check fails.")]
pub struct Doctor {
    /// Node configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Read the configuration from a ZooKeeper zoo.cfg file
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    zoo_cfg: Option<PathBuf>,

    /// Cluster directory created by `quorate up`
    #[arg(long, value_name = "DIR", conflicts_with_all = ["config", "zoo_cfg"])]
    dir: Option<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The advice for files that the current user cannot access.
const IF_ACCESS_DENIED: &str = "run this as the node's user (`sudo -u quorate quorate doctor ...`); if you did, make that user the owner of the directory";

/// The result of one check, under the name of its topic. One that has passed is `Severity::Advice`.
type Finding = health::Finding<&'static str>;

/// The findings about one topic.
#[derive(Debug)]
struct Findings {
    topic: &'static str,
    all: Vec<Finding>,
}

impl Findings {
    fn about(topic: &'static str) -> Self {
        Self { topic, all: Vec::new() }
    }

    fn ok(&mut self, what: impl Into<String>) {
        self.add(Severity::Advice, what.into(), String::new());
    }

    fn warn(&mut self, what: impl Into<String>, remedy: impl Into<String>) {
        self.add(Severity::Warning, what.into(), remedy.into());
    }

    fn bad(&mut self, what: impl Into<String>, remedy: impl Into<String>) {
        self.add(Severity::Error, what.into(), remedy.into());
    }

    fn add(&mut self, severity: Severity, cause: String, next: String) {
        self.all.push(Finding { name: self.topic, severity, cause, next, services: [].into() });
    }
}

impl Doctor {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let configs = self.configs()?;
        // A running node reports its status only to an authenticated user, such as its host's administrator.
        let mut managed = configs.iter().filter(|it| it.managed);
        _ = managed.any(|config| config.data_dir.parent().is_some_and(use_node));
        let findings: Vec<Finding> = configs.iter().flat_map(examine).collect();
        let healthy = findings.iter().all(|finding| finding.severity != Severity::Error);
        let listed: Vec<Value> = findings.iter().map(as_json).collect();
        let value = json!({ "healthy": healthy, "findings": listed });
        let shown = if configs.len() > 1 { without_repetition(findings) } else { findings };
        print(self.json, &value, &in_words(&shown));
        Ok(if healthy { Done::Yes } else { Done::No })
    }

    /// Returns the configurations to check. They come from the given file, from the local nodes, or
    /// from the cluster that `quorate up` would create.
    fn configs(&self) -> Result<Vec<ServeConfig>, Failure> {
        match (&self.config, &self.zoo_cfg, ClusterFile::locate(self.dir.as_deref())) {
            (Some(path), ..) => Ok(vec![read_config(path)?]),
            (_, Some(path), _) => Ok(vec![read_zoo_cfg(path)?]),
            (.., Some(directory)) if ClusterFile::path(directory).exists() => {
                let nodes = ClusterFile::read(directory)?.nodes;
                nodes.iter().map(|node| read_config(&node_config(directory, node.id))).collect()
            }
            (.., Some(directory)) => planned_configs(directory),
            (.., None) => match discover::configs()? {
                found if found.is_empty() => planned_configs(Path::new(DEFAULT_DIRECTORY)),
                found => Ok(found),
            },
        }
    }
}

/// Returns the configurations of the nodes that `quorate up` would start in this directory.
fn planned_configs(directory: &Path) -> Result<Vec<ServeConfig>, Failure> {
    let layout = Layout::choose(&Shape { nodes: 3, ..Shape::default() }).ok_or_else(|| {
        Failure::new(Kind::Usage, "plan a local cluster", "no ports are free", "pass --config")
    })?;
    let entries = layout.entries();
    let mut base = ServeConfig::default();
    base.own.owner_only = true;
    Ok(entries.iter().map(|entry| local_config(&base, directory, entry, &entries)).collect())
}

fn examine(config: &ServeConfig) -> Vec<Finding> {
    let written = configuration::examine(config).all;
    let mut config = config.clone();
    config.take_stored_role();
    let checks = [
        access::examine,
        disk::examine,
        ports::examine,
        limits::examine,
        budgets::examine,
        certificates::examine,
        clocks::examine,
        cluster::examine,
    ];
    written.into_iter().chain(checks.iter().flat_map(|check| check(&config).all)).collect()
}

/// Returns the node's pid if the node is running. The pid is read from the lock file and compared
/// with the pid that the node reports. If the admin port denies access, it is enough that the
/// process exists.
fn running(config: &ServeConfig) -> Option<u32> {
    let lock = std::fs::read_to_string(config.data_dir.join("lock")).ok()?;
    let pid = lock.trim().parse().ok()?;
    let is_it = match admin::status_of(config.own_address()?) {
        Ok(status) => (status.id, status.pid) == (config.node, pid),
        Err(error) => is_closed(&error) && is_alive(pid),
    };
    is_it.then_some(pid)
}

fn mark(severity: Severity) -> &'static str {
    match severity {
        Severity::Advice => "ok",
        Severity::Warning => "WARN",
        Severity::Error => "BAD",
    }
}

fn as_json(finding: &Finding) -> Value {
    let level = mark(finding.severity).to_lowercase();
    let fields = [
        ("level", &*level),
        ("topic", finding.name),
        ("what", &finding.cause),
        ("mend", &finding.next),
    ];
    fields.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

/// Removes duplicate findings, which are common because the nodes of `quorate up` share a machine.
fn without_repetition(mut findings: Vec<Finding>) -> Vec<Finding> {
    access::merge_local_warnings(&mut findings);
    let mut seen = BTreeSet::new();
    findings.retain(|finding| seen.insert(finding.cause.clone()));
    findings
}

fn in_words(findings: &[Finding]) -> String {
    let mut text = String::new();
    for Finding { name, severity, cause, next, .. } in findings {
        text += &format!("{:<5}{name:<14}{cause}\n", mark(*severity));
        if !next.is_empty() {
            text += &format!("{:19}fix: {next}\n", "");
        }
    }
    let count = |level| findings.iter().filter(|finding| finding.severity == level).count();
    text + &format!("errors: {}, warnings: {}", count(Severity::Error), count(Severity::Warning))
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;
    use quorate_server::MemberAddress;

    use super::*;

    #[test]
    fn each_problem_is_printed_with_its_fix() {
        let mut findings = Findings::about("disk");
        findings.ok("fast");
        findings.bad("full", "make room");
        let text = in_words(&findings.all);
        let expected = "ok   disk          fast\nBAD  disk          full\n                   fix: make room\nerrors: 1, warnings: 0";
        assert_eq!(text, expected);
    }

    #[test]
    fn a_local_cluster_that_trusts_local_users_gets_one_warning_about_its_open_ports() {
        for (owner_only, warnings) in [(true, 0), (false, 1)] {
            let mut configs = planned_configs(Path::new("/nonexistent")).unwrap();
            configs.iter_mut().for_each(|config| config.owner_only = owner_only);
            let findings = configs.iter().flat_map(|config| access::examine(config).all).collect();
            let text = in_words(&without_repetition(findings));
            assert_eq!(text.matches("without authentication").count(), warnings, "{text}");
            assert_eq!(text.matches("can do more than read the status").count(), 1, "{text}");
        }
    }

    fn severity_of(findings: &Findings, word: &str) -> Option<Severity> {
        findings.all.iter().find(|finding| finding.cause.contains(word)).map(|found| found.severity)
    }

    /// Each configuration mistake is reported with a specific message.
    #[test]
    fn configuration_mistakes_are_reported() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path().join("missing");
        let config = planned_configs(&directory).unwrap().remove(0);
        let found = configuration::examine(&config);
        assert_eq!(severity_of(&found, "does not exist yet"), Some(Severity::Advice), "{found:?}");
        let mut twice = config.clone();
        twice.members[1].id = NodeId(1);
        assert_eq!(severity_of(&configuration::examine(&twice), "twice"), Some(Severity::Error));
        let mut two = config.clone();
        two.members.pop();
        assert_eq!(
            severity_of(&configuration::examine(&two), "2 voting members"),
            Some(Severity::Warning)
        );
        let mut open = config;
        open.members[0].member = "0.0.0.0:7400".to_string();
        assert_eq!(
            severity_of(&configuration::examine(&open), "beyond loopback"),
            Some(Severity::Error)
        );
    }

    #[test]
    fn a_worker_is_no_voter_and_has_no_ports_for_zookeeper() {
        let mut config = planned_configs(Path::new("/nonexistent")).unwrap().remove(0);
        let own = MemberAddress { id: NodeId(4), worker: true, ..config.members[0].clone() };
        config.members.push(own);
        config.node = NodeId(4);
        let found = configuration::examine(&config);
        assert_eq!(severity_of(&found, "node 4 is a worker"), Some(Severity::Advice), "{found:?}");
        assert_eq!(severity_of(&found, "for a majority"), None, "{found:?}");
        assert_eq!(severity_of(&ports::examine(&config), "ZooKeeper"), None);
    }

    #[test]
    fn a_port_already_in_use_is_reported() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut config = planned_configs(Path::new("/nonexistent")).unwrap().remove(0);
        config.members[0]
            .clients
            .insert("zookeeper".into(), taken.local_addr().unwrap().to_string());
        let address = taken.local_addr().unwrap().to_string();
        let found = ports::examine(&config);
        assert_eq!(severity_of(&found, &address), Some(Severity::Error), "{found:?}");
    }

    #[test]
    fn a_missing_certificate_is_named() {
        let mut config = planned_configs(Path::new("/nonexistent")).unwrap().remove(0);
        let file = |name: &str| PathBuf::from("/nonexistent").join(name);
        config.member_tls = Some(quorate_server::MemberTls {
            certificate: file("member.pem"),
            key: file("member.key"),
            ca: file("ca.pem"),
        });
        let found = certificates::examine(&config);
        assert_eq!(severity_of(&found, "member.pem"), Some(Severity::Error), "{found:?}");
    }

    /// A missing CA is reported for a port that requires client certificates, because `serve` would
    /// refuse to start.
    #[test]
    fn a_missing_client_ca_is_reported() {
        let mut config = planned_configs(Path::new("/nonexistent")).unwrap().remove(0);
        let file = |name: &str| {
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/harness/tls").join(name)
        };
        config.services.etcd.tls = Some(quorate_server::ClientTls {
            certificate: file("server.pem"),
            key: file("server.key"),
            ca: None,
            crl: None,
            client_certificate: Default::default(),
        });
        let found = certificates::examine(&config);
        assert_eq!(severity_of(&found, "`ca` is missing"), Some(Severity::Error), "{found:?}");
    }
}
