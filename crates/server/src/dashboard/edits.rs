//! Edits from the dashboard, if `dashboard_edits` allows them. Each edit carries the version that
//! its author saw, and is refused if the item has changed since.
//!
//! Each service implements its edits (`Running::edit`). Edits take the normal client path, with
//! access control lists, quotas and the log. They run as an anonymous client, since an admin is not
//! a user of the service. Subtrees, access control lists and leases cannot be edited.

use std::net::SocketAddr;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Who can edit data on the dashboard (`dashboard_edits`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DashboardEdits {
    /// Nobody.
    #[default]
    Off,
    /// The admins in `admin_access`.
    Admins,
    /// Anyone who can reach the port, which must be on loopback. For development.
    Everybody,
}

/// The user who makes an edit.
#[derive(Clone, Debug)]
pub(crate) struct Author {
    /// The user's name on the admin port.
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
}

impl Author {
    /// Logs the action and its target, but never the data.
    pub(crate) fn note(&self, act: &str, on: &str) {
        let Self { name, address } = self;
        tracing::info!(by = name, from = %address, act, on, "changed on the dashboard");
    }
}

/// The reason why an edit failed or has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum NotMade {
    /// The request is invalid.
    Malformed(String),
    /// The item has changed since its author read it. Nothing was written.
    Moved,
    /// Nothing was changed.
    Refused(String),
    /// The edit may have been applied, or may be applied later.
    Unknown,
}

/// The result of an edit, with the new revision if the service has revisions.
pub(crate) type Made = Result<Option<i64>, NotMade>;

/// The timeout for an edit.
const PATIENCE: Duration = Duration::from_secs(8);

/// Parses an edit into the service's own type.
pub(crate) fn read<E: DeserializeOwned>(edit: &Value) -> Result<E, NotMade> {
    E::deserialize(edit).map_err(|error| NotMade::Malformed(error.to_string()))
}

/// Waits for an edit, with a timeout.
pub(crate) async fn in_time(made: impl Future<Output = Made>) -> Made {
    tokio::time::timeout(PATIENCE, made).await.unwrap_or(Err(NotMade::Unknown))
}

/// Decodes an edit's data from base64.
pub(crate) fn base64<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    use base64::Engine as _;
    let text = String::deserialize(input)?;
    base64::engine::general_purpose::STANDARD.decode(text).map_err(serde::de::Error::custom)
}
