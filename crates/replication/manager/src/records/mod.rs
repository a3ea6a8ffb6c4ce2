//! Changes the cluster's records, and keeps this node's copy.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | stores the copy, which serves until the node has caught up |
//! | `keeper` | carries out changes on a member, or passes them from a worker to a voter |
//! | `lease` | confirms this node's users with the voters; a revocation waits for all nodes |

mod keeper;
mod lease;

use std::time::Duration;

use crate::Node;
use crate::effects::{File, Update};

const RETRY: Duration = Duration::from_secs(1);
/// How long a starting node's clients wait for newer records than the stored ones.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Which records are in the node's file.
#[derive(Clone, Copy)]
pub(crate) struct StoredRecords {
    /// How often the records had changed during this run. They can change without a new version.
    pub(crate) changes: u64,
    pub(crate) version: u64,
}

impl Node {
    /// Stores the records after each change.
    pub(crate) async fn keep_records_stored(&self) {
        let mut has_failed = false;
        loop {
            self.until(|| self.records_changes.get() != self.stored_records.get().changes).await;
            let new = StoredRecords {
                changes: self.records_changes.get(),
                version: self.records().version(),
            };
            let stored = self.write(File::Records(self.records())).await;
            match &stored {
                Ok(()) => self.stored_records.set(new),
                Err(_) if has_failed => self.sleep(RETRY).await,
                Err(error) => {
                    tracing::warn!(%error, "cannot store the cluster's records; a restart begins with older ones");
                    self.sleep(RETRY).await;
                }
            }
            has_failed = stored.is_err();
        }
    }

    /// Lets a node that reaches no majority serve with the stored records.
    pub(crate) async fn fall_back_to_stored_records(&self) {
        self.sleep(CATCH_UP).await;
        self.publish(Update::RecordsAreUsable);
    }
}
