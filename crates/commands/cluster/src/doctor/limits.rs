//! Checks the kernel limits that apply to the node's process. If the node is not running, the
//! limits of the current process are checked instead.

use quorate_server::ServeConfig;

use super::{Findings, running};

/// An open-file limit that is sufficient for a small cluster. Each client connection uses one file
/// descriptor.
const FILES_FEW: u64 = 4_096;
const FILES_MANY: u64 = 65_536;
/// The smallest recommended listen backlog.
const BACKLOG: u64 = 1_024;

pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("limits");
    let pid = running(config);
    let of = pid.map_or("self".to_string(), |pid| pid.to_string());
    let whose = pid.map_or("this shell (for a service, its unit sets them)".to_string(), |pid| {
        format!("process {pid}")
    });
    let limits = std::fs::read_to_string(format!("/proc/{of}/limits")).unwrap_or_default();
    if let Some(files) = hard_limit(&limits, "Max open files") {
        open_files(&mut found, files, &whose, config.services.zookeeper.connections_max as u64);
    }
    if let Some(bytes) =
        hard_limit(&limits, "Max file size").filter(|bytes| *bytes < 2 * config.segment_bytes)
    {
        let what = format!(
            "the file size limit of {whose} is {bytes} bytes, and a segment has {}",
            config.segment_bytes
        );
        found.bad(what, "raise it (`ulimit -f unlimited`, LimitFSIZE=infinity)");
    }
    let backlog = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
    if let Ok(backlog) = backlog.trim().parse::<u64>()
        && backlog < BACKLOG
    {
        let what = format!(
            "the system queues only {backlog} new connections; after a failover many clients connect at once"
        );
        found.warn(what, format!("sysctl -w net.core.somaxconn={}", 4 * BACKLOG));
    }
    found
}

/// Reads a hard limit from `/proc/PID/limits`. Returns `u64::MAX` for `unlimited`.
fn hard_limit(limits: &str, name: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix(name))?;
    match line.split_whitespace().nth(1)? {
        "unlimited" => Some(u64::MAX),
        number => number.parse().ok(),
    }
}

fn open_files(found: &mut Findings, files: u64, whose: &str, connections_max: u64) {
    let what = format!("the limit of open files of {whose} is {files}, and each client needs one");
    let needed = connections_max.saturating_add(256).max(FILES_FEW);
    let remedy = "raise it (`ulimit -Hn 1048576`, LimitNOFILE=1048576 in the unit and `systemctl restart quorate`)";
    match files {
        files if files < needed => found.bad(what, remedy),
        files if files < FILES_MANY && connections_max == 0 => found.warn(what, remedy),
        _ => found.ok(what),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    const LIMITS: &str = "Limit                     Soft Limit           Hard Limit           Units\n\
                          Max file size             unlimited            unlimited            bytes\n\
                          Max open files            1024                 524288               files\n";

    #[test]
    fn the_hard_limit_is_parsed_rather_than_the_soft_limit() {
        assert_eq!(hard_limit(LIMITS, "Max open files"), Some(524_288));
        assert_eq!(hard_limit(LIMITS, "Max file size"), Some(u64::MAX));
    }

    #[test]
    fn the_open_file_limit_is_rated_against_the_client_limit() {
        for (files, clients, level) in [
            (1_024, 0, Severity::Error),
            (10_000, 0, Severity::Warning),
            (10_000, 5_000, Severity::Advice),
            (10_000, 20_000, Severity::Error),
            (524_288, 0, Severity::Advice),
        ] {
            let mut found = Findings::about("limits");
            open_files(&mut found, files, "x", clients);
            assert_eq!(found.all[0].severity, level, "{files} files, {clients} clients");
        }
    }
}
