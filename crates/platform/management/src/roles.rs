//! The operations on nodes, as the admin port and the commands name them.

use std::sync::Arc;

pub use quorate_controller::draining::DrainProgress;
pub use quorate_controller::levels::Level;
pub use quorate_controller::restarts::{End, Restart, RestartRequest};
pub use quorate_manager::roles::{
    Completed, Operation, OperationError, RestartBegun, RestartProgress, RoleList, SkipRequest,
    Skipped,
};
pub use quorate_roster::{REMOVED, Role};

/// Returns the reason why the installed binary would fail to start with the node's files at this cluster
/// level, if any. The call blocks.
pub type RestartCheck = Arc<dyn Fn(u32) -> Result<(), String> + Send + Sync>;
