//! `quorate config`: reads and changes the settings that are set once for the whole cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::request::{self, WithJson};
use quorate_cli::target::Survey;
use quorate_contracts::NodeId;
use quorate_management::api;
use quorate_runtime::status::names;
use quorate_server::{Key, SettingsStatus, cluster_key, cluster_keys};
use serde::Serialize;
use serde_json::{Value, json};

type Values = BTreeMap<String, Value>;

/// How long to wait for the nodes to apply a change, and how often to poll them.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(100);
const CHECK: &str = "quorate config get";
const LIST_KEYS: &str =
    "`quorate config get` lists the keys; all others belong in each node's file";

/// Show and change the settings that all nodes share
#[derive(Args)]
#[command(after_help = "Examples:
  quorate config get
  quorate config set redis.maxmemory 1G files.trash_ms 7d
  quorate config set voters 3")]
pub struct Config {
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,

    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Print one value, or list all with their sources. Exits with 1 if the nodes' files differ on the key
    #[command(after_help = "Example:\n  quorate config get files.replication")]
    Get {
        /// Key, such as files.replication
        key: Option<String>,
    },
    /// Check values and store them for all nodes. They override the nodes' files
    #[command(
        after_help = "Example:\n  quorate config set heartbeat_ms 200 election_timeout_min_ms 1500"
    )]
    Set {
        /// Keys and values, such as 512MiB or 7d. All are set, or none
        #[arg(value_names = ["KEY", "VALUE"], num_args = 2.., required = true)]
        pairs: Vec<String>,
    },
    /// Remove values, so that the nodes' files or the defaults apply again
    #[command(after_help = "Example:\n  quorate config unset files.replication")]
    Unset {
        /// Keys
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
}

/// One key across the cluster.
#[derive(Serialize, PartialEq, Debug)]
struct Setting {
    /// The value that all nodes should use. It is null if the key is unset, or if the nodes' files disagree.
    value: Value,
    /// `cluster`, `file`, `default` or `differs`.
    source: &'static str,
    /// The nodes that use a value other than `value`, grouped by that value.
    others: BTreeMap<String, Vec<NodeId>>,
}

impl Config {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let what = "change the settings";
        let changes: Vec<(&Key, Value)> = match &self.action {
            Action::Get { key } => return self.get(key.as_deref()),
            Action::Unset { keys } => {
                let unset = |key: &String| Ok((find_key(key, what)?, Value::Null));
                keys.iter().map(unset).collect::<Result<_, Failure>>()?
            }
            Action::Set { pairs } => match pairs.as_chunks() {
                (pairs, []) => pairs.iter().map(|it| parse(it, what)).collect::<Result<_, _>>()?,
                (_, [key, ..]) => {
                    let what = format!("set {key}");
                    let help = "write KEY VALUE for each setting";
                    return Err(Failure::new(Kind::Usage, what, "its value is missing", help));
                }
            },
        };
        let body = changes.iter().map(|(key, value)| (key.name.clone(), json!(value))).collect();
        let via = <Survey>::take(&admin_addresses()?)?.via;
        let stored = request::ask(&via, what, api::CONFIGURE.json(&body), CHECK)?;
        let keys: Vec<_> = changes.iter().map(|(key, _)| *key).collect();
        print(self.json, &json!(stored), &self.await_nodes(&keys, &stored));
        Ok(Done::Yes)
    }

    /// Waits for the reachable nodes to apply a stored change, and returns a message about any remaining
    /// steps.
    fn await_nodes(&self, keys: &[&Key], stored: &Values) -> String {
        let deadline = Instant::now() + APPLY_TIMEOUT;
        loop {
            let Ok(survey) = admin_addresses().and_then(|it| <Survey>::take(&it)) else {
                return "stored; `quorate config get` shows what the nodes run with".to_owned();
            };
            let nodes: Vec<_> = survey.nodes().map(|node| (node.id, &node.settings)).collect();
            let (text, is_final) = outcome(keys, stored, &nodes);
            if is_final || Instant::now() >= deadline {
                return text;
            }
            std::thread::sleep(APPLY_POLL_INTERVAL);
        }
    }

    fn get(&self, key: Option<&str>) -> Result<Done, Failure> {
        let what = "read the settings";
        key.map(|key| find_key(key, what)).transpose()?;
        let survey = <Survey>::take(&admin_addresses()?)?;
        let stored = request::ask(&survey.via, what, api::SETTINGS, CHECK)?;
        let nodes: Vec<_> = survey.nodes().map(|node| (node.id, &node.settings)).collect();
        let keys = cluster_keys().iter().filter(|it| key.is_none_or(|name| name == it.name));
        let all: Vec<_> =
            keys.map(|it| (it, setting(&it.name, &it.default, &stored, &nodes))).collect();
        match &all[..] {
            [(_, one)] => print(self.json, &json!(one), &shown(&one.value)),
            all => {
                let by_key: BTreeMap<_, _> = all.iter().map(|(key, it)| (&key.name, it)).collect();
                print(self.json, &json!(by_key), &table(all));
            }
        }
        for (key, setting) in &all {
            for (value, ids) in &setting.others {
                let waits = setting.source != "differs" && !key.applies_at_once();
                let until = if waits { " until `quorate restart`" } else { "" };
                print_message(&format!("{} is {value} on {}{until}", key.name, names(ids)));
            }
        }
        refusals(&nodes).for_each(|line| print_message(&line));
        Ok(if key.is_some() && all[0].1.source == "differs" { Done::No } else { Done::Yes })
    }
}

fn find_key(name: &str, what: &str) -> Result<&'static Key, Failure> {
    cluster_key(name).map_err(|cause| Failure::new(Kind::Usage, what, cause, LIST_KEYS))
}

fn parse([name, text]: &[String; 2], what: &str) -> Result<(&'static Key, Value), Failure> {
    let key = find_key(name, what)?;
    let wrong =
        |cause| Failure::new(Kind::Refused, format!("set {name}"), cause, "nothing was changed");
    Ok((key, key.parse(text).map_err(wrong)?))
}

fn refusals(nodes: &[(NodeId, &SettingsStatus)]) -> impl Iterator<Item = String> {
    nodes.iter().filter_map(|(id, node)| {
        let cause = node.refused.as_ref()?;
        Some(format!(
            "{id} does not use the cluster's settings, which contradict its file: {cause}"
        ))
    })
}

/// Returns a message about which keys are in effect, and whether further waiting is pointless.
fn outcome(keys: &[&Key], stored: &Values, nodes: &[(NodeId, &SettingsStatus)]) -> (String, bool) {
    let mut lines = Vec::new();
    let mut is_final = true;
    for key in keys {
        let Setting { value, source, others } = setting(&key.name, &key.default, stored, nodes);
        let is_behind = |(id, node): &&(NodeId, &SettingsStatus)| {
            node.from_cluster.get(&key.name) != stored.get(&key.name)
                && others.values().any(|ids| ids.contains(id))
        };
        let behind = Vec::from_iter(nodes.iter().filter(is_behind).map(|(id, _)| *id));
        let value = match source {
            "differs" => "as in each node's file".to_owned(),
            _ => readable(key, &value),
        };
        let state = match (behind.is_empty(), key.applies_at_once()) {
            (true, _) => "in use".to_owned(),
            (false, false) => {
                format!("stored; run `quorate restart` to apply it on {}", names(&behind))
            }
            (false, true) => format!("stored, but not in use on {}", names(&behind)),
        };
        is_final &= behind.is_empty() || !key.applies_at_once();
        lines.push(format!("{} is {value}: {state}", key.name));
    }
    lines.extend(refusals(nodes));
    (lines.join("\n"), is_final)
}

fn readable(key: &Key, value: &Value) -> String {
    key.with_unit(value).unwrap_or_else(|| shown(value))
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

fn table(all: &[(&Key, Setting)]) -> String {
    let width = all.iter().map(|(key, _)| key.name.len()).max().unwrap_or_default();
    let line = |key: &str, value: &str, source: &str, applies: &str| {
        format!("{key:width$}  {value:>12}  {source:7}  {applies}")
    };
    let rows = all.iter().map(|(key, it)| {
        let applies = if key.applies_at_once() { "at once" } else { "at a restart" };
        line(&key.name, &readable(key, &it.value), it.source, applies)
    });
    let head = line("key", "value", "source", "a change applies");
    [head].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

fn setting(
    key: &str,
    default: &Value,
    stored: &Values,
    nodes: &[(NodeId, &SettingsStatus)],
) -> Setting {
    let in_file = |node: &SettingsStatus| {
        node.from_file.get(key).or(node.from_voters.get(key)).unwrap_or(default).clone()
    };
    let files: Vec<Value> = nodes.iter().map(|(_, node)| in_file(node)).collect();
    let (value, source) = match stored.get(key) {
        Some(value) => (value.clone(), "cluster"),
        None if nodes.iter().all(|(_, node)| !node.from_file.contains_key(key)) => {
            (files.first().unwrap_or(default).clone(), "default")
        }
        None if files.iter().all(|value| *value == files[0]) => (files[0].clone(), "file"),
        None => (Value::Null, "differs"),
    };
    let mut others: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ((id, node), in_file) in nodes.iter().zip(&files) {
        let running = node.from_cluster.get(key).unwrap_or(in_file);
        if *running != value || source == "differs" {
            others.entry(shown(running)).or_default().push(*id);
        }
    }
    Setting { value, source, others }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_says_what_is_left_to_do() {
        for (name, has_it, expected, is_final) in [
            ("files.trash_ms", true, "in use", true),
            ("files.trash_ms", false, "stored, but not in use on n1", false),
            ("hibernate_after_ms", false, "stored; run `quorate restart` to apply it on n1", true),
        ] {
            let stored = Values::from([(name.to_owned(), json!(60_000))]);
            let from_cluster = if has_it { stored.clone() } else { Values::new() };
            let node = SettingsStatus { from_cluster, ..SettingsStatus::default() };
            let found = outcome(&[cluster_key(name).unwrap()], &stored, &[(NodeId(1), &node)]);
            assert_eq!(found, (format!("{name} is 1m: {expected}"), is_final));
        }
    }

    /// The default is 3. Each node has a value in its file, and one that it took from the cluster.
    #[test]
    fn a_setting_names_its_source_and_the_nodes_that_run_with_another_value() {
        let values =
            |it: Option<u8>| it.map(|it| ("k".to_owned(), json!(it))).into_iter().collect();
        for (stored, nodes, expected) in [
            (None, [(None, None), (None, None)], json!([3, "default", {}])),
            (None, [(Some(2), None), (Some(2), None)], json!([2, "file", {}])),
            (
                None,
                [(Some(2), None), (None, None)],
                json!([null, "differs", { "2": [1], "3": [2] }]),
            ),
            (Some(5), [(Some(2), Some(5)), (None, None)], json!([5, "cluster", { "3": [2] }])),
            (None, [(None, Some(5)), (None, None)], json!([3, "default", { "5": [1] }])),
        ] {
            let [first, second] = nodes.map(|(file, cluster)| SettingsStatus {
                from_file: values(file),
                from_cluster: values(cluster),
                ..SettingsStatus::default()
            });
            let Setting { value, source, others } = setting(
                "k",
                &json!(3),
                &values(stored),
                &[(NodeId(1), &first), (NodeId(2), &second)],
            );
            assert_eq!(json!([value, source, others]), expected);
        }
    }
}
