//! The list of members in the configuration. It is the same on every node, and says where each is found.
//!
//! The ports of ZooKeeper's and etcd's clients stand here. A service that was added since has `listen` in a table of its own.

use std::net::SocketAddr;

use quorate_roster::Member;
use serde::{Deserialize, Serialize};

use super::{ConfigError, check_address, is_false};
use crate::admin;
use crate::services::published;

/// Where a member listens.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberAddress {
    /// Its id.
    pub id: u64,
    /// For the other members: `host:port`.
    pub member: String,
    /// Where this member listens for the others, if not at `member`: a name may lead elsewhere on its own host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_listen: Option<String>,
    /// For ZooKeeper clients; without it they are served by TLS alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper: Option<SocketAddr>,
    /// For ZooKeeper clients that speak TLS (`tls` of `[zookeeper]`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zookeeper_tls: Option<SocketAddr>,
    /// For etcd clients; without it this member serves none, and still holds its part of the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<SocketAddr>,
    /// Where etcd clients find it, as `host:port`, if not at `etcd`: what MemberList tells them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd_advertise: Option<String>,
    /// For administrators.
    pub admin: SocketAddr,
    /// Whether it does not vote: it is sent everything, and serves clients.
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
