//! `quorate config`, `clock` and `upgrade`: commands that change a whole cluster.

mod clock;
mod config;
mod upgrade;

pub use clock::Clock;
pub use config::Config;
pub use upgrade::Upgrade;
