//! The credentials that a child process needs to connect to members on behalf of its node.

use quorate_contracts::{ClusterId, Incarnation, NodeId, wire_format};
use quorate_storage::Identity;
use rustls::{ClientConfig, ServerConfig};

use super::handshake::LocalMember;
use super::{Connector, Lane, MemberAuth, Secret};
use crate::tls::Reloadable;

/// A node's identity and the members' secret.
#[derive(Clone)]
pub struct Credentials {
    cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    incarnation: Incarnation,
    joined: bool,
    migrated: bool,
    secret: Option<Vec<u8>>,
}

wire_format!(struct Credentials { cluster, node, incarnation, joined, migrated, secret });

impl Credentials {
    /// Returns a connector for a lane, in a process other than the node.
    pub fn connector(
        &self,
        lane: Lane,
        tls: Option<(Reloadable<ServerConfig>, Reloadable<ClientConfig>)>,
    ) -> Connector {
        let Self { cluster, node, incarnation, joined, migrated, ref secret } = *self;
        let identity = Identity { cluster, node, incarnation };
        let auth = MemberAuth { secret: secret.as_deref().map(Secret::new), tls };
        let own = LocalMember { identity, joined, migrated, lane };
        Connector {
            own,
            auth,
            moves: Default::default(),
            preamble: Vec::new(),
            offers_second_session: false,
        }
    }
}

impl Connector {
    /// The credentials with which another process can dial members as this node.
    pub fn credentials(&self) -> Credentials {
        let LocalMember {
            identity: Identity { cluster, node, incarnation }, joined, migrated, ..
        } = self.own;
        let secret = self.auth.secret.as_ref().map(|secret| secret.bytes().to_vec());
        Credentials { cluster, node, incarnation, joined, migrated, secret }
    }

    /// The TLS configuration of the member port, if it has one.
    pub fn tls(&self) -> Option<Reloadable<ServerConfig>> {
        self.auth.tls.as_ref().map(|(server, _)| server.clone())
    }
}
