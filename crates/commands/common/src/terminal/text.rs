//! Parsing and formatting of timestamps and counts.

use quorate_runtime::config::units::Unit;
use quorate_runtime::os::unix_ms;
use quorate_s3::parse_zoned;
use time::macros::{format_description, time};
use time::{Date, OffsetDateTime};

/// Parses a date such as `2026-01-13`, and returns its noon in UTC, in Unix milliseconds.
pub fn parse_noon(text: &str) -> Result<i64, &'static str> {
    let format = format_description!("[year]-[month padding:none]-[day padding:none]");
    let date = Date::parse(text, format).map_err(|_| "expected a date such as 2026-01-13")?;
    Ok(date.with_time(time!(12:00)).assume_utc().unix_timestamp() * 1_000)
}

/// Parses a time of RFC 3339, one in UTC as [`minute`] and [`second`] write it, or an age such as
/// `90m`. Returns Unix milliseconds.
pub fn parse_past(text: &str) -> Result<i64, &'static str> {
    let now_ms = unix_ms().cast_signed();
    let past_ms = parse_time(text, now_ms).filter(|it| *it >= 0);
    let past_ms = past_ms.ok_or(
        "expected a time such as 2026-01-13T14:00:00Z, or an age in s, m, h, d or w such as 90m",
    )?;
    if past_ms > now_ms {
        Err("the time is in the future; without an offset, it is in UTC")
    } else {
        Ok(past_ms)
    }
}

fn parse_time(text: &str, now_ms: i64) -> Option<i64> {
    if text.ends_with(char::is_alphabetic)
        && let Ok(age_ms) = Unit::Milliseconds.parse(text)
    {
        return now_ms.checked_sub_unsigned(age_ms);
    }
    let text = text.replacen(' ', "T", 1);
    ["", "Z", ":00Z"].iter().find_map(|rest| parse_zoned(&format!("{text}{rest}")))
}

/// Formats a time in UTC as `2026-01-13 14:00`.
pub fn minute(unix_ms: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp((unix_ms / 1_000) as i64);
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("{} {:02}:{:02}", time.date(), time.hour(), time.minute())
}

/// Formats a time in UTC as `2026-01-13 14:00:59`.
pub fn second(unix_ms: u64) -> String {
    format!("{}:{:02}", minute(unix_ms), unix_ms / 1_000 % 60)
}

/// Formats a count followed by a noun in the singular or plural.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_an_offset_or_is_in_utc_or_is_an_age() {
        const NOON_MS: i64 = 1_768_305_600_000;
        for (text, expected) in [
            ("2026-01-13T12:00:00Z", Some(NOON_MS)),
            ("2026-01-13T13:30:00.25+01:30", Some(NOON_MS + 250)),
            ("2026-01-13T07:00:00.123456-05:00", Some(NOON_MS + 123)),
            ("2026-01-13 12:00:01", Some(NOON_MS + 1_000)),
            ("2026-01-13 12:00", Some(NOON_MS)),
            ("90m", Some(NOON_MS - 5_400_000)),
            ("2w", Some(NOON_MS - 1_209_600_000)),
            ("2026-01-13", None),
            ("2026-01-13T25:00:00Z", None),
            ("-5m", None),
            ("90", None),
            ("10M", None),
        ] {
            assert_eq!(parse_time(text, NOON_MS), expected, "{text}");
        }
    }

    #[test]
    fn times_are_in_utc() {
        assert_eq!(second(1_709_210_096_789), "2024-02-29 12:34:56");
        assert_eq!(parse_noon("2024-02-29"), Ok(1_709_208_000_000));
        assert_eq!(parse_noon("2024-2-9"), parse_noon("2024-02-09"));
        for text in ["", "today", "2023-02-29", "2024-13-01", "2024-02"] {
            assert!(parse_noon(text).is_err(), "{text}");
        }
    }
}
