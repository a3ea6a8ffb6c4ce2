//! The formats of times. A time is a number of milliseconds since 1970.

use std::time::{Duration, UNIX_EPOCH};

use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

pub(crate) const DAY_MS: i64 = 86_400_000;
/// The end of the year 9999. A file's time can be set to any number.
const LAST_MS: i64 = 253_402_300_799_999;

/// Formats a time like `2026-01-31T12:00:00.000Z`. Headers have no fractions, so neither has this.
pub(crate) fn iso(unix_ms: i64) -> String {
    fill(*b"YYYY-MM-DDThh:mm:ss.000Z", [0, 2, 5, 8, 11, 14, 17], unix_ms)
}

/// Writes the seven pairs of digits of a time at these positions of a template.
fn fill<const N: usize>(mut text: [u8; N], positions: [usize; 7], unix_ms: i64) -> String {
    let at = OffsetDateTime::UNIX_EPOCH + since_1970(unix_ms);
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second) = at.to_hms();
    let pairs = [(year / 100) as u8, (year % 100) as u8, month.into(), day, hour, minute, second];
    // A listing has a thousand times, and `format!` would take several times as long.
    for (pair, position) in pairs.into_iter().zip(positions) {
        text[position] = b'0' + pair / 10;
        text[position + 1] = b'0' + pair % 10;
    }
    str::from_utf8(&text).expect("digits are ASCII").to_owned()
}

/// Like [`iso`], with the milliseconds.
pub(crate) fn iso_exact(unix_ms: i64) -> String {
    iso(unix_ms).replace(".000", &format!(".{:03}", since_1970(unix_ms).subsec_millis()))
}

/// Parses a time of RFC 3339 with any offset, to the millisecond.
pub fn parse_zoned(text: &str) -> Option<i64> {
    let (local, offset_minutes) = match text.strip_suffix('Z') {
        Some(local) => (local, 0),
        None => {
            let (local, offset) = text.split_at_checked(text.len().checked_sub(6)?)?;
            let (hours, minutes) = offset.get(1..)?.split_once(':')?;
            let sign = [("+", 1), ("-", -1)].iter().find(|it| offset.starts_with(it.0))?.1;
            let minutes =
                60 * i64::from(hours.parse::<u8>().ok()?) + i64::from(minutes.parse::<u8>().ok()?);
            (local, sign * minutes)
        }
    };
    let (seconds, fraction) = local.split_once('.').unwrap_or((local, "0"));
    let is_fraction = fraction.bytes().all(|byte| byte.is_ascii_digit());
    let fraction_ms: i64 = is_fraction.then(|| format!("{fraction:0<3.3}"))?.parse().ok()?;
    Some(parse_iso(&format!("{seconds}Z"))? + fraction_ms - offset_minutes * 60_000)
}

/// Formats a time like `20260131T120000Z`.
pub(crate) fn compact(unix_ms: i64) -> String {
    fill(*b"YYYYMMDDThhmmssZ", [0, 2, 4, 6, 9, 11, 13], unix_ms)
}

pub(crate) fn http(unix_ms: i64) -> String {
    httpdate::fmt_http_date(UNIX_EPOCH + since_1970(unix_ms))
}

fn since_1970(unix_ms: i64) -> Duration {
    Duration::from_millis(unix_ms.clamp(0, LAST_MS).cast_unsigned())
}

pub(crate) fn parse_http(text: &str) -> Option<i64> {
    let time =
        httpdate::parse_http_date(&text.replace("+0000", "GMT").replace("-0000", "GMT")).ok()?;
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}

/// Parses the formats of [`iso`] and [`compact`], and drops fractions of a second. Stored rules and
/// policies may have separators anywhere, and `+` for a leading zero, which RFC 3339 forbids.
pub(crate) fn parse_iso(text: &str) -> Option<i64> {
    let text = text.strip_suffix('Z').or(text.strip_suffix("+00:00"))?.split('.').next()?;
    let digits = text.replace(['-', ':'], "").replace('+', "0");
    let format = format_description!("[year][month][day]T[hour][minute][second]");
    Some(PrimitiveDateTime::parse(&digits, format).ok()?.assume_utc().unix_timestamp() * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_times_keep_their_meaning() {
        const MS: i64 = 1_893_542_400_000;
        for text in ["2030-01-02T00:00:00Z", "20300102T000000+00:00", "2030:+1:02T00-00-00.Z"] {
            assert_eq!([parse_iso(text), parse_zoned(text)], [Some(MS); 2], "{text}");
        }
        assert_eq!(parse_iso("2030-01-02T00:00:00.999Z"), Some(MS));
        assert_eq!(parse_zoned("2030-01-03T06:30:00.1239+30:30"), Some(MS + 123));
        for text in ["2030-02-29T00:00:00Z", "2030-06-30T23:59:60Z", "+2030-01-02T00:00:00Z", "Z"] {
            assert_eq!([parse_iso(text), parse_zoned(text)], [None; 2], "{text}");
        }
    }
}
