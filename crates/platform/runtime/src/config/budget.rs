//! The table `[budget]`, which overrides the node's detected resources and their division among services.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ConfigError, Setting};

const MEMORY_BYTES_MIN: u64 = 64 << 20;
const DESCRIPTORS_MIN: u64 = 192;
const SHARE_BYTES_MIN: u64 = 1 << 20;
const SHARE_DESCRIPTORS_MIN: u64 = 4;

/// The totals, and the shares of single services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BudgetConfig {
    /// The memory of the node and its child processes; at least 64 MiB. The default is the least of
    /// the host's memory, the cgroup's limit and the process's limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The number of open files and connections; at least 192. The default and the maximum is the
    /// hard limit on open files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub descriptors: Option<u64>,
    /// The disk space that the services divide. If it is unset, only the free space limits them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// How many nodes share the memory of this host or cgroup equally. `quorate up` sets it to its
    /// number of nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes_per_host: Option<u64>,
    /// The shares that are not derived, by service.
    #[serde(flatten)]
    pub shares: BTreeMap<String, ShareConfig>,
}

/// A service's table in `[budget]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "one of `memory_bytes`, `descriptors`, `disk_bytes`, `nodes_per_host`, or a service's table"
)]
pub struct ShareConfig {
    /// The service's memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The service's connections and open files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub descriptors: Option<u64>,
    /// The service's disk space.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
}

impl BudgetConfig {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The share that is configured for a service.
    pub fn share(&self, service: &str) -> ShareConfig {
        self.shares.get(service).copied().unwrap_or_default()
    }

    /// Checks the values. `services` are the names of all services.
    pub fn check(&self, services: &[&str]) -> Result<(), ConfigError> {
        if self.nodes_per_host == Some(0) {
            return Err(invalid("budget", "`nodes_per_host` must be at least 1"));
        }
        let Self { memory_bytes, descriptors, disk_bytes, .. } = *self;
        let totals = ShareConfig { memory_bytes, descriptors, disk_bytes };
        totals.check("budget", MEMORY_BYTES_MIN, DESCRIPTORS_MIN)?;
        for (service, share) in &self.shares {
            let table = format!("budget.{service}");
            if !services.contains(&service.as_str()) {
                return Err(invalid(&table, format!("the services are {}", services.join(", "))));
            }
            share.check(&table, SHARE_BYTES_MIN, SHARE_DESCRIPTORS_MIN)?;
        }
        for (at, (key, total)) in totals.values().into_iter().enumerate() {
            let shares = self.shares.values().filter_map(|share| share.values()[at].1);
            let sum = shares.fold(0, u64::saturating_add);
            if let Some(total) = total.filter(|total| sum > *total) {
                let what = format!("`{key}` is {total}, but the services' shares add up to {sum}");
                return Err(invalid("budget", what));
            }
        }
        Ok(())
    }
}

impl ShareConfig {
    fn values(self) -> [(&'static str, Option<u64>); 3] {
        [
            ("memory_bytes", self.memory_bytes),
            ("descriptors", self.descriptors),
            ("disk_bytes", self.disk_bytes),
        ]
    }

    fn check(self, table: &str, memory_min: u64, descriptors_min: u64) -> Result<(), ConfigError> {
        let ranges = [
            Setting::bytes(memory_min),
            Setting::count(descriptors_min),
            Setting::bytes(SHARE_BYTES_MIN),
        ];
        let mut set = self.values().into_iter().zip(ranges);
        set.try_for_each(|((key, value), range)| {
            value.map_or(Ok(()), |it| range.named(key).check(it))
        })
        .map_err(|cause| invalid(table, cause))
    }
}

fn invalid(table: &str, what: impl std::fmt::Display) -> ConfigError {
    ConfigError::Invalid(format!("`[{table}]`: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) -> Result<(), String> {
        let config: BudgetConfig = toml::from_str(text).map_err(|error| error.to_string())?;
        config.check(&["a", "b"]).map_err(|error| error.to_string())
    }

    #[test]
    fn a_bad_value_is_refused_with_its_key() {
        for (text, expected) in [
            ("memory_bytes = 500", "`[budget]`: `memory_bytes = 500` is 500 bytes"),
            ("a.disk_bytes = 20", "`[budget.a]`: `disk_bytes = 20` is 20 bytes"),
            ("a.descriptors = 0", "`descriptors` must be at least 4"),
            ("nodes_per_host = 0", "at least 1"),
            ("c.descriptors = 9", "the services are a, b"),
            ("memory = 9", "expected one of `memory_bytes`"),
            ("a.memory = 9", "unknown field `memory`"),
            ("descriptors = 500\na.descriptors = 300\nb.descriptors = 300", "add up to 600"),
        ] {
            assert!(check(text).unwrap_err().contains(expected), "{text}: {:?}", check(text));
        }
        assert_eq!(check("descriptors = 900\n[a]\nmemory_bytes = 9_000_000"), Ok(()));
    }
}
