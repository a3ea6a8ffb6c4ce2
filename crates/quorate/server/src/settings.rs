//! The keys that `quorate config set` can set for the whole cluster, and how their values override a
//! node's file. Addresses, paths and secrets stay in the file.

use std::sync::Arc;

use quorate_management::settings::{self, Settings, Values};
use quorate_runtime::status::SettingsStatus;
use serde_json::{Value, json};

use crate::ServeConfig;

struct Key {
    name: &'static str,
    get: fn(&ServeConfig) -> Value,
    set: fn(&mut ServeConfig, Value) -> serde_json::Result<()>,
}

/// Each entry is a key of the node or of a service's table, and the path to its field.
macro_rules! keys {
    ($($part:ident $(.$table:ident)?: $fields:tt)*) => {
        &[$(keys!(@table [$part $($table)?] $fields),)*]
    };
    (@table $path:tt [$($field:ident),* $(,)?]) => {
        &[$(keys!(@key $path $field),)*]
    };
    (@key [$part:ident $($table:ident)?] $field:ident) => {
        Key {
            name: concat!($(stringify!($table), ".",)? stringify!($field)),
            get: |config| json!(config.$part$(.$table)?.$field),
            set: |config, value| {
                config.$part$(.$table)?.$field = serde_json::from_value(value)?;
                Ok(())
            },
        }
    };
}

const KEYS: &[&[Key]] = keys! {
    own: [
        heartbeat_ms, election_timeout_min_ms, election_timeout_max_ms, hibernate_after_ms,
        digest_interval_ms, replace_dead_voters, snapshot_log_bytes,
    ]
    services.zookeeper: [
        session_timeout_min_ms, session_timeout_max_ms, linearizable_reads, read_only_mode,
        container_check_ms, packet_bytes_max, listing_bytes_max, data_bytes_max, sessions_max,
        ephemerals_per_session_max, request_work_ms_max,
    ]
    services.etcd: [
        request_bytes_max, quota_bytes, data_memory_bytes, request_keys_max, history_ms,
        progress_notify_ms, client_idle_ms, learners_max,
    ]
    services.redis: [
        durability, replicas, min_replicas, replace_after_seconds, maxmemory, max_reply_bytes,
        max_busy_seconds,
    ]
    services.files: [
        replication, min_replicas, chunk_bytes, trash_ms, dead_after_ms, repair_bytes_per_second,
        rebalance_bytes_per_second, scrub_period_ms, scrub_bytes_per_second, scrub_pause_ms,
        namespace_bytes_max, redirect_to_workers,
    ]
    services.jobs: [task_memory_bytes, task_disk_bytes, worker_timeout_ms]
};

fn keys() -> impl Iterator<Item = &'static Key> {
    KEYS.iter().copied().flatten()
}

/// Every key that can be set for the whole cluster, with its default. A null means that the key is
/// unset.
pub fn cluster_keys() -> Vec<(&'static str, Value)> {
    let defaults = ServeConfig::default();
    keys().map(|key| (key.name, (key.get)(&defaults))).collect()
}

/// Says why a key cannot be set for the whole cluster, if so.
pub fn check_cluster_key(name: &str) -> Result<(), String> {
    let distances = keys().map(|key| {
        let is_field = key.name.rsplit('.').next() == Some(name);
        (strsim::osa_distance(name, key.name).min(if is_field { 1 } else { usize::MAX }), key.name)
    });
    let hint = match distances.min() {
        Some((0, _)) => return Ok(()),
        Some((1..=3, nearest)) => format!("; did you mean `{nearest}`?"),
        _ => String::new(),
    };
    Err(format!("`{name}` is not a setting of the whole cluster{hint}"))
}

/// Returns the configuration with the cluster's values. It skips the keys of newer builds.
fn with_values(file: &ServeConfig, values: &Values) -> Result<ServeConfig, String> {
    let mut config = file.clone();
    for (key, value) in keys().filter_map(|key| Some((key, values.get(key.name)?))) {
        (key.set)(&mut config, value.clone())
            .map_err(|error| format!("`{} = {value}`: {error}", key.name))?;
    }
    config.check().map_err(|error| error.to_string())?;
    Ok(config)
}

fn check_change(file: &ServeConfig, before: &Values, after: &Values) -> Result<(), String> {
    after
        .keys()
        .filter(|key| !before.contains_key(*key))
        .try_for_each(|key| check_cluster_key(key))?;
    with_values(file, after)?;
    // A lease lasts as long as the others refuse to vote, so all members must change at once.
    let key = "election_timeout_min_ms";
    if file.read_lease_drift_ppm.is_some() && before.get(key) != after.get(key) {
        return Err(format!(
            "`{key}` cannot change node by node while `read_lease_drift_ppm` is set"
        ));
    }
    Ok(())
}

/// Applies the cluster's values, as the node has last seen them, to its file.
pub(crate) fn apply_stored(file: &ServeConfig) -> (ServeConfig, Settings) {
    apply(file, settings::stored(file))
}

/// Values that contradict the file are left out together, because a node that did not start could
/// never learn better ones.
fn apply(file: &ServeConfig, mut from_cluster: Values) -> (ServeConfig, Settings) {
    let (config, refused) = match with_values(file, &from_cluster) {
        Ok(config) => (config, None),
        Err(cause) => {
            tracing::error!(%cause, "the cluster's settings contradict this node's file, and are not used");
            (file.clone(), Some(cause))
        }
    };
    from_cluster.retain(|name, _| refused.is_none() && keys().any(|key| key.name == name));
    let defaults = ServeConfig::default();
    let in_file = keys().filter(|key| (key.get)(file) != (key.get)(&defaults));
    let from_file = in_file.map(|key| (key.name.to_owned(), (key.get)(file))).collect();
    let file = file.clone();
    let check = Arc::new(move |before: &Values, after: &Values| check_change(&file, before, after));
    (config, Settings { status: SettingsStatus { from_cluster, from_file, refused }, check })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(more: &str) -> ServeConfig {
        let member = "{ id = 1, member = 'a:1', admin = '127.0.0.1:2', zookeeper = '127.0.0.1:3' }";
        let text = format!("node = 1\ndata_dir = '/x'\nmembers = [{member}]\n{more}");
        crate::config_file::parse(&text).unwrap()
    }

    fn values(json: &str) -> Values {
        serde_json::from_str(json).unwrap()
    }

    /// The text is a record as it is stored.
    #[test]
    fn the_clusters_values_override_the_file_and_unknown_keys_are_skipped() {
        let stored = r#"{"files.replication":2,"of.a_newer_build":1,"redis.durability":"memory"}"#;
        let (config, Settings { status, .. }) =
            apply(&file("heartbeat_ms = 50\nfiles.replication = 5"), values(stored));
        assert_eq!((config.services.files.replication, config.heartbeat_ms), (2, 50));
        assert_eq!(
            status.from_cluster,
            values(r#"{"files.replication":2,"redis.durability":"memory"}"#)
        );
        assert_eq!(status.from_file, values(r#"{"files.replication":5,"heartbeat_ms":50}"#));
    }

    #[test]
    fn a_node_whose_file_contradicts_the_values_starts_without_them() {
        let stored = values(r#"{"election_timeout_min_ms":300}"#);
        let (config, Settings { status, .. }) = apply(&file("heartbeat_ms = 400"), stored);
        assert_eq!(config.election_timeout_min_ms, 1_000);
        assert!(status.from_cluster.is_empty() && status.refused.is_some());
    }

    #[test]
    fn a_change_is_checked_like_a_file() {
        for (more, after, cause) in [
            ("", r#"{"files.replication":0}"#, "at least 1"),
            ("", r#"{"files.replication":"two"}"#, "expected u8"),
            ("", r#"{"files.trash_ms":30}"#, "were seconds meant?"),
            ("", r#"{"redis.durability":"never"}"#, "everysec"),
            ("", r#"{"heartbeat_ms":900}"#, "at least twice"),
            ("", r#"{"files.replicaton":2}"#, "did you mean `files.replication`?"),
            ("", r#"{"maxmemory":2}"#, "did you mean `redis.maxmemory`?"),
            ("", r#"{"data_dir":"/y"}"#, "not a setting of the whole cluster"),
            ("read_lease_drift_ppm = 500", r#"{"election_timeout_min_ms":500}"#, "node by node"),
        ] {
            let refused = check_change(&file(more), &Values::new(), &values(after)).unwrap_err();
            assert!(refused.contains(cause), "{after}: {refused}");
        }
    }

    #[test]
    fn the_manual_lists_every_key() {
        let page = include_str!("../../../../docs/running/settings.md");
        for key in keys() {
            let (table, field) = key.name.split_once('.').unwrap_or(("none", key.name));
            let row = page.lines().find(|line| line.starts_with(&format!("| {table} |")));
            assert!(row.is_some_and(|row| row.contains(&format!("`{field}`"))), "{}", key.name);
        }
    }
}
