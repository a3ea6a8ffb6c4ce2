//! Gathers the inputs of `quorate_controller`, and carries out its decisions. A node's own restart in another
//! role is in `workers::switch`.
//!
//! | file | what it does |
//! | --- | --- |
//! | `reporting` | this node's report, and surveys of the others |
//! | `leading` | each member's round, in which the system group's leader takes the next steps |
//! | `operations` | operators' requests; a worker forwards them to a voter |
//! | `changing` | changes the members, and waits for the groups |
//! | `guarding` | checks that a change of the members keeps the majority, and that a removal keeps all data |
//! | `draining` | what a draining node holds; hands its leaderships over |
//! | `restarting` | this node's own restart |
//! | `skipping` | skips an entry of a parked group; passes the skips to this node's groups |
//! | `stored_skips` | the node's own copy of the skips |

mod changing;
mod draining;
mod guarding;
mod leading;
mod operations;
mod reporting;
mod restarting;
mod skipping;
mod stored_skips;

pub use operations::{
    Completed, Operation, OperationError, RestartBegun, RestartProgress, RoleList,
};
pub use skipping::{SkipRequest, Skipped};
pub use stored_skips::StoredSkips;
