//! The tokens, keys and files with which nodes enter a cluster that `quorate init` has created.
//! `quorate_manager::enrolment` has the protocol.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the answer to a new node, and the voters' addresses |
//! | `api` | the routes |
//! | `token`, `invitations` | a token's text, and the answers about tokens |
//! | `founding` | the first node's data directory |
//! | `client` | the requests of a node that joins or renews |
//! | `host_folder` | the folder of the host's administrator |
//! | `tls_folder` | a node's key and certificates |

pub mod api;
mod client;
mod founding;
pub(crate) mod host_folder;
mod invitations;
#[cfg(test)]
mod tests;
mod tls_folder;
mod token;

use std::collections::BTreeMap;

use quorate_contracts::{ClusterId, NodeId};
use quorate_manager::Node;
use quorate_manager::enrolment::Admission;
use quorate_roster::Placement;
use quorate_runtime::catalog::ADMIN;
use quorate_runtime::config::address::reachable;
use quorate_runtime::members::Moves;
use serde::{Deserialize, Serialize};

use crate::authority::NodeCertificates;

pub use client::join;
pub use founding::Founding;
pub use invitations::{authority_for, describe_authority, invitations, invite};
pub use quorate_controller::joining::{Applicant, JoinRole, Replaces, Shape, Terms};
pub use quorate_manager::effects::Rotation;
pub use quorate_manager::enrolment::{EnrolError, JoinRequest, RenewRequest, Renewed};
pub use tls_folder::TlsFolder;
pub use token::Token;
pub(crate) use token::key_of;

/// The information that a new node needs to start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Welcome {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The node's id.
    pub node: NodeId,
    /// The cluster-wide choices that `quorate init` made.
    pub shape: Shape,
    /// Each other voter's member address, and the address that its admin port listens on.
    pub voters: BTreeMap<NodeId, (String, String)>,
    /// The node's certificates.
    pub certificates: NodeCertificates,
}

/// Admits a new node.
pub async fn admit(voter: &Node, request: JoinRequest) -> Result<Welcome, EnrolError> {
    let Admission { cluster, node, shape, placement, certificates } = voter.join(request).await?;
    Ok(Welcome { cluster, node, shape, voters: voters(&placement), certificates })
}

/// The voters' admin addresses, beginning with that of `own`.
pub(crate) fn admin_addresses(
    placement: &Placement,
    own: NodeId,
    moves: &Moves,
) -> Vec<(NodeId, String)> {
    let address = |(id, (member, admin)): (NodeId, (String, String))| {
        (id, reachable(&admin, &moves.resolve(id, &member)))
    };
    let mut addresses = Vec::from_iter(voters(placement).into_iter().map(address));
    addresses.sort_by_key(|(id, _)| *id != own);
    addresses
}

fn voters(placement: &Placement) -> BTreeMap<NodeId, (String, String)> {
    let voters = placement.roster.members.iter().filter(|(_, member)| member.votes);
    voters
        .filter_map(|(id, it)| Some((*id, (it.address.clone(), it.published.get(ADMIN)?.clone()))))
        .collect()
}

fn unix_s() -> u64 {
    quorate_runtime::os::unix_ms() / 1_000
}
