//! The declared settings of all tables, under the names that `quorate config` uses.

use std::sync::LazyLock;

use quorate_runtime::config::{Applies, Setting};
use serde_json::Value;

use crate::ServeConfig;
use crate::settings::with_defaults;

/// The number of voters that the cluster keeps, by promoting workers. No file has this key.
pub(crate) const VOTERS: Setting = Setting::count(1).at_most(7).at_once().named("voters");

/// A setting, with its table.
#[derive(Debug)]
pub struct Key {
    /// The whole name, such as `files.replication`.
    pub name: String,
    /// The value if nothing sets it. A null means that the key is unset.
    pub default: Value,
    pub(crate) table: Option<&'static str>,
    /// Its unit and range, and when a change applies.
    pub setting: Setting,
}

impl Key {
    /// Whether running nodes apply a change without a restart.
    pub fn applies_at_once(&self) -> bool {
        self.setting.applies == Applies::AtOnce
    }

    /// Reads a value from the command line. A number is stored without its unit.
    pub fn parse(&self, text: &str) -> Result<Value, String> {
        match (serde_json::from_str(text), self.setting.unit) {
            (Ok(switch @ Value::Bool(_)), _) => Ok(switch),
            (_, Some(unit)) => unit.parse(text).map(Value::from),
            (Ok(word @ Value::String(_)), None) => Ok(word),
            (_, None) => Ok(text.into()),
        }
    }

    /// Writes a number with its unit.
    pub fn with_unit(&self, value: &Value) -> Option<String> {
        Some(self.setting.unit?.format(value.as_u64()?))
    }

    pub(crate) fn get(&self, config: &ServeConfig) -> Value {
        let table = config.tables().into_iter().find(|(name, _)| *name == self.table);
        table.map_or(Value::Null, |(_, table)| table.get(self.setting.name))
    }

    pub(crate) fn set(&self, config: &mut ServeConfig, value: &Value) -> Result<(), String> {
        let set = match config.table_mut(self.table) {
            Some(table) if self.name != VOTERS.name => table.set(self.setting.name, value),
            _ => value.as_u64().ok_or("expected a number".into()).and_then(|it| VOTERS.check(it)),
        };
        set.map_err(|cause| format!("`{} = {value}`: {cause}", self.name))
    }
}

/// Every declared key of a file.
pub fn declared_keys() -> Vec<Key> {
    let defaults = with_defaults(ServeConfig::default(), false);
    let mut keys = Vec::new();
    for (table, values) in defaults.tables() {
        keys.extend(values.settings().iter().map(|&setting| Key {
            name: table.into_iter().chain([setting.name]).collect::<Vec<_>>().join("."),
            default: values.get(setting.name),
            table,
            setting,
        }));
    }
    keys
}

/// Every key that can be set for the whole cluster.
pub fn cluster_keys() -> &'static [Key] {
    static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
        let voters =
            Key { name: VOTERS.name.into(), default: Value::Null, table: None, setting: VOTERS };
        let shared =
            declared_keys().into_iter().filter(|key| key.setting.applies != Applies::FromFile);
        [voters].into_iter().chain(shared).collect()
    });
    &KEYS
}

/// Finds a key, or says why it cannot be set for the whole cluster.
pub fn cluster_key(name: &str) -> Result<&'static Key, String> {
    let distances = cluster_keys().iter().map(|key| {
        let most = if key.setting.name == name { 1 } else { usize::MAX };
        (strsim::osa_distance(name, &key.name).min(most), key)
    });
    let hint = match distances.min_by_key(|(distance, key)| (*distance, &key.name)) {
        Some((0, key)) => return Ok(key),
        Some((1..=3, nearest)) => format!("; did you mean `{}`?", nearest.name),
        _ => String::new(),
    };
    Err(format!("`{name}` is not a setting of the whole cluster{hint}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_command_line_is_stored_as_older_builds_read_it() {
        for (name, text, stored) in [
            ("voters", "3", json!(3)),
            ("files.trash_ms", "7d", json!(604_800_000)),
            ("redis.maxmemory", "1G", json!(1 << 30)),
            ("redis.replace_after_seconds", "2m", json!(120)),
            ("redis.durability", "memory", json!("memory")),
            ("replace_dead_voters", "true", json!(true)),
            ("replace_dead_voters", "30s", json!(30_000)),
        ] {
            assert_eq!(cluster_key(name).unwrap().parse(text), Ok(stored));
        }
    }
}
