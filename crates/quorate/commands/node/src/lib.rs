//! `quorate serve`, `up` and the other commands that run, check or repair nodes.

mod doctor;
mod drain;
mod enrol;
mod local_config;
mod log;
mod member;
mod node;
mod playground;
mod recover;
mod restart;
mod serve;
mod up;

pub use doctor::Doctor;
pub use enrol::{Address, Authority, Init, Invite, Join};
pub use log::Log;
pub use member::Member;
pub use node::Node;
pub use recover::Recover;
pub use serve::{Format, Serve, run_redis_replica};
pub use up::Up;
