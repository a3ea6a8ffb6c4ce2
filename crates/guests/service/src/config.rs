//! The `[guests]` table of the configuration.

use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

const PROGRAM: &str = "quorate-guest";

/// This node's settings for hosting guests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The address that `quorate guest edge` connects to. The guests' own ports are opened on the
    /// same IP address. If this is unset, the service is disabled.
    pub listen: Option<SocketAddr>,
    /// An offset added to each guest's port number, so that several nodes can share an IP address.
    pub port_offset: u16,
    /// The path of `quorate-guest`.
    pub program: Option<PathBuf>,
    /// The resident memory of all guests' processes on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process_memory_bytes: Option<u64>,
    /// The memory for modules that the node is receiving or sending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub module_memory_bytes: Option<u64>,
}

impl Config {
    /// Finds the `quorate-guest` executable. Tries the configured path, `QUORATE_GUEST`, this
    /// program's directory, the source tree and `PATH`.
    pub fn find_program(&self) -> Result<PathBuf, String> {
        if let Some(named) =
            self.program.clone().or(env::var_os("QUORATE_GUEST").map(PathBuf::from))
        {
            let missing = format!("{PROGRAM} is not at {}", named.display());
            return named.is_file().then_some(named).ok_or(missing);
        }
        let own = env::current_exe().unwrap_or_default();
        let beside = own.parent().map(Path::to_path_buf);
        let tree = own.ancestors().nth(3).filter(|root| own.starts_with(root.join("target")));
        let built = tree.map(|root| root.join("guest/target/release"));
        let path = env::var_os("PATH").unwrap_or_default();
        let directories = beside.into_iter().chain(built).chain(env::split_paths(&path));
        directories.map(|it| it.join(PROGRAM)).find(|it| it.is_file()).ok_or_else(|| {
            format!("{PROGRAM} is neither beside quorate nor on PATH; build it with `cargo build --release --manifest-path guest/Cargo.toml`")
        })
    }
}
