//! What all nodes agree on, as one node sees it.
//!
//! | module | contents |
//! | --- | --- |
//! | `membership` | changes to the member list |
//! | `level` | the formats that all members know |
//! | `views` | views and their leases |
//! | `records` | the handle to replicated users and settings |
//! | `users` | logins, and the audit log |
//! | `access` | the record of requests and logins, and the load by user |
//! | `users_lease` | whether this node's users are recent enough to judge a request by |

pub mod access;
pub mod level;
pub mod membership;
pub mod records;
pub mod users;
pub mod users_lease;
pub mod views;
