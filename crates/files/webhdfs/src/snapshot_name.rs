//! The default name for a snapshot.

/// Builds a snapshot name from a UTC time, for example `s20240229-235959.999`.
pub(crate) fn snapshot_name(unix_ms: i64) -> String {
    let (mut days, ms) = (unix_ms.max(0) / 86_400_000, unix_ms.max(0) % 86_400_000);
    let (mut year, mut month) = (1970, 1);
    while days >= days_in_month(year, month) {
        days -= days_in_month(year, month);
        (year, month) = (year + month / 12, month % 12 + 1);
    }
    let (day, hour, minute, second) = (days + 1, ms / 3_600_000, ms / 60_000 % 60, ms / 1_000 % 60);
    format!("s{year}{month:02}{day:02}-{hour:02}{minute:02}{second:02}.{:03}", ms % 1_000)
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}
