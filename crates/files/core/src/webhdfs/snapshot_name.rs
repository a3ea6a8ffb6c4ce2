//! The default name for a snapshot.

/// Builds a snapshot name from a UTC time, for example `s20240229-235959.999`.
pub(crate) fn snapshot_name(unix_ms: i64) -> String {
    let mut days = unix_ms.max(0) / 86_400_000;
    let ms = unix_ms.max(0) % 86_400_000;
    let mut year = 1970;
    let mut month = 1;
    while days >= days_in_month(year, month) {
        days -= days_in_month(year, month);
        (year, month) = (year + month / 12, month % 12 + 1);
    }
    let day = days + 1;
    let hour = ms / 3_600_000;
    let minute = ms / 60_000 % 60;
    let second = ms / 1_000 % 60;
    format!("s{year}{month:02}{day:02}-{hour:02}{minute:02}{second:02}.{:03}", ms % 1_000)
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 => 28 + i64::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}
