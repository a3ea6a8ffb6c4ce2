//! Code shared by the commands: failures and exit codes, the terminal, addresses and the admin client.
//!
//! Out of scope: any service's status.

pub mod admin;
pub mod child;
pub mod cluster;
pub mod data_dir;
pub mod failure;
pub mod nodes;
pub mod operate;
pub mod process;
pub mod request;
pub mod resp;
pub mod s3;
pub mod servers;
pub mod target;
pub mod terminal;
pub mod units;
mod user_file;
pub mod user_folder;
pub mod waiting;

pub use quorate_management::api;
