//! Parsing and formatting of sizes and timestamps.

use time::{Date, Month, OffsetDateTime};

/// Parses a positive number with an optional binary unit.
pub fn parse_size(text: &str) -> Result<u64, &'static str> {
    let text = text.to_ascii_uppercase();
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit = unit.trim().trim_end_matches("IB").trim_end_matches('B');
    let power = ["", "K", "M", "G", "T", "P"].iter().position(|&known| known == unit);
    let size = power.and_then(|power| digits.parse::<u64>().ok()?.checked_mul(1 << (10 * power)));
    size.filter(|&size| size > 0)
        .ok_or("expected a positive whole number, with K, M, G, T or P if you like")
}

/// Parses a date such as `2026-01-13`, and returns its noon in UTC, in Unix milliseconds.
pub fn parse_noon(text: &str) -> Result<i64, &'static str> {
    let parse = || {
        let (year, rest) = text.split_once('-')?;
        let (month, day) = rest.split_once('-')?;
        let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
        let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;
        Some(date.with_hms(12, 0, 0).ok()?.assume_utc().unix_timestamp() * 1_000)
    };
    parse().ok_or("expected a date such as 2026-01-13")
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
    fn sizes_have_binary_units() {
        let sizes = ["7", "2k", "3 MiB", "1GB"].map(parse_size);
        assert_eq!(sizes, [7, 2 << 10, 3 << 20, 1 << 30].map(Ok));
        for text in ["", "0", "-1", "1.5G", "G", "1é", "99999999P"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_in_utc() {
        assert_eq!(second(1_709_210_096_789), "2024-02-29 12:34:56");
        assert_eq!(parse_noon("2024-02-29"), Ok(1_709_208_000_000));
        for text in ["", "today", "2023-02-29", "2024-13-01", "2024-02"] {
            assert!(parse_noon(text).is_err(), "{text}");
        }
    }
}
