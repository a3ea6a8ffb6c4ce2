//! Declares the admin port's routes for guests.

use quorate_contracts::admin::Raw;
use quorate_runtime::cluster::users::{ADMIN, BACKUP};
use serde::{Deserialize, Serialize};

pub(crate) const GRANT: &str = "guests";
/// The query that allows a request to delete a guest's files.
pub const DISCARD_FILES: &str = "discard-files";

quorate_contracts::admin_routes! {
    pub const ROUTES;
    /// Runs a guest. The body is its encoded settings, the module and any image. It replaces an ended
    /// guest that has files only with `?discard-files`.
    RUN = PUT "/guests/{name}", Grant(GRANT), Change, Raw => Accepted;
    /// Stops a guest. One that has files needs `?discard-files`.
    STOP = DELETE "/guests/{name}", Grant(GRANT), Change, () => Accepted;
    /// Starts an upgrade. The body is the module's hash and the module.
    UPGRADE = PUT "/guests/{name}/module/{id}", Grant(GRANT), Change, Raw => Accepted;
    /// Starts a move of the primary.
    MOVE = POST "/guests/{name}/move/{node}", Grant(GRANT), Change, () => Accepted;
    /// Cancels a move.
    CANCEL_MOVE = DELETE "/guests/{name}/move", Grant(GRANT), Change, () => Accepted;
    /// An image of the guest's files at the path in the body.
    FILES = POST "/guests/{name}/files", Grant(GRANT), Secret, Raw => Raw;
    /// The guest's output.
    LOGS = GET "/guests/{name}/logs/{offset}", Grant(GRANT), Read, () => Logs;
    /// The guests' names.
    NAMES = GET "/backup/guests", Grant(BACKUP), Secret, () => Vec<String>;
    /// Saves a guest.
    SAVE = GET "/backup/guests/{name}", Grant(BACKUP), Secret;
    /// Restores a guest. One with an upstream server needs `?upstream=keep` or `?upstream=none`, and one
    /// that cannot be durable needs `?durability=memory`.
    RESTORE = PUT "/backup/guests/{name}", Grant(ADMIN), Change, Raw => Accepted;
}

/// The reply to a change.
#[derive(Serialize, Deserialize)]
pub struct Accepted {
    /// The guest's epoch afterwards, if it is known.
    pub epoch: Option<u64>,
}

/// A part of a guest's stdout and stderr.
#[derive(Serialize, Deserialize)]
pub struct Logs {
    /// The output.
    pub text: String,
    /// This node's offset of what follows.
    pub next: usize,
    /// Why the guest has ended, if it has.
    pub ended: Option<String>,
}
