//! The file with the last agreed time.

use std::io;
use std::path::Path;

use quorate_contracts::Time;
use quorate_node::clock::{BootId, Stored, Timeline};
use quorate_runtime::disk::write_atomically;
use serde::{Deserialize, Serialize};

pub(super) const NAME: &str = "clock.json";

#[derive(Serialize, Deserialize)]
struct Content {
    /// The kernel's boot id, in hexadecimal.
    boot: Option<String>,
    since_boot_ns: u64,
    unix_us: i64,
    trusted_unix_us: i64,
}

/// Reads the file. A node can do without a damaged one, because the voters tell it their time.
pub(super) fn read(file: &Path) -> io::Result<Option<Stored>> {
    match std::fs::read(file) {
        Ok(text) => {
            let warn = |error: &serde_json::Error| {
                tracing::warn!(file = %file.display(), %error, "ignored the damaged copy of the cluster's time");
            };
            Ok(decode(&text).inspect_err(warn).ok())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::new(error.kind(), format!("{}: {error}", file.display()))),
    }
}

pub(super) fn write(file: &Path, stored: Stored) -> io::Result<()> {
    write_atomically(file, encode(stored)?.as_bytes())
}

pub(super) fn boot_id() -> Option<BootId> {
    parse_boot(&std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?)
}

fn parse_boot(text: &str) -> Option<BootId> {
    u128::from_str_radix(&text.trim().replace('-', ""), 16).ok().map(BootId)
}

fn decode(text: &[u8]) -> serde_json::Result<Stored> {
    let Content { boot, since_boot_ns, unix_us, trusted_unix_us } = serde_json::from_slice(text)?;
    let at = Time::from_nanos(since_boot_ns);
    Ok(Stored {
        boot: boot.as_deref().and_then(parse_boot),
        at,
        time: Timeline::through(at, unix_us),
        trusted: Timeline::through(at, trusted_unix_us),
    })
}

fn encode(Stored { boot, at, time, trusted }: Stored) -> serde_json::Result<String> {
    let content = Content {
        boot: boot.map(|boot| format!("{:032x}", boot.0)),
        since_boot_ns: at.as_nanos(),
        unix_us: time.unix_us(at),
        trusted_unix_us: trusted.unix_us(at),
    };
    Ok(serde_json::to_string(&content)? + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_format() {
        let fixture = include_str!("../../tests/formats/clock.json");
        let stored = decode(fixture.as_bytes()).unwrap();
        assert_eq!(stored.boot, parse_boot("0b7e1c52-93aa-4d0e-8f21-6c5d4e3f2a10\n"));
        assert_eq!(stored.time.unix_ms(Time::from_millis(91_000)), 1_800_172_801_000);
        assert_eq!(stored.time.lead_ms(stored.trusted), 2 * 86_400_000);
        assert_eq!(encode(stored).unwrap(), fixture);
    }
}
