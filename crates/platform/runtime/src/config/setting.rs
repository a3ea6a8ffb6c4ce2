//! The declaration of a setting: its unit, its range, and when a change applies. The validation of
//! configuration files, `quorate config` and the manual's reference are all derived from it. The reference
//! also shows the doc comment of each key's field, so write that for operators.

use serde_json::Value;

use super::ConfigError;
use super::units::Unit;

/// How a setting is changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Applies {
    /// Only a node's file sets it.
    FromFile,
    /// It can be set for the whole cluster, and takes effect when a node restarts.
    AtRestart,
    /// It can be set for the whole cluster, and takes effect on running nodes.
    AtOnce,
}

/// A key of a table of the configuration.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The key within its table.
    pub name: &'static str,
    /// The unit of the value, or `None` if the value is a boolean or a keyword.
    pub unit: Option<Unit>,
    /// The minimum value. For sizes and durations, it catches a mistaken unit.
    pub least: u64,
    /// The maximum value.
    pub most: u64,
    /// Whether 0 is allowed as a special value.
    pub may_be_zero: bool,
    /// How it is changed.
    pub applies: Applies,
}

impl Setting {
    /// A boolean, or one of several keywords.
    pub const fn choice() -> Self {
        let applies = Applies::FromFile;
        Self { name: "", unit: None, least: 0, most: u64::MAX, may_be_zero: false, applies }
    }

    const fn number(unit: Unit, least: u64) -> Self {
        Self { unit: Some(unit), least, ..Self::choice() }
    }

    /// A size of at least this many bytes.
    pub const fn bytes(least: u64) -> Self {
        Self::number(Unit::Bytes, least)
    }

    /// A rate of at least this many bytes per second.
    pub const fn rate(least: u64) -> Self {
        Self::number(Unit::BytesPerSecond, least)
    }

    /// A duration of at least this many milliseconds.
    pub const fn ms(least: u64) -> Self {
        Self::number(Unit::Milliseconds, least)
    }

    /// A duration of at least this many seconds.
    pub const fn seconds(least: u64) -> Self {
        Self::number(Unit::Seconds, least)
    }

    /// A number of at least this many things.
    pub const fn count(least: u64) -> Self {
        Self::number(Unit::Count, least)
    }

    /// Gives the setting its key.
    pub const fn named(self, name: &'static str) -> Self {
        Self { name, ..self }
    }

    /// Sets the maximum value.
    pub const fn at_most(self, most: u64) -> Self {
        Self { most, ..self }
    }

    /// Allows 0, although it is below the minimum.
    pub const fn or_zero(self) -> Self {
        Self { may_be_zero: true, ..self }
    }

    /// See [`Applies::AtRestart`].
    pub const fn at_restart(self) -> Self {
        Self { applies: Applies::AtRestart, ..self }
    }

    /// See [`Applies::AtOnce`]. The service must apply the new value in `Running::reconfigure`.
    pub const fn at_once(self) -> Self {
        Self { applies: Applies::AtOnce, ..self }
    }

    /// Says why a number is out of range, if it is.
    pub fn check(&self, number: u64) -> Result<(), String> {
        let Self { name, least, most, .. } = *self;
        if number > most {
            return Err(format!("`{name}` must be at most {most}"));
        }
        let (unit, other) = match self.unit {
            _ if number >= least || number == 0 && self.may_be_zero => return Ok(()),
            Some(unit @ Unit::Milliseconds) => (unit.name(), "seconds"),
            Some(unit @ (Unit::Bytes | Unit::BytesPerSecond)) => (unit.name(), "MiB"),
            _ => return Err(format!("`{name}` must be at least {least}")),
        };
        Err(format!(
            "`{name} = {number}` is {number} {unit}, but the minimum is {least}: were {other} meant?"
        ))
    }
}

/// A table of the configuration, with its declared settings. [`settings!`](crate::settings)
/// implements it.
pub trait SettingsTable {
    /// The declarations.
    fn settings(&self) -> &'static [Setting];

    /// A setting's value. It is null if the setting is unset or unknown.
    fn get(&self, name: &str) -> Value;

    /// Sets a setting. This checks only the value's type.
    fn set(&mut self, name: &str, value: &Value) -> Result<(), String>;

    /// Checks that each number is in its range.
    fn check_ranges(&self) -> Result<(), ConfigError> {
        let check = |it: &Setting| self.get(it.name).as_u64().map_or(Ok(()), |n| it.check(n));
        self.settings().iter().try_for_each(check).map_err(ConfigError::Invalid)
    }
}

/// Declares the settings of a table: each field that has a unit or a range, or that the cluster can
/// set.
#[macro_export]
macro_rules! settings {
    ($table:ty { $($field:ident $(.$inner:ident)?: $setting:expr,)* }) => {
        impl $crate::config::SettingsTable for $table {
            fn settings(&self) -> &'static [$crate::config::Setting] {
                const ALL: &[$crate::config::Setting] =
                    &[$($setting.named(concat!(stringify!($field) $(, ".", stringify!($inner))?)),)*];
                ALL
            }

            fn get(&self, name: &str) -> serde_json::Value {
                match name {
                    $(concat!(stringify!($field) $(, ".", stringify!($inner))?) => {
                        serde_json::json!(self.$field$(.$inner)?)
                    })*
                    _ => serde_json::Value::Null,
                }
            }

            fn set(&mut self, name: &str, value: &serde_json::Value) -> Result<(), String> {
                match name {
                    $(concat!(stringify!($field) $(, ".", stringify!($inner))?) => {
                        serde::Deserialize::deserialize(value)
                            .map(|value| self.$field$(.$inner)? = value)
                            .map_err(|error| error.to_string())
                    })*
                    _ => Err("there is no such setting".to_owned()),
                }
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::units::KIB;

    #[test]
    fn a_number_outside_its_range_is_refused_with_a_hint() {
        for (setting, number, expected) in [
            (Setting::ms(1_000), 40, Some("`x = 40` is 40 milliseconds")),
            (Setting::ms(1_000), 0, Some("seconds meant?")),
            (Setting::ms(1_000).or_zero(), 0, None),
            (Setting::ms(1_000).or_zero(), 24, Some("24 milliseconds")),
            (Setting::bytes(KIB), 64, Some("were MiB meant?")),
            (Setting::bytes(KIB), KIB, None),
            (Setting::count(1).at_most(7), 0, Some("at least 1")),
            (Setting::count(1).at_most(7), 7, None),
            (Setting::count(1).at_most(7), 8, Some("at most 7")),
        ] {
            match (setting.named("x").check(number), expected) {
                (Err(error), Some(expected)) => assert!(error.contains(expected), "{error}"),
                (result, expected) => assert_eq!((result, expected), (Ok(()), None)),
            }
        }
    }
}
