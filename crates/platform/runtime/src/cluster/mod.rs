//! What all nodes agree on, as one node sees it.
//!
//! | module | contents |
//! | --- | --- |
//! | `membership` | changes to the member list |
//! | `level` | the formats that all members know |
//! | `views` | views and their leases |
//! | `records` | the handle to replicated users and settings |
//! | `users` | logins, and the audit log |

pub mod level;
pub mod membership;
pub mod records;
pub mod users;
pub mod views;
