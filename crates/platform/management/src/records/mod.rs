//! Keeps the records that services read and change through `ClusterRecords`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `keeper` | carries out changes on a member, or passes them from a worker to a voter |
//! | `lease` | confirms this node's users with the voters; a revocation waits for all nodes |
//! | `backup` | the records in a backup |
//! | `stored` | the copy in the data directory, which serves until the node has caught up |

mod backup;
mod keeper;
mod lease;
mod stored;

pub use backup::{for_backup, from_backup};
pub(crate) use keeper::RecordsDriver;
pub(crate) use stored::{decode, encode, fall_back, keep_stored, load, store};
