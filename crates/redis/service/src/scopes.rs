//! Turns a user's full and read-only grants into the patterns that replicas enforce.

use quorate_redis::Granted;
use quorate_runtime::cluster::users::{Scope, User};

/// The patterns of a user under the grant with this name, or `None` if the user may not enter.
pub(super) fn scope_of(user: &User, grant: &str) -> Option<Scope> {
    match (user.scope(grant), user.scope(&format!("read:{grant}"))) {
        (full @ Some(Scope::All), _) | (full, None) => full,
        (full, Some(readable)) => {
            let patterns = full.and_then(Scope::into_parts).unwrap_or_default();
            Some(Scope::Only(Granted::with_readable(patterns, readable.into_parts())))
        }
    }
}
