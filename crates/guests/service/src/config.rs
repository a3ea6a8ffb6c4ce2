//! The `[guests]` table of the configuration.

use std::collections::BTreeMap;
use std::env;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use quorate_guests::Spec;
use quorate_runtime::config::Setting;
use quorate_runtime::config::units::MIB;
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
    /// The path of `quorate-guest`. It is not needed if `QUORATE_GUEST` is set, or if the program is
    /// next to `quorate` or on `PATH`.
    pub program: Option<PathBuf>,
    /// The resident memory of all guests' processes on this node. The default is at least three
    /// quarters of the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process_memory_bytes: Option<u64>,
    /// The memory for modules and files that are being uploaded. An upload takes twice its size. The
    /// default is a quarter of the share, up to 256 MiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub module_memory_bytes: Option<u64>,
    /// The IP address for the ports of guests that use TLS, instead of that of `listen`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_address: Option<IpAddr>,
    /// For each name that `quorate guest run --tls` can give, a table with the PEM files
    /// `certificate` and `key`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub certificates: BTreeMap<String, Certificate>,
}

quorate_runtime::settings!(Config {
    process_memory_bytes: Setting::bytes(16 * MIB),
    module_memory_bytes: Setting::bytes(MIB),
});

/// The PEM files with which an edge terminates TLS.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    /// The server's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

impl Config {
    /// The certificate for a guest's port, if it uses TLS.
    pub(crate) fn certificate(&self, spec: &Spec) -> Result<Option<&Certificate>, String> {
        let name = spec.options.as_ref().and_then(|options| options.tls.as_ref());
        let missing =
            |name| format!("the configuration has no table `[guests.certificates.{name}]`");
        name.map(|name| self.certificates.get(name).ok_or_else(|| missing(name))).transpose()
    }

    /// Finds the `quorate-guest` executable. Tries the configured path, `QUORATE_GUEST`, this
    /// program's directory, the source tree and `PATH`.
    pub fn find_program(&self) -> Result<PathBuf, String> {
        if let Some(named) =
            self.program.clone().or(env::var_os("QUORATE_GUEST").map(PathBuf::from))
        {
            let missing = format!("{PROGRAM} is not at {}", named.display());
            return if named.is_file() { Ok(named) } else { Err(missing) };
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
