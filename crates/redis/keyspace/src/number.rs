//! Parses and formats numbers in the same way as Redis.

use crate::error::{Error, Result};

/// Parses an integer in canonical form. Plus signs, spaces and leading zeros are rejected.
pub(crate) fn parse_integer(text: &[u8]) -> Option<i64> {
    match text {
        b"0" => Some(0),
        [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..] if text.len() <= 20 => {
            str::from_utf8(text).ok()?.parse().ok()
        }
        _ => None,
    }
}

/// Accepts `inf`, but rejects NaN and numbers that overflow.
pub(crate) fn parse_double(text: &[u8]) -> Option<f64> {
    let value: f64 = str::from_utf8(text).ok()?.parse().ok()?;
    let overflowed = value.is_infinite() && text.iter().any(u8::is_ascii_digit);
    (!value.is_nan() && !overflowed).then_some(value)
}

/// Formats a number like C's `%.17g`.
pub(crate) fn format_double(value: f64) -> String {
    if value.is_nan() {
        return "nan".to_owned();
    }
    if value.is_infinite() || (value.fract() == 0.0 && value.abs() < 1e15) {
        return value.to_string();
    }
    format_general(value, 17)
}

/// Formats a number with the fewest digits that identify it, as Redis does since 7.2.
pub(crate) fn format_shortest(value: f64) -> String {
    if !value.is_finite() || value == 0.0 {
        return format_double(value);
    }
    if value.fract() == 0.0 && value.abs() <= (i64::MAX / 2) as f64 {
        return (value as i64).to_string();
    }
    let scientific = format!("{value:e}");
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or_default();
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let last_place = exponent + 1 - mantissa.bytes().filter(u8::is_ascii_digit).count() as i32;
    match last_place {
        -6..=7 => value.to_string(),
        ..0 if exponent.abs() < 4 => value.to_string(),
        _ => format!("{mantissa}e{exponent:+}"),
    }
}

/// Formats a finite number like C's `%.{precision}g`.
pub(crate) fn format_general(value: f64, precision: usize) -> String {
    let scientific = format!("{value:.*e}", precision - 1);
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>().unwrap_or_default() {
        exponent if (-4..precision as i32).contains(&exponent) => {
            trim_zeros(&format!("{value:.*}", (precision as i32 - 1 - exponent) as usize))
                .to_owned()
        }
        exponent => format!("{}e{exponent:+03}", trim_zeros(digits)),
    }
}

pub(crate) fn trim_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}

/// The number of decimal places that INCRBYFLOAT keeps.
const PLACES: usize = 17;

/// Adds two numbers for INCRBYFLOAT and HINCRBYFLOAT.
///
/// Redis uses `long double` and prints 17 decimal places, so 0.1 + 0.2 gives 0.3. Because
/// `long double` differs between platforms, we use decimal fixed-point arithmetic instead. Numbers
/// that are too large for fixed point fall back to `f64`.
pub(crate) fn add_decimals(left: &[u8], right: &[u8]) -> Result<String> {
    let (a, b) = parse_double(left).zip(parse_double(right)).ok_or(Error::NOT_FLOAT)?;
    if !(a + b).is_finite() {
        return Err("ERR increment would produce NaN or Infinity".into());
    }
    let exact = to_fixed(left, a).zip(to_fixed(right, b)).and_then(|(a, b)| a.checked_add(b));
    Ok(exact.map_or_else(|| (a + b).to_string(), format_fixed))
}

/// Converts a number to fixed point. Tries the original text first, and reformats the value if the
/// text has an exponent or too many decimal places.
fn to_fixed(text: &[u8], value: f64) -> Option<i128> {
    parse_fixed(str::from_utf8(text).ok()?)
        .or_else(|| parse_fixed(&value.to_string()))
        .or_else(|| parse_fixed(&format!("{value:.PLACES$}")))
}

fn parse_fixed(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    (fraction.len() <= PLACES).then(|| format!("{whole}{fraction:0<PLACES$}"))?.parse().ok()
}

fn format_fixed(value: i128) -> String {
    let size = value.unsigned_abs();
    let one = 10_u128.pow(PLACES as u32);
    let sign = if value < 0 { "-" } else { "" };
    trim_zeros(&format!("{sign}{}.{:0PLACES$}", size / one, size % one)).to_owned()
}
