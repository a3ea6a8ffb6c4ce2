//! Helpers that the tests of several modules share.

use quorate_runtime::status::ServiceStatus;
use serde_json::{Value, json};

/// The status of a service that reports nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct NoStatus;

impl ServiceStatus for NoStatus {
    fn to_json(&self) -> Value {
        json!({})
    }
}
