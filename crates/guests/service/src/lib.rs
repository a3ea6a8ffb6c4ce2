//! Fault-tolerant guests. The node arbitrates between replicas, authenticates their connections and
//! supervises their processes. Everything else is implemented in `quorate-guest`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `service`, `config`, `status` | wiring, `[guests]`, status and metrics |
//! | `api` | the routes of `quorate guest` |
//! | `front` | follows the registry: starts and stops each guest's supervisor |
//! | `site` | this node's guests, and their shared state |
//! | `supervisor`, `process` | keep a guest's replica and edge running |
//! | `links` | authenticated connections for those processes |
//! | `modules` | stores modules, and copies them between nodes |

mod api;
mod config;
mod front;
mod links;
mod modules;
mod process;
mod service;
mod site;
mod status;
mod supervisor;

pub use config::Config;
pub use service::{DESCRIPTOR, WEB};
pub use status::{GuestStatus, Status};
