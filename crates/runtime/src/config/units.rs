//! Detects settings that were given in the wrong unit, such as seconds instead of milliseconds or
//! MiB instead of bytes.

use super::{ConfigError, NodeConfig};

/// The bytes in a KiB.
pub const KIB: u64 = 1 << 10;

/// The unit of a setting.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Unit {
    Milliseconds,
    Bytes,
}

/// A setting with its value and its minimum.
pub struct Setting {
    key: &'static str,
    value: u64,
    least: u64,
    unit: Unit,
    /// Whether 0 is allowed as a special value.
    may_be_zero: bool,
}

/// A setting in milliseconds.
pub fn ms(key: &'static str, value: u64, least: u64) -> Setting {
    Setting { key, value, least, unit: Unit::Milliseconds, may_be_zero: false }
}

/// A setting in bytes.
pub fn bytes(key: &'static str, value: u64, least: u64) -> Setting {
    Setting { key, value, least, unit: Unit::Bytes, may_be_zero: false }
}

/// Rejects any value that is so small that the user probably had a different unit in mind.
pub fn check(settings: impl IntoIterator<Item = Setting>) -> Result<(), ConfigError> {
    match settings.into_iter().find(Setting::is_too_small) {
        None => Ok(()),
        Some(Setting { key, value, least, unit, .. }) => {
            let (unit, other) = match unit {
                Unit::Milliseconds => ("milliseconds", "seconds"),
                Unit::Bytes => ("bytes", "MiB"),
            };
            let what = format!(
                "`{key} = {value}` is {value} {unit}, but the minimum is {least}: were {other} meant?"
            );
            Err(ConfigError::Invalid(what))
        }
    }
}

impl Setting {
    /// Allows the value 0, even though it is below the minimum.
    pub fn or_zero(self) -> Self {
        Self { may_be_zero: true, ..self }
    }

    fn is_too_small(&self) -> bool {
        self.value < self.least && !(self.value == 0 && self.may_be_zero)
    }
}

/// The settings that are not specific to a service.
pub(super) fn of_node(config: &NodeConfig) -> [Setting; 8] {
    let delay_ms = config.replace_dead_voters.delay().map_or(0, |delay| delay.as_millis() as u64);
    [
        ms("replace_dead_voters", delay_ms, 1_000).or_zero(),
        ms("heartbeat_ms", config.heartbeat_ms, 5),
        ms("hibernate_after_ms", config.hibernate_after_ms, 100).or_zero(),
        ms("digest_interval_ms", config.digest_interval_ms.unwrap_or(0), 100).or_zero(),
        ms("shutdown_grace_ms", config.shutdown_grace_ms.unwrap_or(0), 1_000).or_zero(),
        bytes("segment_bytes", config.segment_bytes, 64 * KIB),
        bytes("disk_free_bytes_min", config.disk_free_bytes_min, 64 * KIB).or_zero(),
        bytes("snapshot_log_bytes", config.snapshot_log_bytes, 4 * KIB),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn implausibly_small_values_are_rejected_with_a_unit_hint() {
        for (setting, told) in [
            (ms("x_ms", 40, 1_000), Some("`x_ms = 40` is 40 milliseconds")),
            (bytes("x_bytes", 64, KIB), Some("were MiB meant?")),
            (ms("x_ms", 0, 1_000), Some("seconds meant?")),
            (ms("x_ms", 0, 1_000).or_zero(), None),
            (ms("x_ms", 24, 1_000).or_zero(), Some("24 milliseconds")),
            (bytes("x_bytes", KIB, KIB), None),
        ] {
            let refused = check([setting]).map_err(|error| error.to_string());
            match told {
                None => assert_eq!(refused, Ok(())),
                Some(told) => assert!(refused.clone().unwrap_err().contains(told), "{refused:?}"),
            }
        }
    }

    #[test]
    fn the_defaults_pass_the_unit_check() {
        assert!(check(of_node(&NodeConfig::default())).is_ok());
    }
}
