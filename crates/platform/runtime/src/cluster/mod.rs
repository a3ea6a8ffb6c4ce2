//! One node's view of the replicated cluster state.
//!
//! | module | contents |
//! | --- | --- |
//! | `membership` | changes to the member list |
//! | `level` | the formats that all members know |
//! | `views` | views and their leases |
//! | `records` | the handle to replicated users and settings |
//! | `users` | logins, and the audit log |
//! | `access` | the record of requests and logins, and the load by user |
//! | `users_lease` | whether this node's users are recent enough to authorize requests |

pub mod access;
pub mod level;
pub mod membership;
pub mod records;
pub mod users;
pub mod users_lease;
pub mod views;
