//! Locks, shared locks and elections, built on sequential ephemeral znodes under a common parent.

use quorate_zookeeper::command::{CreateMode, ErrorCode, Zxid};
use tokio::sync::oneshot;

use super::lock_queue::{Mark, Turn, queue_order, turn};
use super::{
    Held, PAUSE, Place, children, ensure_path, random_id, retry_until_known, sync_reads,
    wait_for_change,
};
use crate::call::Acl;
use crate::client::Client;
use crate::failure::{Failure, Refusal};

/// A lock that avoids the herd effect (ZK-15) and can be shared by readers (ZK-16).
///
/// Contenders form a queue by creating children of the lock's znode. Each contender watches its
/// predecessor, so a release wakes only one client.
#[derive(Clone, Debug)]
pub struct Lock {
    client: Client,
    root: String,
}

/// Whether others may hold a lock at the same time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sharing {
    /// Exclusive access.
    Alone,
    /// Access shared with other readers.
    Shared,
}

impl Lock {
    /// Returns the lock at `root`. The znode is created on first use.
    pub fn new(client: &Client, root: &str) -> Self {
        Self { client: client.clone(), root: root.to_owned() }
    }

    /// Acquires the lock exclusively. Dropping the future removes the caller from the queue.
    pub async fn acquire(&self) -> Result<Held, Failure> {
        self.acquire_as(Sharing::Alone).await
    }

    /// Acquires the lock in exclusive or shared mode.
    pub async fn acquire_as(&self, sharing: Sharing) -> Result<Held, Failure> {
        self.acquire_with(sharing, b"").await
    }

    async fn acquire_with(&self, sharing: Sharing, data: &[u8]) -> Result<Held, Failure> {
        let (place, token) = self.enqueue(sharing, data).await?;
        while let Turn::After(predecessor) = self.turn_of(&place).await? {
            wait_for_change(&self.client, &format!("{}/{predecessor}", self.root)).await?;
        }
        Ok(Held { place, token })
    }

    /// Tries to acquire the lock without waiting.
    pub async fn try_acquire(&self) -> Result<Option<Held>, Failure> {
        let (place, token) = self.enqueue(Sharing::Alone, b"").await?;
        match self.turn_of(&place).await? {
            Turn::Own => Ok(Some(Held { place, token })),
            _ => place.leave().await.map(|()| None),
        }
    }

    /// The number of holders and waiters.
    pub async fn contenders(&self) -> Result<usize, Failure> {
        sync_reads(&self.client, &self.root).await?;
        match children(&self.client, &self.root).await {
            Err(failure) if failure.is(ErrorCode::NoNode) => Ok(0),
            names => Ok(queue_order(&names?).len()),
        }
    }

    /// Creates the contender's znode. This runs in a separate task so that cancellation cannot leak the znode.
    async fn enqueue(&self, sharing: Sharing, data: &[u8]) -> Result<(Place, Zxid), Failure> {
        let (stands, standing) = oneshot::channel();
        let lock = self.clone();
        let data = data.to_vec();
        tokio::spawn(async move {
            let _ = stands.send(lock.make_place(sharing, &data).await); // drop deletes the znode
        });
        standing.await.unwrap_or(Err(Failure::Refused(Refusal::Closed)))
    }

    async fn make_place(&self, sharing: Sharing, data: &[u8]) -> Result<(Place, Zxid), Failure> {
        let mark = Mark::new(sharing, random_id());
        let prefix = format!("{}/{mark}", self.root);
        loop {
            let mode = CreateMode::EphemeralSequential;
            match self.client.create(&prefix, data, mode, Acl::open()).await {
                Ok((path, stat)) => return Ok((Place::new(&self.client, path), stat.czxid)),
                Err(failure) if failure.is(ErrorCode::NoNode) => {
                    ensure_path(&self.client, &self.root).await?
                }
                Err(Failure::Unknown(_)) => {
                    if let Some(found) = self.find(&mark).await? {
                        return Ok(found);
                    }
                    tokio::time::sleep(PAUSE).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Looks for a znode with this mark. After a lost reply, this shows whether the create
    /// succeeded. The result is reliable because the sync runs after the session has reconnected.
    /// By then, requests from the old connection can no longer take effect.
    async fn find(&self, mark: &Mark) -> Result<Option<(Place, Zxid)>, Failure> {
        sync_reads(&self.client, &self.root).await?;
        let names = children(&self.client, &self.root).await?;
        let Some(name) = mark.find(&names) else { return Ok(None) };
        let place = Place::new(&self.client, format!("{}/{name}", self.root));
        let stat = retry_until_known(|| self.client.exists(&place.path)).await?;
        Ok(stat.map(|stat| (place, stat.czxid)))
    }

    async fn turn_of(&self, place: &Place) -> Result<Turn, Failure> {
        let own = place.path.rsplit('/').next().unwrap_or_default();
        match turn(&children(&self.client, &self.root).await?, own) {
            Turn::Gone => Err(Failure::Refused(Refusal::SessionExpired)),
            turn => Ok(turn),
        }
    }
}

/// A leader election (ZK-16). The first candidate in the queue is the leader. When the leader
/// leaves, the next candidate takes over. Each candidate's znode contains its name.
#[derive(Clone, Debug)]
pub struct Election {
    lock: Lock,
}

impl Election {
    /// Creates a handle for the election under `root`.
    pub fn new(client: &Client, root: &str) -> Self {
        Self { lock: Lock::new(client, root) }
    }

    /// Joins the election as `name` and waits to become the leader.
    pub async fn lead(&self, name: &[u8]) -> Result<Held, Failure> {
        self.lock.acquire_with(Sharing::Alone, name).await
    }

    /// Returns the current leader's name and fencing token, if there is a leader.
    pub async fn leader(&self) -> Result<Option<(Vec<u8>, Zxid)>, Failure> {
        sync_reads(&self.lock.client, &self.lock.root).await?;
        loop {
            let names = match children(&self.lock.client, &self.lock.root).await {
                Err(failure) if failure.is(ErrorCode::NoNode) => return Ok(None),
                names => names?,
            };
            let line = queue_order(&names);
            let Some(first) = line.first() else { return Ok(None) };
            let path = format!("{}/{first}", self.lock.root);
            match retry_until_known(|| self.lock.client.get_data(&path)).await {
                // The leader's znode was deleted after it was listed, so try again.
                Err(failure) if failure.is(ErrorCode::NoNode) => {}
                read => return read.map(|(data, stat)| Some((data.to_vec(), stat.czxid))),
            }
        }
    }
}
