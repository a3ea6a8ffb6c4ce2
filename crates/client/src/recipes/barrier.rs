//! Barriers (ZK-16). A simple barrier blocks clients until a znode is deleted. A double barrier
//! makes a fixed number of clients enter and leave together.

use quorate_zookeeper::command::CreateMode;

use super::{
    Place, children, create_if_missing, delete_if_exists, ensure_path, random_id,
    retry_until_known, sync_reads, wait_for_change, wait_for_event,
};
use crate::client::Client;
use crate::failure::Failure;

/// A barrier that blocks clients as long as its znode exists.
#[derive(Clone, Debug)]
pub struct Barrier {
    client: Client,
    path: String,
}

impl Barrier {
    /// Creates a handle for the barrier at `path`.
    pub fn new(client: &Client, path: &str) -> Self {
        Self { client: client.clone(), path: path.to_owned() }
    }

    /// Closes the barrier if it is open.
    pub async fn close(&self) -> Result<(), Failure> {
        ensure_path(&self.client, &self.path).await
    }

    /// Opens the barrier and releases all waiters.
    pub async fn open(&self) -> Result<(), Failure> {
        delete_if_exists(&self.client, &self.path).await
    }

    /// Waits until the barrier is open. The check reflects every [`close`](Self::close) that
    /// completed before this call, including those made by other clients.
    pub async fn wait(&self) -> Result<(), Failure> {
        sync_reads(&self.client, &self.path).await?;
        while let (Some(_), watch) =
            retry_until_known(|| self.client.exists_and_watch(&self.path)).await?
        {
            wait_for_event(watch).await?;
        }
        Ok(())
    }
}

const READY: &str = "ready";
const MEMBER: &str = "member-";

/// A double barrier. Entering blocks until enough clients have arrived, and leaving blocks until all have left.
#[derive(Debug)]
pub struct DoubleBarrier {
    client: Client,
    root: String,
    size: usize,
    own: String,
    place: Option<Place>,
}

/// The next step for a client that is leaving.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Leaving {
    /// All clients have left.
    Done,
    /// Keep this client's znode and wait for the named client to leave.
    After(String),
    /// Delete this client's znode, then wait for the named client to leave.
    OwnThenAfter(String),
    /// Delete this client's znode, which is the last one.
    Own,
}

/// Decides the next step for a client that is leaving. The client whose name sorts first waits for
/// the client whose name sorts last, and is the last to leave. All other clients wait for the first
/// one. Each client therefore watches only one znode.
fn leaving(names: &[String], own: &str) -> Leaving {
    let members = || names.iter().filter(|name| name.starts_with(MEMBER));
    let (Some(first), Some(last)) = (members().min(), members().max()) else {
        return Leaving::Done;
    };
    let is_in = members().any(|name| name == own);
    match (first == own, is_in) {
        (true, _) if last == own => Leaving::Own,
        (true, _) => Leaving::After(last.clone()),
        (false, true) => Leaving::OwnThenAfter(first.clone()),
        (false, false) => Leaving::After(first.clone()),
    }
}

impl DoubleBarrier {
    /// Creates a handle for the barrier under `root`, which synchronizes `size` clients. Each
    /// client needs its own handle.
    pub fn new(client: &Client, root: &str, size: usize) -> Self {
        let own = format!("{MEMBER}{:016x}", random_id());
        Self { client: client.clone(), root: root.to_owned(), size, own, place: None }
    }

    /// Enters the barrier and waits for all clients to arrive.
    pub async fn enter(&mut self) -> Result<(), Failure> {
        ensure_path(&self.client, &self.root).await?;
        let ready = self.path(READY);
        let own = self.path(&self.own);
        let mut there = self.client.exists_and_watch(&ready).await;
        while let Err(Failure::Unknown(_)) = there {
            there = self.client.exists_and_watch(&ready).await;
        }
        let (mut stat, mut watch) = there?;
        // The name is unique, so if the znode exists, an earlier attempt created it.
        create_if_missing(&self.client, &own, CreateMode::Ephemeral).await?;
        self.place = Some(Place::new(&self.client, own));
        let names = children(&self.client, &self.root).await?;
        if names.iter().filter(|name| name.starts_with(MEMBER)).count() >= self.size {
            return ensure_path(&self.client, &ready).await;
        }
        while stat.is_none() {
            wait_for_event(watch).await?;
            (stat, watch) = retry_until_known(|| self.client.exists_and_watch(&ready)).await?;
        }
        Ok(())
    }

    /// Leaves the barrier and waits for all clients to leave.
    pub async fn leave(&mut self) -> Result<(), Failure> {
        loop {
            let names = children(&self.client, &self.root).await?;
            let awaited = match leaving(&names, &self.own) {
                Leaving::Done => return Ok(()),
                Leaving::Own => {
                    // Delete the ready znode, so that the barrier is closed for the next round.
                    delete_if_exists(&self.client, &self.path(READY)).await?;
                    self.leave_own().await?;
                    continue;
                }
                Leaving::OwnThenAfter(name) => {
                    self.leave_own().await?;
                    name
                }
                Leaving::After(name) => name,
            };
            wait_for_change(&self.client, &self.path(&awaited)).await?;
        }
    }

    async fn leave_own(&mut self) -> Result<(), Failure> {
        match self.place.take() {
            Some(place) => place.leave().await,
            None => Ok(()),
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ZK-16: a client that is leaving waits for only one other client. The client whose name sorts
    /// first leaves last.
    #[test]
    fn on_leaving_the_lowest_member_waits_for_the_highest_and_others_for_the_lowest() {
        let names =
            |list: &[&str]| -> Vec<String> { list.iter().map(|n| (*n).to_owned()).collect() };
        let all = names(&["ready", "member-2", "member-1", "member-3"]);
        assert_eq!(leaving(&all, "member-1"), Leaving::After("member-3".to_owned()));
        assert_eq!(leaving(&all, "member-2"), Leaving::OwnThenAfter("member-1".to_owned()));
        assert_eq!(leaving(&all, "member-0"), Leaving::After("member-1".to_owned()));
        assert_eq!(leaving(&names(&["ready", "member-1"]), "member-1"), Leaving::Own);
        assert_eq!(leaving(&names(&["ready"]), "member-1"), Leaving::Done);
    }
}
