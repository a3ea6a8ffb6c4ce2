//! How other services on a node reach its files.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;

/// The part of the file service that other services use.
pub trait FileAccess: Send + Sync {
    /// Lets a local process use the files as `user`, or as the superuser if `user` is empty.
    fn grant(&self, user: &str) -> Pin<Box<dyn Future<Output = io::Result<Grant>> + '_>>;

    /// Tries to read the namespace. While the service is stalled, this may not return.
    fn is_serving(&self) -> Pin<Box<dyn Future<Output = bool> + '_>>;

    /// A number that grows whenever the service stops serving on this node.
    fn outage_count(&self) -> u64;
}

/// A local process' access to the files. The access ends when the grant is dropped.
pub struct Grant {
    /// A loopback port that serves WebHDFS without TLS.
    pub address: SocketAddr,
    /// The token that the process must send.
    pub token: String,
    /// Revokes the token when it is dropped.
    pub guard: Box<dyn Send + Sync>,
}
