//! The information that `quorate init` and `quorate join` give a service, so that it can write its
//! configuration.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde_json::{Map, Value, json};

/// Describes a new node. From this, `Descriptor::set_up` enables its service, with TLS and authentication.
pub struct SetUp {
    /// The node's directory, and other paths that hold secrets.
    pub secrets: Vec<PathBuf>,
    /// The wildcard address to listen on.
    pub listen: IpAddr,
    /// The offset to add to each default port.
    pub port_offset: u16,
    /// The number of copies that a write needs, unless it follows the number of voters.
    pub min_replicas: Option<u8>,
    /// The node's server certificate, its key and the clients' CA, as a TLS table.
    pub certificate: Value,
    /// The node's entry in `members`.
    pub member: Map<String, Value>,
}

impl SetUp {
    /// Returns the listen address for a default port, with the offset applied.
    pub fn port(&self, usual: u16) -> SocketAddr {
        SocketAddr::new(self.listen, usual + self.port_offset)
    }

    /// Adds `min_replicas` to a service's table, if the file is to set it.
    pub fn with_min_replicas(&self, mut table: Value) -> Value {
        if let Some(count) = self.min_replicas {
            table["min_replicas"] = json!(count);
        }
        table
    }

    /// A TLS table. `client_certificate` is `need`, `want` or `none`.
    pub fn tls(&self, client_certificate: &str) -> Value {
        let mut table = self.certificate.clone();
        table["client_certificate"] = json!(client_certificate);
        table
    }
}
