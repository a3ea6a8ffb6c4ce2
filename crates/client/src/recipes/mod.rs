//! ZooKeeper's recipes: coordination primitives built from znodes (Hunt et al., section 2.4; ZK-14 to ZK-16).
//!
//! | recipe | module |
//! | --- | --- |
//! | leader choice by create (test-and-set), and a simple lock that shows the herd effect | `simple` |
//! | lock, shared (read/write) lock and leader election, without the herd effect | `lock` |
//! | barrier, double barrier | `barrier` |
//! | queue | `queue` |
//! | counter | `counter` |
//! | group membership | `group` |
//! | configuration under a ready znode | `ready` |
//! | shared helpers | `back_off`, `lock_queue`, `witness` |
//!
//! The `lock_queue` and `back_off` modules contain the queue ordering and backoff logic, and perform no I/O.
//!
//! **Lost connections.** A create may have succeeded even though its reply was lost. Each contender
//! therefore uses a unique znode name (`lock_queue::Mark`) and checks whether that znode exists before
//! retrying. A transaction that must not run twice also updates a witness znode, which records
//! whether the transaction succeeded (`witness`).
//!
//! **Fresh reads.** Each server answers reads locally and may not yet have applied another client's
//! writes. Read-only queries, such as checking a barrier or finding the leader, therefore call
//! `sync` first (ZK-8). They see all writes that completed before the call.
//!
//! **Fencing.** A session expires on the servers before its client finds out, so a paused client may wrongly believe
//! that it still holds a lock. [`Held::token`] increases with each holder. A resource can reject stale holders by
//! remembering the highest token it has seen.

mod back_off;
mod barrier;
mod counter;
mod group;
mod lock;
mod lock_queue;
mod queue;
mod ready;
mod simple;
mod witness;

use std::time::Duration;

use quorate_zookeeper::command::{CreateMode, ErrorCode, Zxid};

pub use barrier::{Barrier, DoubleBarrier};
pub use counter::{Added, Counter, CounterError};
pub use group::{Group, Member, Members};
pub use lock::{Election, Lock, Sharing};
pub use queue::{Queue, QueueItem};
pub use ready::{Configuration, ReadyConfig};
pub use simple::{Choice, SimpleLock};

use crate::call::Acl;
use crate::client::{Client, Pending, SessionState, Watch};
use crate::failure::{Failure, Refusal};
use crate::watches::EventKind;

/// The delay before retrying a request with an unknown outcome. The session handles reconnection itself.
const PAUSE: Duration = Duration::from_millis(20);

/// A guard for an acquired lock or a won election. It remains valid until
/// [`release`](Self::release) is called, the value is dropped or the session ends.
#[derive(Debug)]
pub struct Held {
    place: Place,
    token: Zxid,
}

impl Held {
    /// Returns the fencing token, which is the zxid that created this holder's znode. Each new
    /// holder gets a higher token. To lock out holders whose sessions have expired, a resource
    /// should reject any token lower than the highest it has seen (ZK-15).
    pub fn token(&self) -> Zxid {
        self.token
    }

    /// The path of the holder's znode.
    pub fn path(&self) -> &str {
        &self.place.path
    }

    /// Releases the lock or resigns as leader, and waits for the server to confirm.
    pub async fn release(self) -> Result<(), Failure> {
        self.place.leave().await
    }

    /// Waits until the holder's session expires or is closed. A client that reaches no server does
    /// not learn of the expiry.
    pub async fn lost(&self) {
        let mut state = self.place.client.state();
        let over =
            |state: &SessionState| matches!(state, SessionState::Expired | SessionState::Closed);
        let _ = state.wait_for(over).await; // an error means that the client and its session are gone
    }
}

/// A znode owned by this client. It is deleted on drop, so that a cancelled caller does not block others.
#[derive(Debug)]
struct Place {
    client: Client,
    path: String,
    left: bool,
}

impl Place {
    fn new(client: &Client, path: String) -> Self {
        Self { client: client.clone(), path, left: false }
    }

    async fn leave(mut self) -> Result<(), Failure> {
        self.left = true;
        delete_if_exists(&self.client, &self.path).await
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if !self.left {
            // The delete is sent even though its future is dropped. If the request is lost, the
            // znode is removed when the session ends.
            drop(self.client.delete(&self.path, -1));
        }
    }
}

/// Retries an idempotent request until its outcome is known.
async fn retry_until_known<T>(mut ask: impl FnMut() -> Pending<T>) -> Result<T, Failure> {
    loop {
        match ask().await {
            Err(Failure::Unknown(_)) => tokio::time::sleep(PAUSE).await,
            outcome => return outcome,
        }
    }
}

/// Ensures that later reads see all writes that have completed so far.
async fn sync_reads(client: &Client, path: &str) -> Result<(), Failure> {
    retry_until_known(|| client.sync(path)).await
}

/// Deletes a znode, and succeeds if it is already gone. The caller must be the only client that
/// creates this znode.
async fn delete_if_exists(client: &Client, path: &str) -> Result<(), Failure> {
    ignore_error(ErrorCode::NoNode, retry_until_known(|| client.delete(path, -1)).await)
}

/// Creates a persistent znode and its ancestors if they do not already exist.
async fn ensure_path(client: &Client, path: &str) -> Result<(), Failure> {
    for (end, _) in path.match_indices('/').skip(1).chain([(path.len(), "")]) {
        create_if_missing(client, &path[..end], CreateMode::Persistent).await?;
    }
    Ok(())
}

/// Creates an empty znode, unless it exists.
async fn create_if_missing(client: &Client, path: &str, mode: CreateMode) -> Result<(), Failure> {
    let create = || client.create(path, b"", mode, Acl::open());
    ignore_error(ErrorCode::NodeExists, retry_until_known(create).await.map(drop))
}

/// The names of a znode's children.
async fn children(client: &Client, path: &str) -> Result<Vec<String>, Failure> {
    retry_until_known(|| client.children(path)).await.map(|(names, _)| names)
}

/// Waits until a znode changes or is deleted. Returns at once if it does not exist.
async fn wait_for_change(client: &Client, path: &str) -> Result<(), Failure> {
    match retry_until_known(|| client.exists_and_watch(path)).await? {
        (Some(_), watch) => wait_for_event(watch).await,
        (None, _) => Ok(()),
    }
}

/// Treats the given error code as success.
fn ignore_error(code: ErrorCode, outcome: Result<(), Failure>) -> Result<(), Failure> {
    match outcome {
        Err(failure) if failure.is(code) => Ok(()),
        outcome => outcome,
    }
}

/// Waits for a watch to fire. Fails if the session ends.
async fn wait_for_event(watch: Watch) -> Result<(), Failure> {
    match watch.fired().await.kind {
        EventKind::SessionOver => Err(Failure::Refused(Refusal::SessionExpired)),
        _ => Ok(()),
    }
}

/// Returns a random number for use as a unique id.
fn random_id() -> u64 {
    std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), PAUSE)
}
