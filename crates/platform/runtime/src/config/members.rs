//! The member list in the configuration. It is the same on every node.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate_contracts::NodeId;
use serde::{Deserialize, Serialize};

use super::ConfigError;
use crate::config::address::check_address;

/// The addresses on which a member listens.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberAddress {
    /// The member's id.
    pub id: NodeId,
    /// The `host:port` that the other members dial. A host name is resolved for each connection.
    pub member: String,
    /// The address to listen on, if it differs from `member`. This is useful when the host resolves
    /// its own name differently than other machines do. In either key, use `0.0.0.0` only in this
    /// node's own entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_listen: Option<String>,
    /// The addresses for clients, under the keys that services declare (`Descriptor::member_keys`).
    #[serde(flatten, skip_deserializing)]
    pub clients: BTreeMap<String, String>,
    /// The admin port.
    pub admin: SocketAddr,
    /// Whether the member is an observer, which replicates all data and serves clients but does not
    /// vote.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub observer: bool,
    /// Whether the node is a worker, which holds no Raft state. Only its own configuration needs
    /// this entry. Once the node has changed its role, its data directory overrides this key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker: bool,
}

impl MemberAddress {
    /// The client port that is configured under `key`.
    pub fn port(&self, key: &str) -> Option<SocketAddr> {
        self.clients.get(key)?.parse().ok()
    }

    /// Sets those of the given client ports that have an address.
    pub fn with_ports<const N: usize>(mut self, ports: [(&str, Option<SocketAddr>); N]) -> Self {
        let set = ports.into_iter().filter_map(|(key, at)| Some((key.into(), at?.to_string())));
        self.clients.extend(set);
        self
    }

    /// Checks the syntax of the addresses that members dial and listen on.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.worker && self.observer {
            let what = format!("member {} cannot be both a `worker` and an `observer`", self.id.0);
            return Err(ConfigError::Invalid(what));
        }
        let listen = self.member_listen.iter().map(|address| ("member_listen", address));
        listen.chain([("member", &self.member)]).try_for_each(|(key, address)| {
            check_address(address).map_err(|cause| {
                ConfigError::Invalid(format!(
                    "`{key} = {address:?}` of member {}: {cause}",
                    self.id.0
                ))
            })
        })
    }
}
