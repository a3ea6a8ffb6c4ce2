//! Group membership (ZK-16). Each member is an ephemeral znode, which is deleted when its session ends.

use std::collections::BTreeSet;

use quorate_zookeeper::command::{CreateMode, ErrorCode};

use super::{PAUSE, Place, ensure_path, retry_until_known, sync_reads, wait_for_event};
use crate::call::Acl;
use crate::client::{Client, Watch};
use crate::failure::Failure;

/// A group.
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    root: String,
}

/// A client's membership in a group. It lasts until [`leave`](Self::leave) is called, the value is
/// dropped or the session ends.
#[derive(Debug)]
pub struct Member(Place);

/// A snapshot of a group's members, with a watch for the next change.
#[derive(Debug)]
pub struct Members {
    /// The names of the members.
    pub names: BTreeSet<String>,
    watch: Watch,
}

impl Group {
    /// Opens the group under `root`, creating `root` if necessary.
    pub async fn open(client: &Client, root: &str) -> Result<Self, Failure> {
        ensure_path(client, root).await?;
        Ok(Self { client: client.clone(), root: root.to_owned() })
    }

    /// Joins the group. Fails with `NodeExists` if the name is taken.
    pub async fn join(&self, name: &str, data: &[u8]) -> Result<Member, Failure> {
        let path = format!("{}/{name}", self.root);
        loop {
            match self.client.create(&path, data, CreateMode::Ephemeral, Acl::open()).await {
                Ok((path, _)) => return Ok(Member(Place::new(&self.client, path))),
                Err(Failure::Unknown(_)) => tokio::time::sleep(PAUSE).await,
                Err(failure) if failure.is(ErrorCode::NodeExists) && self.is_own(&path).await? => {
                    return Ok(Member(Place::new(&self.client, path)));
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Whether this session owns the znode. This happens when an earlier create succeeded but its
    /// reply was lost.
    async fn is_own(&self, path: &str) -> Result<bool, Failure> {
        let stat = retry_until_known(|| self.client.exists(path)).await?;
        let session = self.client.session().map(|session| session.0);
        Ok(stat.is_some_and(|stat| Some(stat.ephemeral_owner) == session))
    }

    /// Returns the current members.
    pub async fn members(&self) -> Result<Members, Failure> {
        sync_reads(&self.client, &self.root).await?;
        let (names, _, watch) =
            retry_until_known(|| self.client.children_and_watch(&self.root)).await?;
        Ok(Members { names: names.into_iter().collect(), watch })
    }
}

impl Member {
    /// Leaves the group and waits for confirmation.
    pub async fn leave(self) -> Result<(), Failure> {
        self.0.leave().await
    }
}

impl Members {
    /// Waits until a member joins or leaves.
    pub async fn changed(self) -> Result<(), Failure> {
        wait_for_event(self.watch).await
    }
}
