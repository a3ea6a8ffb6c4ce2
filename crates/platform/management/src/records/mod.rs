//! The cluster's records in files.
//!
//! | file | what it holds |
//! | --- | --- |
//! | `backup` | the records in a backup |
//! | `stored` | the copy in the data directory, which serves until the node has caught up |

mod backup;
mod stored;

pub use backup::{for_backup, from_backup};
pub(crate) use stored::{decode, encode, load, store};
