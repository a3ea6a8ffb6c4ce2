//! `quorate config`: reads and changes the settings that are set once for the whole cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_cli::admin::{self, Address, text_of};
use quorate_cli::failure::{Done, Failure, Kind, print, say};
use quorate_cli::nodes::Nodes;
use quorate_cli::target::Survey;
use quorate_server::{SettingsStatus, check_cluster_key, cluster_keys};
use serde::Serialize;
use serde_json::{Value, json};

use crate::status::workers::names;

type Values = BTreeMap<String, Value>;

const TIMEOUT: Duration = Duration::from_secs(30);
const LIST_KEYS: &str =
    "`quorate config get` lists the keys; all others belong in each node's file";

/// Show and change the settings that all nodes share
#[derive(Args)]
#[command(after_help = "Examples:
  quorate config get
  quorate config set files.replication 2
  quorate restart                             the nodes take up new values when they restart")]
pub struct Config {
    #[command(flatten)]
    nodes: Nodes,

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
        /// Keys and values. All are set, or none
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
    /// The value once all nodes have restarted. It is null if the key is unset, or the files differ.
    value: Value,
    /// `cluster`, `file`, `default` or `differs`.
    source: &'static str,
    /// The nodes that do not run with `value`, by what they run with.
    others: BTreeMap<String, Vec<u64>>,
}

impl Config {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let changes: Values = match &self.action {
            Action::Get { key } => return self.get(key.as_deref()),
            Action::Unset { keys } => keys.iter().map(|key| (key.clone(), Value::Null)).collect(),
            Action::Set { pairs } => match pairs.as_chunks() {
                (pairs, []) => pairs.iter().map(|[key, text]| (key.clone(), parse(text))).collect(),
                (_, [key, ..]) => {
                    let (what, help) = (format!("set {key}"), "write KEY VALUE for each setting");
                    return Err(Failure::new(Kind::Usage, what, "its value is missing", help));
                }
            },
        };
        let what = "change the settings";
        changes.keys().try_for_each(|key| check_key(key, what))?;
        let via = <Survey>::take(&self.nodes.addresses()?)?.via;
        let values = request(via, "POST /config", &json!(changes).to_string(), what)?;
        let text = "stored; each node takes it up when it restarts: run `quorate restart`";
        print(self.json, &json!(values), text);
        Ok(Done::Yes)
    }

    fn get(&self, key: Option<&str>) -> Result<Done, Failure> {
        let what = "read the settings";
        key.into_iter().try_for_each(|key| check_key(key, what))?;
        let survey = <Survey>::take(&self.nodes.addresses()?)?;
        let stored = request(survey.via.clone(), "GET /config", "", what)?;
        let nodes: Vec<_> = survey.nodes().map(|node| (node.id, &node.settings)).collect();
        let keys = cluster_keys().into_iter().filter(|(name, _)| key.is_none_or(|it| it == *name));
        let all: Vec<_> =
            keys.map(|(name, default)| (name, setting(name, &default, &stored, &nodes))).collect();
        match &all[..] {
            [(_, one)] => print(self.json, &json!(one), &shown(&one.value)),
            all => {
                let by_key: BTreeMap<_, _> = all.iter().map(|(name, it)| (name, it)).collect();
                print(self.json, &json!(by_key), &table(all));
            }
        }
        for (name, setting) in &all {
            let until = if setting.source == "differs" { "" } else { " until `quorate restart`" };
            for (value, ids) in &setting.others {
                say(&format!("{name} is {value} on {}{until}", names(ids)));
            }
        }
        for (id, cause) in nodes.iter().filter_map(|(id, it)| Some((id, it.refused.as_ref()?))) {
            say(&format!(
                "n{id} has started without the cluster's settings, which contradict its file: {cause}"
            ));
        }
        Ok(if key.is_some() && all[0].1.source == "differs" { Done::No } else { Done::Yes })
    }
}

fn check_key(key: &str, what: &str) -> Result<(), Failure> {
    check_cluster_key(key).map_err(|cause| Failure::new(Kind::Usage, what, cause, LIST_KEYS))
}

/// Reads a number or a flag. Anything else is text.
fn parse(text: &str) -> Value {
    serde_json::from_str(text)
        .ok()
        .filter(|it: &Value| !it.is_null())
        .unwrap_or_else(|| text.into())
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "none".to_owned(),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

fn table(all: &[(&str, Setting)]) -> String {
    let width = all.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let line =
        |key: &str, value: &str, source: &str| format!("{key:width$}  {value:>12}  {source}");
    let rows = all.iter().map(|(name, it)| line(name, &shown(&it.value), it.source));
    [line("key", "value", "source")].into_iter().chain(rows).collect::<Vec<_>>().join("\n")
}

fn setting(
    key: &str,
    default: &Value,
    stored: &Values,
    nodes: &[(u64, &SettingsStatus)],
) -> Setting {
    let in_file = |node: &SettingsStatus| node.from_file.get(key).unwrap_or(default).clone();
    let files: Vec<Value> = nodes.iter().map(|(_, node)| in_file(node)).collect();
    let (value, source) = match stored.get(key) {
        Some(value) => (value.clone(), "cluster"),
        None if files.iter().all(|value| value == default) => (default.clone(), "default"),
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

fn request(via: Address, request: &str, body: &str, what: &str) -> Result<Values, Failure> {
    let unknown = |cause: String| match body {
        "" => Failure::new(Kind::Unreachable, what, cause, "see `quorate status`"),
        _ => {
            let help = "the change may have taken effect: check with `quorate config get`";
            Failure::new(Kind::Unknown, what, cause, help)
        }
    };
    let answer = admin::send(via, request, body.as_bytes(), TIMEOUT)
        .and_then(|answer| Ok((answer.status, answer.text()?)));
    match answer.map_err(|error| unknown(error.to_string()))? {
        (200, text) => serde_json::from_str(&text).map_err(|error| unknown(error.to_string())),
        (404, _) => {
            Err(Failure::new(Kind::Refused, what, "the node runs an older build", "upgrade it"))
        }
        (..500, text) => {
            Err(Failure::new(Kind::Refused, what, text_of(&text, "error"), "nothing was changed"))
        }
        (_, text) => Err(unknown(text_of(&text, "error"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
                refused: None,
            });
            let Setting { value, source, others } =
                setting("k", &json!(3), &values(stored), &[(1, &first), (2, &second)]);
            assert_eq!(json!([value, source, others]), expected);
        }
    }
}
