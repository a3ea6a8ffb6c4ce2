//! The I/O behind the repositories of `quorate_backup`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `directory` | a store in a directory |
//! | `s3` | a store in a bucket |
//! | `host` | the clock, randomness, threads and temporary files |

mod directory;
mod host;
mod s3;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use quorate_backup::RepositoryStore;
pub(crate) use quorate_backup::{Access, Index, Manifest, Part, PieceId, Repository, Stored};

pub(crate) use host::{Host, THREADS};

/// Whether the operator means a bucket.
pub(crate) fn is_url(address: &Path) -> bool {
    address.to_string_lossy().contains("://")
}

/// Opens the repository in a directory, or at `s3://BUCKET/PREFIX`.
pub(crate) fn open(
    address: &Path,
    password: Option<&[u8]>,
    access: Access,
) -> io::Result<Repository> {
    let store: Box<dyn RepositoryStore> = if is_url(address) {
        Box::new(s3::S3Store::new(&address.to_string_lossy(), &|name| std::env::var(name).ok())?)
    } else {
        Box::new(directory::Directory::new(address))
    };
    Repository::open(store, Box::new(Host::new()), password, access)
}
