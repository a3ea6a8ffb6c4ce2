//! Exactly-once transactions. Each transaction also updates an ephemeral witness znode. If the
//! reply is lost, the witness's version shows whether the transaction was applied.

use quorate_zookeeper::command::CreateMode;

use super::{Place, create_if_missing, ensure_path, random_id, retry_until_known, sync_reads};
use crate::call::Multi;
use crate::client::Client;
use crate::failure::Failure;
use crate::reply::MultiRefused;

/// An ephemeral znode that records whether a caller's transactions were applied.
#[derive(Debug)]
pub(super) struct Witness {
    place: Place,
    version: i32,
}

/// The name prefix of witness znodes, used to filter them out of child lists.
pub(super) const NAME: &str = "witness-";

impl Witness {
    /// Creates a witness under `root`, creating `root` if necessary.
    pub(super) async fn new(client: &Client, root: &str) -> Result<Self, Failure> {
        ensure_path(client, root).await?;
        let path = format!("{root}/{NAME}{:016x}", random_id());
        // No other client uses this name, so if the znode exists, an earlier attempt created it.
        create_if_missing(client, &path, CreateMode::Ephemeral).await?;
        Ok(Self { place: Place::new(client, path), version: 0 })
    }

    /// Runs a transaction exactly once. `multi` is called again only if the previous attempt definitely had no effect.
    pub(super) async fn execute(
        &mut self,
        multi: impl Fn() -> Multi,
    ) -> Result<Result<(), MultiRefused>, Failure> {
        let Place { client, path, .. } = &self.place;
        loop {
            let outcome = client.multi(multi().set_data(path, b"", self.version)).await;
            let happened = match outcome {
                Ok(Ok(_)) => true,
                Ok(Err(refused)) => return Ok(Err(refused)),
                Err(Failure::Unknown(_)) => {
                    sync_reads(client, path).await?;
                    retry_until_known(|| client.get_data(path)).await?.1.version > self.version
                }
                Err(failure) => return Err(failure),
            };
            if happened {
                self.version += 1;
                return Ok(Ok(()));
            }
        }
    }
}
