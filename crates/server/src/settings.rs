//! How the cluster's values and the number of its voters override a node's file, when the node starts
//! and while it runs.

use std::sync::{Arc, Mutex};

use quorate_management::settings::{self, Facts, Settings, Update, Values};
use quorate_runtime::status::SettingsStatus;
use quorate_runtime::threads::sync::lock;
use serde_json::{Value, json};

use crate::{Key, ServeConfig, cluster_key, cluster_keys};

/// Returns the configuration with the cluster's values. It skips the keys of newer builds.
fn with_values(file: &ServeConfig, values: &Values) -> Result<ServeConfig, String> {
    let mut config = file.clone();
    for key in cluster_keys() {
        values.get(&key.name).map_or(Ok(()), |value| key.set(&mut config, value))?;
    }
    config.check().map_err(|error| error.to_string())?;
    Ok(config)
}

/// Fills in the defaults that depend on the number of voters. Redis's `min_replicas` also depends on its
/// chain, so the chain derives that one.
pub(crate) fn with_defaults(mut config: ServeConfig, has_one_voter: bool) -> ServeConfig {
    let copies = if config.managed && has_one_voter { 1 } else { 2 };
    config.services.files.min_replicas.get_or_insert(copies);
    config
}

/// Like `with_defaults`, and also fills in the defaults that depend on whether the cluster began empty.
fn with_cluster_defaults(mut config: ServeConfig, facts: &Facts) -> ServeConfig {
    let compacts = &mut config.services.etcd.compact_when_full;
    *compacts = compacts.or(facts.began_empty.then_some(true));
    with_defaults(config, facts.has_one_voter)
}

/// Removes the values that `init --voters 1` and `join` have written into a file as defaults.
fn without_generated_defaults(file: &ServeConfig, facts: &Facts) -> ServeConfig {
    let mut file = file.clone();
    if file.has_generated_minimums && facts.began_alone {
        file.services.redis.min_replicas.take_if(|count| *count == 1);
        file.services.files.min_replicas.take_if(|count| *count == 1);
    }
    file
}

fn check_change(file: &ServeConfig, before: &Values, after: &Values) -> Result<(), String> {
    let mut new = after.keys().filter(|key| !before.contains_key(*key));
    new.try_for_each(|key| cluster_key(key).map(drop))?;
    with_values(file, after)?;
    // A read lease lasts as long as the other voters refuse to vote, so all members must change this timeout
    // at once.
    let key = "election_timeout_min_ms";
    if file.read_lease_drift_ppm.is_some() && before.get(key) != after.get(key) {
        return Err(format!(
            "`{key}` cannot change node by node while `read_lease_drift_ppm` is set"
        ));
    }
    Ok(())
}

/// A node's file, and the cluster's values that it runs with.
struct InUse {
    file: ServeConfig,
    values: Values,
}

impl InUse {
    /// Adopts the cluster's values for the keys that `is_due` selects. If they conflict with the file, all of
    /// them are ignored. The node must still start, or it could never receive corrected values.
    fn adopt(&mut self, facts: &Facts, is_due: fn(&Key) -> bool) -> (ServeConfig, SettingsStatus) {
        let file = without_generated_defaults(&self.file, facts);
        let value = |key: &Key| {
            let values = if is_due(key) { &facts.values } else { &self.values };
            Some((key.name.clone(), values.get(&key.name)?.clone()))
        };
        let wanted: Values = cluster_keys().iter().filter_map(value).collect();
        let (config, refused) = match with_values(&file, &wanted) {
            Ok(config) => {
                self.values = wanted;
                // Also check all the cluster's values: after a conflict, the next start would ignore them
                // all.
                (config, with_values(&file, &facts.values).err())
            }
            Err(cause) => (self.unchanged(&file), Some(cause)),
        };
        if let Some(cause) = &refused {
            tracing::error!(%cause, "the cluster's settings contradict this node's file");
        }
        let differences = |config: ServeConfig| -> Values {
            let values = cluster_keys().iter().map(|key| (key, key.get(&config)));
            let values = values.filter(|(key, value)| *value != key.default);
            values.map(|(key, value)| (key.name.clone(), value)).collect()
        };
        let mut from_voters = differences(with_cluster_defaults(file.clone(), facts));
        let from_file = differences(with_defaults(file, false));
        from_voters.retain(|key, _| !from_file.contains_key(key));
        let from_cluster = self.values.clone();
        let status =
            SettingsStatus { from_cluster, from_file, from_voters, is_live: true, refused };
        (with_cluster_defaults(config, facts), status)
    }

    /// The configuration with the values in use, which have been checked.
    fn unchanged(&self, file: &ServeConfig) -> ServeConfig {
        let mut config = file.clone();
        for key in cluster_keys() {
            _ = self.values.get(&key.name).map(|value| key.set(&mut config, value));
        }
        config
    }
}

/// Applies the cluster's values, as the node has last seen them, to its file.
pub(crate) fn apply_stored(file: &ServeConfig) -> std::io::Result<(ServeConfig, Settings)> {
    let facts = settings::stored(file).map_err(|cause| {
        std::io::Error::other(format!("{cause}, which holds settings; run the build that wrote it"))
    })?;
    let mut in_use = InUse { file: file.clone(), values: Values::new() };
    let (config, _) = in_use.adopt(&facts, |_| true);
    let file = file.clone();
    let in_use = Mutex::new(in_use);
    let check = Arc::new(move |before: &Values, after: &Values| check_change(&file, before, after));
    let update = Arc::new(move |facts: &Facts| {
        let (config, status) = lock(&in_use).adopt(facts, Key::applies_at_once);
        Update { status, tables: config.with_one_rack().services.into_tables() }
    });
    let parse = |key: &str, text: &str| cluster_key(key)?.parse(text);
    Ok((config, Settings { check, need_restart, parse, describe, update }))
}

fn describe(stored: &Values, node: &SettingsStatus) -> Value {
    let row = |key: &Key| {
        let in_file = node.from_file.get(&key.name);
        let fallback = in_file.or(node.from_voters.get(&key.name)).unwrap_or(&key.default);
        let (value, source) = match stored.get(&key.name) {
            Some(value) => (value, "cluster"),
            None => (fallback, if in_file.is_some() { "file" } else { "default" }),
        };
        json!({
            "key": key.name,
            "value": key.with_unit(value).map_or_else(|| value.clone(), Value::from),
            "source": source,
            "at_once": key.applies_at_once(),
            "in_use": node.from_cluster.get(&key.name).unwrap_or(fallback) == value,
        })
    };
    cluster_keys().iter().map(row).collect()
}

fn need_restart(values: &Values) -> bool {
    cluster_keys().iter().any(|key| !key.applies_at_once() && values.contains_key(&key.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::managed::HEAD_WITH_MINIMUMS;

    fn file(more: &str) -> ServeConfig {
        let member = "{ id = 1, member = 'a:1', admin = '127.0.0.1:2', zookeeper = '127.0.0.1:3' }";
        let text = format!("node = 1\ndata_dir = '/x'\nmembers = [{member}]\n{more}");
        crate::config_file::parse(&text).unwrap()
    }

    fn values(json: &str) -> Values {
        serde_json::from_str(json).unwrap()
    }

    fn facts(json: &str) -> Facts {
        Facts { values: values(json), ..Facts::default() }
    }

    fn node(more: &str) -> InUse {
        InUse { file: file(more), values: Values::new() }
    }

    /// The text is a record as it is stored.
    #[test]
    fn the_clusters_values_override_the_file_and_unknown_keys_are_skipped() {
        let stored = r#"{"files.replication":2,"of.a_newer_build":1,"redis.durability":"memory"}"#;
        let (config, status) =
            node("heartbeat_ms = 50\nfiles.replication = 5").adopt(&facts(stored), |_| true);
        assert_eq!((config.services.files.replication, config.heartbeat_ms), (2, 50));
        assert_eq!(
            status.from_cluster,
            values(r#"{"files.replication":2,"redis.durability":"memory"}"#)
        );
        assert_eq!(status.from_file, values(r#"{"files.replication":5,"heartbeat_ms":50}"#));
    }

    #[test]
    fn a_node_whose_file_contradicts_the_values_starts_without_them() {
        let stored = facts(r#"{"election_timeout_min_ms":300}"#);
        let (config, status) = node("heartbeat_ms = 400").adopt(&stored, |_| true);
        assert_eq!(config.election_timeout_min_ms, 1_000);
        assert!(status.from_cluster.is_empty() && status.refused.is_some());
    }

    #[test]
    fn a_running_node_takes_up_only_what_applies_at_once_and_fits_its_file() {
        let mut node = node("redis.replicas = 2");
        node.adopt(&facts(r#"{"heartbeat_ms":50,"files.trash_ms":0}"#), |_| true);
        let in_use = r#"{"heartbeat_ms":50,"files.replication":2}"#;
        for (stored, is_refused) in [
            (r#"{"heartbeat_ms":70,"files.replication":2}"#, false),
            (r#"{"files.replication":1,"redis.min_replicas":3}"#, true),
            (r#"{"files.replication":2}"#, false),
        ] {
            let (config, status) = node.adopt(&facts(stored), Key::applies_at_once);
            assert_eq!(
                (status.from_cluster, status.refused.is_some()),
                (values(in_use), is_refused)
            );
            let files = &config.services.files;
            assert_eq!(
                (config.heartbeat_ms, files.replication, files.trash_ms),
                (50, 2, 259_200_000)
            );
        }
    }

    #[test]
    fn min_replicas_follows_the_voters_unless_an_operator_has_set_it() {
        let tls = "certificate = 'c', key = 'k', ca = 'a'";
        let managed =
            format!("managed = true\nmember_tls = {{ {tls} }}\nadmin_tls = {{ {tls} }}\n");
        let ones = "redis.min_replicas = 1\nfiles.min_replicas = 1";
        let generated = format!("{HEAD_WITH_MINIMUMS}\n{ones}");
        let set = r#"{"redis.min_replicas":1,"files.min_replicas":1}"#;
        for (case, more, stored, began_alone, has_one_voter, expected) in [
            ("one voter", "", "{}", true, true, (None, 1)),
            ("grown", "", "{}", true, false, (None, 2)),
            ("set in the file", ones, "{}", true, false, (Some(1), 1)),
            ("set in the cluster", &generated, set, true, false, (Some(1), 1)),
            ("generated, one voter", &generated, "{}", true, true, (None, 1)),
            ("generated, grown", &generated, "{}", true, false, (None, 2)),
            ("lowered from a generated 2", &generated, "{}", false, false, (Some(1), 1)),
        ] {
            let facts =
                Facts { values: values(stored), began_alone, has_one_voter, began_empty: false };
            let services = node(&format!("{managed}{more}")).adopt(&facts, |_| true).0.services;
            let found = (services.redis.min_replicas, services.files.min_replicas.unwrap());
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_change_is_checked_like_a_file() {
        let check = |more, after| check_change(&file(more), &Values::new(), &values(after));
        for (more, after, cause) in [
            ("", r#"{"files.replication":0}"#, "in `[files]`, `replication` must be at least 1"),
            ("", r#"{"files.replication":"two"}"#, "expected u8"),
            ("", r#"{"files.trash_ms":30}"#, "were seconds meant?"),
            ("", r#"{"redis.durability":"never"}"#, "everysec"),
            ("", r#"{"heartbeat_ms":900}"#, "at least twice"),
            ("", r#"{"voters":0}"#, "at least 1"),
            ("", r#"{"voters":8}"#, "at most 7"),
            ("", r#"{"voters":"3"}"#, "expected a number"),
            ("", r#"{"files.replicaton":2}"#, "did you mean `files.replication`?"),
            ("", r#"{"maxmemory":2}"#, "did you mean `redis.maxmemory`?"),
            ("", r#"{"data_dir":"/y"}"#, "not a setting of the whole cluster"),
            ("", r#"{"segment_bytes":1000000}"#, "not a setting of the whole cluster"),
            ("read_lease_drift_ppm = 500", r#"{"election_timeout_min_ms":500}"#, "node by node"),
        ] {
            let refused = check(more, after).unwrap_err();
            assert!(refused.contains(cause), "{after}: {refused}");
        }
        assert_eq!(
            [r#"{"voters":1}"#, r#"{"voters":7}"#].map(|it| check("", it)),
            [Ok(()), Ok(())]
        );
    }
}
