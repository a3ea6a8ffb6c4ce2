//! The node settings that the worker's thread needs.

use std::io;

use quorate_contracts::NodeId;
use quorate_roster::Roster;
use tokio::sync::watch;

use super::folders::Folders;
use crate::channel::Channel;
use crate::members::{self, Lane, LocalMember, MemberAuth};
use crate::neighbours::configured;
use crate::node::ServeError;
use crate::services::StartContext;
use crate::services::file_system::FileSystem;
use crate::services::jobs::config::{Config, private_paths};
use crate::services::jobs::sandbox::{Sandbox, TEMPORARY};

pub(crate) const LANE: Lane = Lane(3);

pub(super) struct Setup {
    pub(super) node: u64,
    pub(super) config: Config,
    pub(super) folders: Folders,
    /// The sandbox rules that apply to all attempts.
    pub(super) sandbox: Sandbox,
    /// Task attempts fail when free disk space drops below this value. This threshold is reached
    /// before the Raft log starts refusing writes.
    pub(super) free_bytes_min: u64,
    pub(super) file_system: Option<FileSystem>,
    pub(super) roster: watch::Sender<Roster>,
    local_member: LocalMember,
    auth: MemberAuth,
}

impl Setup {
    pub(super) fn new(node: &StartContext<'_>, session: u64) -> Result<Self, ServeError> {
        let config = node.config.services.jobs.clone();
        let roster = node.data_dir.roster()?.unwrap_or_else(|| configured(&node.config.members));
        Ok(Self {
            node: node.config.node,
            folders: Folders::open(node.data_dir.path(), session)?,
            sandbox: Sandbox {
                hidden: private_paths(node.config),
                readable: Vec::new(),
                writable: config
                    .writable
                    .iter()
                    .cloned()
                    .chain(TEMPORARY.map(Into::into))
                    .collect(),
                allow_unconfined: config.allow_unconfined,
            },
            config,
            free_bytes_min: node.config.disk_free_bytes_min.saturating_add(256 << 20),
            file_system: node.file_system.clone(),
            roster: watch::Sender::new(roster),
            local_member: LocalMember { lane: LANE, ..node.data_dir.local_member() },
            auth: node.auth.clone(),
        })
    }

    pub(super) async fn dial(&self, node: u64) -> io::Result<Channel> {
        let address = self.roster.borrow().members.get(&NodeId(node)).map(|it| it.address.clone());
        let address = address.ok_or_else(|| io::Error::other("it is not a member"))?;
        members::dial(self.local_member, &self.auth, NodeId(node), &address).await
    }
}
