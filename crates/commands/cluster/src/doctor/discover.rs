//! Finds the configurations to check when none is given on the command line.

use std::path::Path;
use std::time::Duration;

use quorate_cli::admin::INSTALLED_CONFIG;
use quorate_cli::failure::Failure;
use quorate_cli::nodes::ask_local;
use quorate_cli::target::running_configurations;
use quorate_server::{ServeConfig, ServicesStatus};

use crate::serve::{read_config, read_zoo_cfg};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the configurations of this host's running nodes that have users, or else of those that
/// answer at the local admin addresses. Falls back to the installed configuration, if there is one.
pub(super) fn configs() -> Result<Vec<ServeConfig>, Failure> {
    let readable = running_configurations().into_iter().filter_map(|path| read_config(&path).ok());
    let managed: Vec<_> = readable.filter(|config| config.managed).collect();
    if !managed.is_empty() {
        return Ok(managed);
    }
    let running = ask_local::<ServicesStatus>(TIMEOUT)
        .into_iter()
        .filter_map(|row| config_of(row.status?.pid));
    let mut found = running.collect::<Result<Vec<_>, _>>()?;
    let installed = Path::new(INSTALLED_CONFIG);
    if found.is_empty() && installed.exists() {
        found.push(read_config(installed)?);
    }
    Ok(found)
}

/// Reads the configuration file given on the command line of a running `quorate serve` process.
fn config_of(pid: u32) -> Option<Result<ServeConfig, Failure>> {
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let directory = std::fs::read_link(format!("/proc/{pid}/cwd")).unwrap_or_default();
    let file = |flag: &str| {
        let value = line.split_once(flag)?.1.strip_prefix(['\0', '='])?;
        Some(directory.join(value.split('\0').next()?))
    };
    let own = file("\0--config").map(|path| read_config(&path));
    own.or_else(|| file("\0--zoo-cfg").map(|path| read_zoo_cfg(&path)))
}
