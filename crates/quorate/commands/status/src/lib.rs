//! `quorate status`, `top`, `view`, `guest`, `redis`, `dashboard`, `config`, `clock` and `upgrade`: commands
//! that show the status of services, or that act on it.

mod clock;
mod config;
mod dashboard;
mod guest;
mod redis;
mod status;
mod top;
mod upgrade;
mod view;

pub use clock::Clock;
pub use config::Config;
pub use dashboard::Dashboard;
pub use guest::Guest;
pub use redis::Redis;
pub use status::Status;
pub use top::Top;
pub use upgrade::Upgrade;
pub use view::View;

/// A node and its status.
type Row = quorate_cli::nodes::Row<quorate_server::ServicesStatus>;
