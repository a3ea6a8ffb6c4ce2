//! The default name for a snapshot.

use time::OffsetDateTime;
use time::macros::format_description;

/// Builds a snapshot name from a UTC time, for example `s20240229-235959.999`.
pub(crate) fn snapshot_name(unix_ms: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms.max(0)) * 1_000_000);
    let format =
        format_description!("s[year][month][day]-[hour][minute][second].[subsecond digits:3]");
    time.unwrap_or(OffsetDateTime::UNIX_EPOCH).format(format).expect("a time has all these parts")
}
