//! Fault-tolerant guests. The node arbitrates between replicas, authenticates their connections and
//! supervises their processes. Everything else is implemented in `quorate-guest`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `service`, `config`, `status` | wiring, `[guests]`, status and metrics |
//! | `routes`, `api` | the routes of `quorate guest`, and their handlers |
//! | `adapter` | on a member: connects the registry's group to the links and the control thread |
//! | `calls` | on a member: answers the routes, and passes changes on to the supervisors |
//! | `remote`, `messages` | on a worker: follows the leader; the messages between the two |
//! | `supervisors` | starts and stops each guest's supervisor |
//! | `local_guests` | this node's guests, and their shared state |
//! | `supervisor`, `process` | keep a guest's replica and edge running |
//! | `links` | authenticated connections for those processes |
//! | `modules` | stores modules and images, and copies them between nodes |
//! | `exports`, `backups` | get an image from the primary; save and restore a whole guest |
//! | `kept_files` | refuses the requests that would delete a guest's files |
//! | `source` | reads large data in pieces |
//! | `budget` | keeps guests within the service's share of the node |
//!
//! Out of scope: the guests' data.

mod adapter;
mod api;
mod backups;
mod budget;
mod calls;
mod config;
mod exports;
mod kept_files;
mod links;
mod local_guests;
mod messages;
mod modules;
mod process;
mod remote;
pub mod routes;
mod service;
mod source;
mod status;
mod supervisor;
mod supervisors;

pub use config::{Certificate, Config};
pub use local_guests::GROUP;
pub use service::{DESCRIPTOR, WEB};
pub use status::{GuestStatus, Status};
