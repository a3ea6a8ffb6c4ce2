//! Starts a node, and manages the cluster that it belongs to. No client's request passes through this
//! crate, and no service uses it. Like the runtime, it names no service.
//!
//! This crate is optimised less than the runtime. An `async fn` or a generic function is compiled in the
//! crate that calls it, so the runtime starts its busy loops through plain functions.
//!
//! A module uses only modules in lower rows.
//!
//! | modules | what they do |
//! | --- | --- |
//! | `serve`, `api` | runs a node; declares the admin port's routes |
//! | `driver` | drives `quorate_manager`, which has the node's part in joins, roles, workers, records and backups |
//! | `enrolment`, `backups` | tokens and a node's certificate files; one run of a scheduled backup |
//! | `offline`, `parts` | create and repair the data directory of a stopped node; notice a log or a mount that is gone |
//! | `roles`, `addresses` | the types of the operations on nodes; a node's address and names |
//! | `settings`, `lending` | the settings that are set once for the whole cluster; the pool of memory |
//! | `records` | the users and settings in the data directory and in a backup |
//! | `timekeeping`, `level`, `skip_file` | learns the cluster's time; the hold of its level; stores the entries that its groups skip |
//! | `calls` | calls between members |
//! | `malformed` | finds the records that do not decode, and protects them |
//! | `issuers` | OpenID issuers: their records, their keys, and which user a token maps to |
//! | `authority` | the cluster's certificate authority |
//! | `health` | pure functions from the nodes' status to named findings |

pub mod addresses;
pub mod api;
pub mod authority;
pub mod backups;
pub mod calls;
pub mod driver;
pub mod enrolment;
pub mod health;
pub mod issuers;
mod lending;
pub mod level;
mod malformed;
pub mod offline;
mod parts;
pub mod records;
pub mod roles;
pub mod serve;
pub mod settings;
mod skip_file;
#[cfg(test)]
mod test_support;
pub mod timekeeping;
