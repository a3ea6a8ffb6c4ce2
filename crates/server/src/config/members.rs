//! The member list in the configuration. It is the same on every node.
//!
//! The list includes the client ports for ZooKeeper and etcd. The other services are configured
//! with a `listen` key in their own tables.

use std::net::SocketAddr;

use quorate_roster::Member;
use serde::{Deserialize, Serialize};

use super::{ConfigError, check_address, is_false};
use crate::admin;
use crate::services::published;

/// The addresses on which a member listens.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberAddress {
    /// The member's id.
    pub id: u64,
    /// The `host:port` that the other members dial.
    pub member: String,
    /// The address to listen on, if it differs from `member`. This is useful when the host resolves
    /// its own name differently than other machines do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_listen: Option<String>,
    /// The plaintext port for ZooKeeper clients. If it is not set, ZooKeeper clients must use TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<SocketAddr>,
    /// The TLS port for ZooKeeper clients (see `tls` in `[zookeeper]`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper_tls: Option<SocketAddr>,
    /// The port for etcd clients. If it is not set, this member serves no etcd clients but still
    /// replicates the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<SocketAddr>,
    /// The `host:port` that MemberList advertises to etcd clients, if it differs from `etcd`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_advertise: Option<String>,
    /// The admin port.
    pub admin: SocketAddr,
    /// Whether the member is an observer, which replicates all data and serves clients but does not
    /// vote.
    #[serde(default, skip_serializing_if = "is_false")]
    pub observer: bool,
}

impl MemberAddress {
    /// Checks the syntax of the addresses that members dial and listen on.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let listen = self.member_listen.iter().map(|address| ("member_listen", address));
        listen.chain([("member", &self.member)]).try_for_each(|(key, address)| {
            check_address(address).map_err(|cause| {
                ConfigError::Invalid(format!(
                    "`{key} = {address:?}` of member {}: {cause}",
                    self.id
                ))
            })
        })
    }
}

impl From<&MemberAddress> for Member {
    fn from(address: &MemberAddress) -> Self {
        let mut published = published(address);
        published.insert(admin::PUBLISHED.to_string(), address.admin.to_string());
        Self { votes: !address.observer, address: address.member.clone(), published }
    }
}
