//! A configuration stored in several znodes and guarded by a ready znode (Hunt et al., section 2.3; ZK-12). A reader
//! either gets one complete version or detects the concurrent update.
//!
//! ```text
//! writer   delete ready; write f1, f2, ..., all in flight at once; create ready
//! reader   exists(ready, watch), read f1, f2, ...                if the watch fired before the last answer, again
//! ```
//!
//! A server delivers a watch event before any reply that reflects the change. If the watch on
//! `ready` has not fired by the time the last reply arrives, all files belong to the same version.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_zookeeper::command::{CreateMode, ErrorCode};

use super::{
    create_if_missing, delete_if_exists, ensure_path, ignore_error, retry_until_known, sync_reads,
    wait_for_event,
};
use crate::call::Acl;
use crate::client::{Client, Watch};
use crate::failure::Failure;

const READY: &str = "ready";

/// A configuration with a single writer and any number of readers.
#[derive(Clone, Debug)]
pub struct ReadyConfig {
    client: Client,
    root: String,
}

/// One complete version of a configuration.
#[derive(Debug)]
pub struct Configuration {
    /// The files by name.
    pub files: BTreeMap<String, Bytes>,
    watch: Watch,
}

impl ReadyConfig {
    /// Opens the configuration under `root`, creating `root` if necessary.
    pub async fn open(client: &Client, root: &str) -> Result<Self, Failure> {
        ensure_path(client, root).await?;
        Ok(Self { client: client.clone(), root: root.to_owned() })
    }

    /// Publishes a new version. If this fails, readers cannot read the configuration until a later
    /// call succeeds.
    pub async fn publish(&self, files: &BTreeMap<String, Vec<u8>>) -> Result<(), Failure> {
        // Wait until the ready znode is deleted before sending any writes. Otherwise, a reconnect
        // could lose the delete and still send the queued writes.
        delete_if_exists(&self.client, &self.path(READY)).await?;
        let (there, _) = retry_until_known(|| self.client.children(&self.root)).await?;
        let mut sets = Vec::new();
        let mut deletes = Vec::new();
        for (name, data) in files {
            let path = self.path(name);
            if there.contains(name) {
                sets.push(self.client.set_data(&path, data, -1));
            } else {
                drop(self.client.create(&path, b"", CreateMode::Persistent, Acl::open()));
                sets.push(self.client.set_data(&path, data, -1));
            }
        }
        for name in there.iter().filter(|name| *name != READY && !files.contains_key(*name)) {
            deletes.push(self.client.delete(&self.path(name), -1));
        }
        // Create the ready znode only if every write succeeded.
        for set in sets {
            set.await?;
        }
        for delete in deletes {
            ignore_error(ErrorCode::NoNode, delete.await)?;
        }
        create_if_missing(&self.client, &self.path(READY), CreateMode::Persistent).await
    }

    /// Waits until a version is available and reads it. The result is at least as recent as any
    /// version published before the call.
    pub async fn read(&self) -> Result<Configuration, Failure> {
        sync_reads(&self.client, &self.root).await?;
        loop {
            let (there, watch) =
                retry_until_known(|| self.client.exists_and_watch(&self.path(READY))).await?;
            if there.is_none() {
                wait_for_event(watch).await?;
                continue;
            }
            let mut version = Configuration { files: BTreeMap::new(), watch };
            if self.read_files(&mut version.files).await? && !version.watch.has_fired() {
                return Ok(version);
            }
        }
    }

    /// Reads the files. Returns false if a listed file has disappeared.
    async fn read_files(&self, files: &mut BTreeMap<String, Bytes>) -> Result<bool, Failure> {
        let (names, _) = retry_until_known(|| self.client.children(&self.root)).await?;
        let names = names.into_iter().filter(|name| name != READY);
        let reads: Vec<_> =
            names.map(|name| (self.client.get_data(&self.path(&name)), name)).collect();
        for (read, name) in reads {
            match read.await {
                Ok((data, _)) => files.insert(name, data),
                Err(failure) if failure.is(ErrorCode::NoNode) => return Ok(false),
                Err(Failure::Unknown(_)) => return Ok(false),
                Err(failure) => return Err(failure),
            };
        }
        Ok(true)
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.root)
    }
}

impl Configuration {
    /// Waits until the writer starts replacing this version.
    pub async fn changed(self) -> Result<(), Failure> {
        wait_for_event(self.watch).await
    }
}
