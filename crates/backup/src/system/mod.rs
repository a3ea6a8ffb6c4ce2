//! The crate's only real I/O.
//!
//! | file | what it does |
//! | --- | --- |
//! | `directory` | a store in a directory |
//! | `transport` | the connections to an S3 server |
//! | `trust` | which of its certificates are accepted |

mod directory;
mod transport;
mod trust;

use std::io;
use std::path::Path;

pub use directory::Directory;
pub use transport::HttpTransport;

use crate::{Access, Bucket, Repository, RepositoryStore, S3Store, Shell};

/// Whether the operator means a bucket.
pub fn is_url(address: &Path) -> bool {
    address.to_string_lossy().contains("://")
}

/// Opens the repository in a directory, or at `s3://BUCKET/PREFIX`.
pub fn open(
    address: &Path,
    shell: impl Shell + Clone + 'static,
    password: Option<&[u8]>,
    access: Access,
) -> io::Result<Repository> {
    let shell = Box::new(shell);
    let store: Box<dyn RepositoryStore> = if is_url(address) {
        let bucket = Bucket::new(&address.to_string_lossy(), &|name| std::env::var(name).ok())?;
        let transport = Box::new(HttpTransport::new(&bucket)?);
        Box::new(S3Store::new(bucket, transport, shell.clone()))
    } else {
        Box::new(Directory::new(address, shell.clone()))
    };
    Repository::open(store, shell, password, access)
}
