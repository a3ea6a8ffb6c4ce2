//! Reads and writes values with units, such as `512MiB` or `7d`.
//!
//! Configuration files may hold `.5G` or `0.001h`, which `parse-size` and `humantime` refuse. Those
//! crates also round `1.5` to 2 bytes, and read `1 2s` as 12 s and `10M` as months.

/// The bytes in a KiB.
pub const KIB: u64 = 1 << 10;
/// The bytes in a MiB.
pub const MIB: u64 = 1 << 20;

/// Suffixes and their factors, the largest first.
type Scale = [(&'static str, u64); 6];

const SIZES: Scale =
    [("PiB", 1 << 50), ("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", MIB), ("KiB", KIB), ("B", 1)];
const TIMES: Scale = [
    ("w", 604_800_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// The unit of a number that has no suffix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// A size.
    Bytes,
    /// A rate.
    BytesPerSecond,
    /// A duration.
    Milliseconds,
    /// A duration.
    Seconds,
    /// A number of things.
    Count,
}

impl Unit {
    /// The unit's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bytes => "bytes",
            Self::BytesPerSecond => "bytes per second",
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Count => "number",
        }
    }

    /// Converts a text to a plain number of this unit, or says what is wrong with it.
    pub fn parse(self, text: &str) -> Result<u64, String> {
        let is_numeric = |it: char| it.is_ascii_digit() || it == '.';
        let suffix = text.trim().trim_start_matches(is_numeric);
        let number = text.trim().trim_end_matches(suffix);
        let suffix = suffix.trim();
        let wrong = |cause: &str| format!("{text:?} {cause}; expected {}", self.example());
        let (digits, divisor) = decimal(number).ok_or_else(|| wrong("is not valid"))?;
        let (factor, per) = self.factor(suffix).map_err(wrong)?;
        let too_large = || format!("{text:?} is too large");
        let product = digits.checked_mul(factor.into()).ok_or_else(too_large)?;
        let divisor = divisor.checked_mul(per.into()).ok_or_else(too_large)?;
        if !product.is_multiple_of(divisor) {
            return Err(wrong(&match self {
                Self::Count => "is not a whole number".to_owned(),
                _ => format!("is not a whole number of {}", self.name()),
            }));
        }
        u64::try_from(product / divisor).map_err(|_| too_large())
    }

    /// Returns a suffix's multiplier as a numerator and a denominator.
    fn factor(self, suffix: &str) -> Result<(u64, u64), &'static str> {
        let lower = suffix.to_ascii_lowercase();
        let rate = lower.strip_suffix("/s").and_then(size_factor);
        // `M` could mean months or mega.
        let time = if suffix == "M" { None } else { time_factor(&lower) };
        match (self, size_factor(&lower), rate, time) {
            _ if suffix.is_empty() => Ok((1, 1)),
            (Self::Bytes | Self::BytesPerSecond, Some(bytes), ..)
            | (Self::BytesPerSecond, _, Some(bytes), _) => Ok((bytes, 1)),
            (Self::Milliseconds, .., Some(ms)) => Ok((ms, 1)),
            (Self::Seconds, .., Some(ms)) => Ok((ms, 1_000)),
            (.., Some(_)) => Err("is a duration"),
            (_, Some(_), ..) => Err("is a size"),
            (_, _, Some(_), _) => Err("is a rate"),
            _ => Err("has an unknown unit"),
        }
    }

    fn example(self) -> &'static str {
        match self {
            Self::Bytes => "a size such as 512MiB or 1G",
            Self::BytesPerSecond => "a rate such as 50MiB/s",
            Self::Milliseconds | Self::Seconds => "a duration such as 30s, 10m, 12h or 7d",
            Self::Count => "a plain number",
        }
    }

    /// Writes a number exactly, with the largest suffix that divides it.
    pub fn format(self, number: u64) -> String {
        let scaled = |number: u128, scale: &[(&str, u64)]| {
            let divides = |(_, factor): &&(_, u64)| number.is_multiple_of((*factor).into());
            let (suffix, factor) = scale.iter().find(divides).unwrap_or(&("", 1));
            format!("{}{suffix}", number / u128::from(*factor))
        };
        match self {
            _ if number == 0 => "0".to_owned(),
            Self::Bytes => scaled(number.into(), &SIZES),
            Self::BytesPerSecond => scaled(number.into(), &SIZES) + "/s",
            Self::Milliseconds => scaled(number.into(), &TIMES[1..]),
            Self::Seconds => scaled(u128::from(number) * 1_000, &TIMES[1..]),
            Self::Count => number.to_string(),
        }
    }
}

/// Reads a decimal number as a fraction.
fn decimal(text: &str) -> Option<(u128, u128)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    Some((format!("{whole}{fraction}").parse().ok()?, divisor))
}

/// `k`, `kb`, `ki` and `kib` all mean 1024, as in the flags of the commands.
fn size_factor(suffix: &str) -> Option<u64> {
    SIZES.into_iter().find_map(|(name, factor)| {
        let rest = suffix.strip_prefix(&name[..1].to_ascii_lowercase())?;
        (rest.is_empty() || factor > 1 && ["b", "i", "ib"].contains(&rest)).then_some(factor)
    })
}

fn time_factor(suffix: &str) -> Option<u64> {
    let suffix = if suffix == "min" { "m" } else { suffix };
    TIMES.into_iter().find_map(|(name, factor)| (name == suffix).then_some(factor))
}

#[cfg(test)]
mod tests {
    use super::Unit::{Bytes, BytesPerSecond, Count, Milliseconds, Seconds};

    #[test]
    fn a_text_becomes_a_plain_number() {
        for (unit, text, number) in [
            (Bytes, "4096", 4096),
            (Bytes, "1G", 1 << 30),
            (Bytes, "1gb", 1 << 30),
            (Bytes, "512MiB", 512 << 20),
            (Bytes, "512m", 512 << 20),
            (Bytes, "1.5 Ki", 1536),
            (Bytes, ".5G", 1 << 29),
            (BytesPerSecond, "50M", 50 << 20),
            (BytesPerSecond, "50MiB/s", 50 << 20),
            (Milliseconds, "250", 250),
            (Milliseconds, "250MS", 250),
            (Milliseconds, "0.5s", 500),
            (Milliseconds, "0.001h", 3_600),
            (Milliseconds, "10m", 600_000),
            (Milliseconds, "7D", 604_800_000),
            (Seconds, "90", 90),
            (Seconds, "2min", 120),
            (Count, "3", 3),
        ] {
            assert_eq!(unit.parse(text), Ok(number), "{text}");
            assert_eq!(unit.parse(&unit.format(number)), Ok(number), "{text}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (unit, text, expected) in [
            (Bytes, "7d", "is a duration; expected a size"),
            (Bytes, "1M/s", "is a rate; expected a size"),
            (Bytes, "1BB", "unknown unit"),
            (Bytes, "1é", "unknown unit"),
            (Bytes, "0.1K", "not a whole number of bytes"),
            (Bytes, "1.5", "not a whole number of bytes"),
            (Bytes, "16384P", "too large"),
            (Bytes, "-1", "not valid"),
            (Bytes, "1.2.3G", "not valid"),
            (Bytes, "", "not valid"),
            (Milliseconds, "1G", "is a size; expected a duration"),
            (Milliseconds, "1M", "is a size; expected a duration"),
            (Seconds, "1 2s", "unknown unit"),
            (Seconds, "500ms", "not a whole number of seconds"),
            (Count, "1K", "expected a plain number"),
        ] {
            let error = unit.parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_number_is_written_exactly() {
        for (unit, number, text) in [
            (Bytes, 3 << 19, "1536KiB"),
            (Bytes, 1_048_575, "1048575B"),
            (BytesPerSecond, 100 << 20, "100MiB/s"),
            (Milliseconds, 604_800_000, "7d"),
            (Milliseconds, 1_500, "1500ms"),
            (Seconds, 120, "2m"),
            (Seconds, 0, "0"),
        ] {
            assert_eq!(unit.format(number), text);
        }
    }
}
