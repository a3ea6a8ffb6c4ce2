//! Why a node stops.

use std::io;

use quorate_storage::OpenError;
use thiserror::Error;

use crate::config::ConfigError;
use crate::disk::{DataDirError, is_shortage};

/// An error that stopped a node or prevented it from starting.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("{directory}: {error}")]
    Open { directory: String, error: OpenError },
    #[error("cannot listen on {address} ({what}): {error}")]
    Listen { address: String, what: &'static str, error: io::Error },
    #[error("{0}")]
    DiskFailed(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl ServeError {
    /// Whether the node could not start for lack of descriptors or memory.
    pub fn is_shortage(&self) -> bool {
        match self {
            Self::DataDir(DataDirError::Io { error, .. })
            | Self::Open { error: OpenError::Io(error), .. }
            | Self::Listen { error, .. }
            | Self::Io(error) => is_shortage(error),
            _ => false,
        }
    }
}
