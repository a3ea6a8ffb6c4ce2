//! A simple leader election in which clients race to create the same znode (ZK-14), and a lock that
//! works the same way.
//!
//! This lock suffers from the herd effect: all waiters watch the same znode, so a release wakes
//! them all. It exists for comparison with [`Lock`](super::Lock). The tests in
//! `crates/quorate/tests/suite/up/recipes.rs` count the notifications that each lock causes.

use quorate_zookeeper::command::{CreateMode, ErrorCode};

use super::{Held, PAUSE, Place, random_id, retry_until_known, wait_for_change};
use crate::call::Acl;
use crate::client::Client;
use crate::failure::Failure;

/// The result of a test-and-set.
#[derive(Debug)]
pub enum Choice {
    /// This caller is the sole winner.
    Won(Held),
    /// Another caller won. Contains the winner's name.
    Lost(Vec<u8>),
}

/// A lock that consists of one ephemeral znode.
#[derive(Clone, Debug)]
pub struct SimpleLock {
    client: Client,
    path: String,
}

impl SimpleLock {
    /// Returns the lock at `path`.
    pub fn new(client: &Client, path: &str) -> Self {
        Self { client: client.clone(), path: path.to_owned() }
    }

    /// Tries to create the znode with `name` in its data (test-and-set, ZK-14). If another client
    /// already owns the znode, returns that client's name.
    pub async fn choose(&self, name: &[u8]) -> Result<Choice, Failure> {
        let data = [name, &random_id().to_be_bytes()[..]].concat();
        loop {
            match self.client.create(&self.path, &data, CreateMode::Ephemeral, Acl::open()).await {
                Ok((path, stat)) => {
                    let place = Place::new(&self.client, path);
                    return Ok(Choice::Won(Held { place, token: stat.czxid }));
                }
                // An earlier attempt may have succeeded even though its reply was lost, so check
                // which client owns the znode.
                Err(failure) if failure.is(ErrorCode::NodeExists) => {
                    if let Some(choice) = self.owner_of(&data).await? {
                        return Ok(choice);
                    }
                }
                Err(Failure::Unknown(_)) => tokio::time::sleep(PAUSE).await,
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Acquires the lock, waiting if necessary.
    pub async fn acquire(&self) -> Result<Held, Failure> {
        loop {
            if let Choice::Won(held) = self.choose(b"").await? {
                return Ok(held);
            }
            wait_for_change(&self.client, &self.path).await?;
        }
    }

    /// Determines the owner. Returns `None` if the znode has been deleted.
    async fn owner_of(&self, own: &[u8]) -> Result<Option<Choice>, Failure> {
        match retry_until_known(|| self.client.get_data(&self.path)).await {
            Ok((data, stat)) if data == own => {
                let place = Place::new(&self.client, self.path.clone());
                Ok(Some(Choice::Won(Held { place, token: stat.czxid })))
            }
            Ok((data, _)) => {
                let name = data.len().saturating_sub(8);
                Ok(Some(Choice::Lost(data[..name].to_vec())))
            }
            Err(failure) if failure.is(ErrorCode::NoNode) => Ok(None),
            Err(failure) => Err(failure),
        }
    }
}
