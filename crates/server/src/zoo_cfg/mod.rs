//! Reads an unmodified `zoo.cfg`. Supported keys take effect, tuning keys are ignored, and other keys cause a warning.
//!
//! | file | what it reads |
//! | --- | --- |
//! | `properties` | the format: Java's properties |
//! | `settings` | values by key, as numbers, flags and addresses |
//! | `servers` | the member list |
//! | `listening` | client and admin addresses |
//! | `security` | TLS and authentication requirements |
//! | `metrics` | the Prometheus port |
//! | `differences` | all remaining keys, for warnings |
//!
//! As in ZooKeeper, ports listen on all interfaces by default. The exception is the admin port,
//! which defaults to loopback. Startup fails if Quorate cannot enforce a setting that requires
//! authentication, requires encryption or restricts a listen address.

mod differences;
mod listening;
mod metrics;
mod properties;
mod security;
mod servers;
mod settings;

use std::path::{Path, PathBuf};

use quorate_contracts::NodeId;
use quorate_runtime::config::{ConfigError, NodeConfig, directory_of};
use quorate_zookeeper::server::OpenWords;
use quorate_zookeeper_service::Config;

use crate::ServeConfig;
use listening::Listening;
use servers::{Server, is_observer, node_id, take_servers};
use settings::Settings;

/// A parsed `zoo.cfg`.
#[derive(Debug)]
pub struct ZooCfg {
    /// The equivalent Quorate configuration.
    pub config: ServeConfig,
    /// Differences from ZooKeeper's behaviour.
    pub warnings: Vec<String>,
}

const TICK_MS_DEFAULT: u32 = 3_000;
const CLIENTS_PER_ADDRESS_DEFAULT: usize = 60;

impl ZooCfg {
    /// Reads a `zoo.cfg` file, along with its `dynamicConfigFile` and the `myid` file in its
    /// `dataDir`.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let mut settings = Settings::read(path)?;
        if let Some(dynamic) = settings.take("dynamicConfigFile") {
            settings.extend(Settings::read(&directory_of(path).join(&dynamic.text))?);
        }
        let data_dir = PathBuf::from(settings.take_required("dataDir")?.text);
        let mut warnings = Vec::new();
        let mut servers = take_servers(&mut settings, &mut warnings)?;
        let node = own_id(&data_dir, &servers)?;
        if servers.is_empty() {
            servers.push(Server::alone(node));
        }
        let mut reader = Reader { settings, warnings, node, data_dir };
        let mut config = reader.read_config(servers)?;
        config.resolve(&directory_of(path));
        Ok(Self { config, warnings: reader.warnings })
    }

    /// Reads ZooKeeper's snapshot directory (`dataDir`) and optional log directory (`dataLogDir`).
    pub fn directories(path: &Path) -> Result<(PathBuf, Option<PathBuf>), ConfigError> {
        let mut settings = Settings::read(path)?;
        let data_dir = PathBuf::from(settings.take_required("dataDir")?.text);
        let log = settings.take("dataLogDir").filter(|log| !log.text.is_empty());
        Ok((data_dir, log.map(|log| PathBuf::from(log.text))))
    }
}

/// This server's id. A standalone server needs no `myid`.
fn own_id(data_dir: &Path, servers: &[Server]) -> Result<u64, ConfigError> {
    if let [alone] = servers {
        return Ok(alone.id);
    }
    let path = data_dir.join("myid");
    match quorate_bulk::text::read(&path) {
        Ok(text) => {
            text.lines().next().and_then(|line| line.trim().parse().ok()).map(node_id).ok_or_else(
                || ConfigError::Invalid(format!("{} does not contain a server id", path.display())),
            )
        }
        Err(error) if !servers.is_empty() => Err(ConfigError::Unreadable { path, error }),
        Err(_) => Ok(1),
    }
}

struct Reader {
    settings: Settings,
    warnings: Vec<String>,
    node: u64,
    data_dir: PathBuf,
}

impl Reader {
    fn read_config(&mut self, servers: Vec<Server>) -> Result<ServeConfig, ConfigError> {
        let own = NodeConfig {
            is_dual_stack: true,
            node: NodeId(self.node),
            data_dir: self.data_dir.clone(),
            ..NodeConfig::default()
        };
        let mut config = ServeConfig { own, ..ServeConfig::default() };
        let zookeeper = &mut config.services.zookeeper;
        self.read_timeouts(zookeeper)?;
        self.read_limits(zookeeper)?;
        self.read_superusers(zookeeper);
        if let Some(list) = self.settings.take("4lw.commands.whitelist") {
            zookeeper.four_letter_words = self.parse_words(&list.text);
        }
        zookeeper.reconfig_enabled = self.settings.take_flag("reconfigEnabled")?;
        zookeeper.read_only_mode = self.settings.take_flag("readonlymode.enabled")?;
        if let Some(ms) = self.settings.take_decoded("znode.container.checkIntervalMs")? {
            zookeeper.container_check_ms = ms;
        }
        self.check_role(&servers)?;
        let listening = Listening::read(&mut self.settings, &servers, &mut self.warnings)?;
        config.members = listening.members(self.node, servers)?;
        metrics::read(&mut self.settings, listening.everywhere, &mut config, &mut self.warnings)?;
        security::read(&mut self.settings, &mut config, &mut self.warnings)?;
        self.warnings.extend(differences::warnings(&self.settings, &self.data_dir));
        Ok(config)
    }

    fn read_timeouts(&mut self, config: &mut Config) -> Result<(), ConfigError> {
        let tick: u32 = self.settings.take_number("tickTime")?.unwrap_or(TICK_MS_DEFAULT);
        let min = self.settings.take_number_or_default("minSessionTimeout")?;
        let max = self.settings.take_number_or_default("maxSessionTimeout")?;
        config.session_timeout_min_ms = min.unwrap_or(tick.saturating_mul(2));
        config.session_timeout_max_ms = max.unwrap_or(tick.saturating_mul(20));
        Ok(())
    }

    fn read_limits(&mut self, config: &mut Config) -> Result<(), ConfigError> {
        config.connections_per_address_max =
            self.settings.take_limit("maxClientCnxns")?.unwrap_or(CLIENTS_PER_ADDRESS_DEFAULT);
        config.connections_max = self.settings.take_limit("maxCnxns")?.unwrap_or(0);
        if let Some(bytes) = self.settings.take_decoded("jute.maxbuffer")? {
            config.packet_bytes_max = bytes;
            // Limit listings to the same size, because `jute.maxbuffer` also determines the size of
            // the clients' buffers.
            config.listing_bytes_max = bytes;
        }
        Ok(())
    }

    fn read_superusers(&mut self, config: &mut Config) {
        let mut text = |key| self.settings.take(key).map(|setting| setting.text);
        config.super_digest = text("DigestAuthenticationProvider.superDigest");
        config.sasl_super_user = text("superUser");
        config.x509_super_user = text("X509AuthenticationProvider.superUser");
    }

    /// Parses the four-letter-word whitelist and warns about unsupported words.
    fn parse_words(&mut self, list: &str) -> Vec<String> {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        let (known, unknown): (Vec<&str>, Vec<&str>) =
            names.partition(|name| OpenWords::named([*name]).is_ok());
        let warn = |name: &str| format!("4lw.commands.whitelist: {name} is not supported");
        self.warnings.extend(unknown.into_iter().map(warn));
        known.into_iter().map(String::from).collect()
    }

    /// Warns if `peerType` contradicts the server list. The server list takes precedence, because
    /// all members must agree on the voters.
    fn check_role(&mut self, servers: &[Server]) -> Result<(), ConfigError> {
        let Some(role) = self.settings.take("peerType") else { return Ok(()) };
        let observes = is_observer(&role.text)
            .ok_or_else(|| role.refused("expected `participant` or `observer`"))?;
        let own = servers.iter().find(|server| server.id == self.node);
        if own.is_some_and(|own| own.is_observer != observes) {
            let warning = format!(
                "{} has no effect: the `server.N` lines decide which servers vote",
                role.shown()
            );
            self.warnings.push(warning);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
