//! The configuration of `quorate serve`. Only the node's id, its directory and the members are
//! required. `config_file` reads it from TOML, and `zoo_cfg` from ZooKeeper's format.

use std::ops::{Deref, DerefMut};
use std::path::Path;

use quorate_runtime::budget::{Claim, Plan, Resources};
use quorate_runtime::config::{ConfigError, NodeConfig, SettingsTable, directory_of};
use quorate_runtime::tls::{CertificateUse, ClientTls};
use serde::Serialize;

use crate::config_file::parse;
use crate::services::{CATALOG, ServicesConfig};

/// The settings of a node and its services. It dereferences to the node's own settings.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ServeConfig {
    /// The node's own settings.
    #[serde(flatten)]
    pub own: NodeConfig,
    /// The services' tables.
    #[serde(flatten)]
    pub services: ServicesConfig,
}

impl Deref for ServeConfig {
    type Target = NodeConfig;

    fn deref(&self) -> &NodeConfig {
        &self.own
    }
}

impl DerefMut for ServeConfig {
    fn deref_mut(&mut self) -> &mut NodeConfig {
        &mut self.own
    }
}

impl ServeConfig {
    /// Reads a configuration file.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = quorate_bulk::text::read(path)
            .map_err(|error| ConfigError::Unreadable { path: path.to_path_buf(), error })?;
        let mut config = parse(&text)
            .map_err(|error| ConfigError::Syntax { path: path.to_path_buf(), error })?;
        config.resolve(&directory_of(path));
        config.set_source(path);
        Ok(config)
    }

    /// Resolves relative paths against the configuration file's directory.
    pub(crate) fn resolve(&mut self, directory: &Path) {
        self.own.resolve(directory);
        self.services.all_mut().into_iter().for_each(|service| service.resolve(directory));
    }

    /// Copies the rack between the node's settings and `[files]`, where it may also be set.
    pub(crate) fn with_one_rack(mut self) -> Self {
        self.own.rack = self.own.rack.or(self.services.files.rack.take());
        self.services.files.rack.clone_from(&self.own.rack);
        self
    }

    /// Checks that the settings are valid and consistent with each other.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.own.check()?;
        if self.rack.as_ref().zip(self.services.files.rack.as_ref()).is_some_and(|(a, b)| a != b) {
            return Err(ConfigError::Invalid("`rack` and `rack` of `[files]` differ".into()));
        }
        self.budget.check(&CATALOG.services().map(|service| service.name).collect::<Vec<_>>())?;
        CATALOG.services().zip(self.services.all()).try_for_each(|(service, table)| {
            let in_table =
                |error| ConfigError::Invalid(format!("in `[{}]`, {error}", service.name));
            table.check_ranges().map_err(in_table)?;
            table.check(self)
        })
    }

    /// The node's own table, which has no name, and those of the services.
    pub(crate) fn tables(&self) -> Vec<(Option<&'static str>, &dyn SettingsTable)> {
        let mut tables: Vec<(_, &dyn SettingsTable)> = vec![(None, &self.own)];
        for (service, table) in CATALOG.services().zip(self.services.all()) {
            tables.push((Some(service.name), table));
        }
        tables
    }

    pub(crate) fn table_mut(&mut self, name: Option<&str>) -> Option<&mut dyn SettingsTable> {
        let Some(name) = name else { return Some(&mut self.own) };
        let at = CATALOG.services().position(|service| service.name == name)?;
        Some(self.services.all_mut().swap_remove(at))
    }

    /// Divides a process's resources, such as memory and descriptors, among the services. Without `pid`, the
    /// process is this one.
    pub fn plan(&self, pid: Option<u32>) -> Plan {
        let found = Resources::read(pid, &self.data_dir, self.budget.nodes_per_host.unwrap_or(1));
        let claims = CATALOG.services().zip(self.services.all()).map(|(service, config)| Claim {
            service: service.name,
            weights: service.weights,
            sizing: service.sizing,
            is_on: config.is_enabled() && (service.runs_on_workers || !self.is_worker()),
        });
        Plan::new(&self.budget, found, &claims.collect::<Vec<_>>())
    }

    /// The certificates in this configuration.
    pub fn certificates(&self) -> Vec<CertificateUse> {
        let clients = self.client_tls().map(|(table, tls)| tls.used_by(table));
        self.member_certificate().into_iter().chain(clients).collect()
    }

    /// Returns the TLS settings of each client port, together with the label that identifies the
    /// port in the status and metrics.
    pub fn client_tls(&self) -> impl Iterator<Item = (&'static str, &ClientTls)> {
        let own = [("admin_tls", &self.admin_tls), ("metrics_tls", &self.metrics_tls)];
        let own = own.into_iter().filter_map(|(table, tls)| Some((table, tls.as_ref()?)));
        self.services.all().into_iter().filter_map(|service| service.tls()).chain(own)
    }
}
