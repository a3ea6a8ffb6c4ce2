//! Commands that set up, run, show, change and back up a cluster.

mod backup;
mod certs;
mod clock;
mod config;
mod dashboard;
mod doctor;
mod drain;
mod enrol;
mod export;
mod guest;
mod import;
mod instance;
mod local_config;
mod log;
mod member;
mod node;
mod playground;
mod recover;
mod redis;
mod restart;
mod schedule;
mod serve;
mod status;
mod token;
mod top;
mod up;
mod upgrade;
mod user;
mod view;

pub use backup::{Backup, Restore};
pub use certs::Certs;
pub use clock::Clock;
pub use config::Config;
pub use dashboard::Dashboard;
pub use doctor::Doctor;
pub use enrol::{Address, Authority, Init, Invite, Join};
pub use export::Export;
pub use guest::Guest;
pub use import::Import;
pub use log::Log;
pub use member::Member;
pub use node::Node;
pub use recover::Recover;
pub use redis::Redis;
pub use serve::{Format, Serve, run_redis_replica};
pub use status::Status;
pub use token::Token;
pub use top::Top;
pub use up::Up;
pub use upgrade::Upgrade;
pub use user::User;
pub use view::View;

/// A node and its status.
type Row = quorate_cli::nodes::Row<quorate_server::ServicesStatus>;
