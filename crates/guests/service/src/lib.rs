//! Fault-tolerant guests. The node arbitrates between replicas, authenticates their connections and
//! supervises their processes. Everything else is implemented in `quorate-guest`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `service`, `config`, `status` | wiring, `[guests]`, status and metrics |
//! | `api` | the routes of `quorate guest` |
//! | `adapter` | follows the registry: starts and stops each guest's supervisor |
//! | `local_guests` | this node's guests, and their shared state |
//! | `supervisor`, `process` | keep a guest's replica and edge running |
//! | `links` | authenticated connections for those processes |
//! | `modules` | stores modules, and copies them between nodes |

mod adapter;
mod api;
mod budget;
mod config;
mod links;
mod local_guests;
mod modules;
mod process;
mod service;
mod status;
mod supervisor;

pub use config::Config;
pub use service::{DESCRIPTOR, WEB};
pub use status::{GuestStatus, Status};
