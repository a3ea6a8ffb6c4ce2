//! Parsers for flags that take a duration or a size, with the units of the configuration.
//!
//! A bare number is in the flag's own [`Measure`]. The help calls the values `DURATION` and `SIZE`.

use std::fmt::Display;
use std::ops::{Bound, RangeBounds};
use std::str::FromStr;
use std::time::Duration;

use clap::builder::ValueParser;
use quorate_runtime::config::units::{MIB, Unit};

/// The integer type of a flag.
pub trait Integer:
    FromStr + TryFrom<u64> + PartialOrd + Display + Clone + Send + Sync + 'static
{
}

impl<T> Integer for T where
    T: FromStr + TryFrom<u64> + PartialOrd + Display + Clone + Send + Sync + 'static
{
}

/// The unit of a flag's value.
#[derive(Clone, Copy)]
pub struct Measure {
    name: &'static str,
    base: Unit,
    /// The size of this unit, as a multiple of `base`.
    factor: u64,
}

/// A duration in whole milliseconds.
pub const MILLISECONDS: Measure = Measure { name: "ms", base: Unit::Milliseconds, factor: 1 };
/// A duration in whole seconds.
pub const SECONDS: Measure = Measure { name: "s", base: Unit::Seconds, factor: 1 };
/// A duration in whole days.
pub const DAYS: Measure = Measure { name: "d", base: Unit::Seconds, factor: 86_400 };
/// A size in bytes.
pub const BYTES: Measure = Measure { name: "B", base: Unit::Bytes, factor: 1 };
/// A size in whole MiB.
pub const MEBIBYTES: Measure = Measure { name: "MiB", base: Unit::Bytes, factor: MIB };

impl Measure {
    /// A parser for a field of the type `T`.
    pub fn parser<T: Integer>(
        self,
        range: impl RangeBounds<T> + Clone + Send + Sync + 'static,
    ) -> ValueParser {
        ValueParser::new(move |text: &str| self.parse(text, &range))
    }

    fn parse<T: Integer>(self, text: &str, range: &impl RangeBounds<T>) -> Result<T, String> {
        let number = text.parse().or_else(|_| self.convert(text))?;
        check_range(number, range, self.name)
    }

    fn convert<T: Integer>(self, text: &str) -> Result<T, String> {
        let suffix = if has_unit(text) || self.factor == 1 { "" } else { self.name };
        let amount = self.base.parse(&format!("{text}{suffix}"))?;
        if !amount.is_multiple_of(self.factor) {
            return Err(format!("it must be a multiple of 1{}", self.name));
        }
        T::try_from(amount / self.factor).map_err(|_| "it is too large".to_owned())
    }
}

fn has_unit(text: &str) -> bool {
    text.contains(char::is_alphabetic)
}

fn check_range<T: PartialOrd + Display>(
    number: T,
    range: &impl RangeBounds<T>,
    unit: &str,
) -> Result<T, String> {
    match (range.start_bound(), range.end_bound()) {
        _ if range.contains(&number) => Ok(number),
        (Bound::Included(least), _) if number < *least => {
            Err(format!("it must be at least {least}{unit}"))
        }
        (_, Bound::Included(most)) => Err(format!("it must be at most {most}{unit}")),
        _ => Err("it is out of range".to_owned()),
    }
}

/// Parses a size of at least one byte.
pub fn parse_size(text: &str) -> Result<u64, String> {
    BYTES.parse(text, &(1..))
}

/// Parses a duration into seconds with a fraction.
pub fn parse_seconds(text: &str, range: impl RangeBounds<f64>) -> Result<f64, String> {
    let with_unit = || Unit::Milliseconds.parse(text).map(|ms| ms as f64 / 1e3);
    check_range(text.parse().or_else(|_| with_unit())?, &range, SECONDS.name)
}

/// Parses a positive duration for a flag where a bare number could mean seconds, hours or days.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    if !has_unit(text) {
        return Err("write a number and a unit, as in 90s, 10m, 24h or 7d".to_owned());
    }
    let most = u64::from(u32::MAX) * DAYS.factor;
    SECONDS.parse(text, &(1..=most)).map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_is_in_the_unit_of_its_flag() {
        for (measure, bare, with_unit) in [
            (MILLISECONDS, 20_000, "20s"),
            (SECONDS, 90, "1.5m"),
            (DAYS, 14, "2w"),
            (BYTES, 3 << 20, "3 MiB"),
            (MEBIBYTES, 1_536, "1.5G"),
        ] {
            assert_eq!(measure.parse::<u32>(&bare.to_string(), &(..)), Ok(bare));
            assert_eq!(measure.parse::<u32>(with_unit, &(..)), Ok(bare));
        }
        assert_eq!(["0.5", "500ms"].map(|text| parse_seconds(text, 0.1..)), [Ok(0.5), Ok(0.5)]);
    }

    #[test]
    fn a_mistake_is_named() {
        for (measure, text, cause) in [
            (SECONDS, "0", "at least 1s"),
            (SECONDS, "2m", "at most 100s"),
            (SECONDS, "500ms", "whole number of seconds"),
            (SECONDS, "1G", "is a size"),
            (SECONDS, "-1", "not valid"),
            (DAYS, "36h", "multiple of 1d"),
            (DAYS, "86400", "too large"),
            (MEBIBYTES, "1.5", "multiple of 1MiB"),
            (BYTES, "1M", "too large"),
            (BYTES, "", "not valid"),
        ] {
            let error = measure.parse::<u16>(text, &(1..=100)).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
        assert!(parse_seconds("NaN", 0.0..=1e9).is_err());
        assert!(parse_duration("24").unwrap_err().contains("and a unit"));
    }
}
