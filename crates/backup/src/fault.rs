//! Why a backup, a restore, a prune or a verification has failed.

use std::io;

/// An error of the cluster, of the repository or of this host.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The cluster does not answer. Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A change to the cluster may have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// The cluster has refused a request, with this HTTP status and cause.
    #[error("{1}")]
    Refused(u16, String),
    /// The repository cannot be read.
    #[error("{0}")]
    Unreadable(io::Error),
    /// The repository or the file cannot be written.
    #[error("{0}")]
    Unwritable(io::Error),
    /// Neither copy of a backup's manifest can be read.
    #[error("{0}")]
    DamagedManifest(io::Error),
    /// The namespace could not be stored in a temporary file.
    #[error("{0}")]
    Scratch(io::Error),
    /// The backup has stalled for so long that a prune has removed some of its data.
    #[error("the backup has stalled, and a prune has taken it for a crashed one")]
    Overtaken,
    /// A prune removed the new backup before the backup command ended, usually because a later backup
    /// superseded it.
    #[error("a prune has removed the backup as soon as it was listed")]
    AlreadyPruned,
    /// The repository is in a bucket of the cluster that is saved.
    #[error("the repository is inside the cluster")]
    InsideCluster,
}

impl Fault {
    /// An error while a reply of the cluster was read.
    pub fn of_reply(error: io::Error) -> Self {
        Self::Unavailable(error.to_string())
    }

    pub(crate) fn is_of_cluster(&self) -> bool {
        matches!(self, Self::Unavailable(_) | Self::Unknown(_) | Self::Refused(..))
    }
}
