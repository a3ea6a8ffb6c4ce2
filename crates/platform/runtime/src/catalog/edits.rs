//! Handles edits made on the dashboard, if `dashboard_edits` allows them. Each edit includes the
//! version of the item that the user saw. The edit is refused if the item has changed since then.
//!
//! Each service implements its own edits in `Running::edit`. An edit is handled like any client
//! request, so it is subject to access control lists and quotas and goes through the log. It runs
//! with the permissions of an anonymous client, because admins have no account in the service.
//! Subtrees, access control lists and leases cannot be edited.

use std::net::SocketAddr;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The user who makes an edit.
#[derive(Clone, Debug)]
pub struct Author {
    /// The name by which the admin port knows the user.
    pub name: String,
    /// Where the request came from.
    pub address: SocketAddr,
}

impl Author {
    /// Logs the action and its target, but never the data.
    pub fn note(&self, act: &str, on: &str) {
        let Self { name, address } = self;
        tracing::info!(by = name, from = %address, act, on, "changed on the dashboard");
    }
}

/// The reason why an edit failed or has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EditError {
    /// The request is invalid.
    Malformed(String),
    /// The item has changed since the user read it. Nothing was written.
    Moved,
    /// The edit was refused, and nothing was changed.
    Refused(String),
    /// The edit may have been applied, or may be applied later.
    Unknown,
}

/// The result of an edit. On success, it holds the new revision if the service uses revisions.
pub type EditResult = Result<Option<i64>, EditError>;

/// An edit that is being applied.
pub type PendingEdit = crate::threads::tasks::LocalFuture<'static, EditResult>;

/// The timeout for an edit.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Parses an edit into the service's own type.
pub fn read_edit<E: DeserializeOwned>(edit: &Value) -> Result<E, EditError> {
    E::deserialize(edit).map_err(|error| EditError::Malformed(error.to_string()))
}

/// Limits the time that an edit may take.
pub fn in_time(made: impl Future<Output = EditResult> + 'static) -> PendingEdit {
    Box::pin(async { tokio::time::timeout(TIMEOUT, made).await.unwrap_or(Err(EditError::Unknown)) })
}

/// Decodes an edit's data from base64.
pub fn base64<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    use base64::Engine as _;
    let text = String::deserialize(input)?;
    base64::engine::general_purpose::STANDARD.decode(text).map_err(serde::de::Error::custom)
}
