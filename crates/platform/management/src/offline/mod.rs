//! Creates and repairs the data directories of nodes that are not running.

mod bootstrap;
mod chain_log;
mod log;
mod recover;
mod rejoin;
mod restored;
mod skip;

pub use bootstrap::{Bootstrap, BootstrapError};
pub use chain_log::ChainLog;
pub use log::OfflineError;
pub use recover::{LogEnd, RecoverError, Recovery, Survivor};
pub use rejoin::rejoin;
pub use restored::Restored;
pub use skip::{SkipError, skip_system_entry};
