//! The server's calls to the operating system.

use std::fs::{File, read_to_string};
use std::io::Read;
use std::time::Duration;

use quorate_redis::ProcessUsage;

/// Linux reports processor time in hundredths of a second.
const TICK: Duration = Duration::from_millis(10);

pub(super) fn usage() -> Option<ProcessUsage> {
    let stat = read_to_string("/proc/self/stat").ok()?;
    let status = read_to_string("/proc/self/status").ok()?;
    // The program's name can contain spaces. It is the second field, and the times are the 14th and 15th.
    let mut times = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut time = || Some(TICK * times.next()?.parse::<u32>().ok()?);
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let resident_kib: u64 = resident.split_whitespace().next()?.parse().ok()?;
    Some(ProcessUsage {
        resident_bytes: resident_kib << 10,
        user_time: time()?,
        system_time: time()?,
    })
}

pub(super) fn secret_bytes(count: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; count];
    File::open("/dev/urandom").ok()?.read_exact(&mut bytes).ok()?;
    Some(bytes)
}
