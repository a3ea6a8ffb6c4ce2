//! A FIFO queue of sequential znodes. Each item goes to exactly one consumer (ZK-16).

use bytes::Bytes;
use quorate_zookeeper::command::{CreateMode, ErrorCode};

use super::lock_queue::sequence;
use super::witness::Witness;
use super::{retry_until_known, sync_reads, wait_for_event};
use crate::call::{Acl, Multi};
use crate::client::Client;
use crate::failure::Failure;

const ITEM: &str = "item-";

/// A handle to a queue, for use by a single producer or consumer.
#[derive(Debug)]
pub struct Queue {
    client: Client,
    root: String,
    witness: Witness,
}

/// An item taken from the queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QueueItem {
    /// The item's sequence number, which increases in queue order.
    pub number: u64,
    /// The item's data.
    pub data: Bytes,
}

impl Queue {
    /// Opens the queue under `root`, creating `root` if necessary.
    pub async fn open(client: &Client, root: &str) -> Result<Self, Failure> {
        let witness = Witness::new(client, root).await?;
        Ok(Self { client: client.clone(), root: root.to_owned(), witness })
    }

    /// Appends an item exactly once.
    pub async fn put(&mut self, data: &[u8]) -> Result<(), Failure> {
        let path = format!("{}/{ITEM}", self.root);
        let create =
            || Multi::new().create(&path, data, CreateMode::PersistentSequential, Acl::open());
        self.witness.execute(create).await?.map_err(|refused| Failure::answered(refused.error.0))
    }

    /// Removes and returns the first item, waiting if the queue is empty.
    pub async fn take(&mut self) -> Result<QueueItem, Failure> {
        loop {
            if let Some(item) = self.poll().await? {
                return Ok(item);
            }
            let (names, _, watch) =
                retry_until_known(|| self.client.children_and_watch(&self.root)).await?;
            if items(&names).is_empty() {
                wait_for_event(watch).await?;
            }
        }
    }

    /// Removes and returns the first item, or returns `None` if the queue is empty.
    pub async fn poll(&mut self) -> Result<Option<QueueItem>, Failure> {
        sync_reads(&self.client, &self.root).await?;
        let (names, _) = retry_until_known(|| self.client.children(&self.root)).await?;
        for (number, name) in items(&names) {
            let path = format!("{}/{name}", self.root);
            let data = match retry_until_known(|| self.client.get_data(&path)).await {
                Ok((data, _)) => data,
                Err(failure) if failure.is(ErrorCode::NoNode) => continue,
                Err(failure) => return Err(failure),
            };
            match self.witness.execute(|| Multi::new().delete(&path, -1)).await? {
                Ok(()) => return Ok(Some(QueueItem { number, data })),
                // Another consumer took this item first, so try the next one.
                Err(refused) if refused.error.0 == ErrorCode::NoNode as i32 => {}
                Err(refused) => return Err(Failure::answered(refused.error.0)),
            }
        }
        Ok(None)
    }
}

/// Filters out znodes that are not queue items, and sorts the rest in queue order.
fn items(names: &[String]) -> Vec<(u64, &str)> {
    let items = names.iter().filter(|name| name.starts_with(ITEM));
    let mut items: Vec<_> =
        items.filter_map(|name| Some((sequence(name)?, name.as_str()))).collect();
    items.sort_unstable();
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_sorted_by_sequence_number() {
        let names = ["witness-0", "item-0000000012", "item-10000000000", "item-0000000003"];
        let names = names.map(str::to_owned);
        let expected =
            [(3, "item-0000000003"), (12, "item-0000000012"), (10_000_000_000, "item-10000000000")];
        assert_eq!(items(&names), expected);
    }
}
