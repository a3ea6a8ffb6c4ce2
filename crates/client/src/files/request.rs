//! WebHDFS requests, and the request ids that make them safe to retry.

use std::fmt::{Display, Write};
use std::io;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::error::Result;

/// The unique id of a change. The cluster remembers only the latest outcome for each client, so a
/// client must not have more than one change in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestId {
    pub(super) client: u64,
    pub(super) sequence: u64,
}

impl RequestId {
    /// Generates a random client id and returns its first request id.
    pub(super) fn random() -> Result<Self> {
        let client = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Self { client: client.max(1), sequence: 1 })
    }

    pub(super) fn next(self) -> Self {
        Self { sequence: self.sequence + 1, ..self }
    }
}

/// A request without its body.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) target: String,
    /// Whether an earlier attempt to send this change had an unknown outcome.
    pub(super) is_in_doubt: bool,
}

impl Request {
    pub(super) fn new(method: &'static str, path: &str, op: &str) -> Self {
        let path = percent_encoded(path.trim_start_matches('/'));
        Self { method, target: format!("/webhdfs/v1/{path}?op={op}"), is_in_doubt: false }
    }

    /// Builds a record append request. Its request id is stored with the file. The `remember`
    /// parameter tells the master to store the id as well, so that a retry is recognized even after
    /// the file is rotated.
    pub(super) fn record_append(path: &str) -> Self {
        Self::new("POST", path, "RECORDAPPEND").with("remember", true)
    }

    pub(super) fn with(mut self, name: &str, value: impl Display) -> Self {
        let _ = write!(self.target, "&{name}={}", percent_encoded(&value.to_string()));
        self
    }

    pub(super) fn with_some(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    pub(super) fn with_id(self, id: RequestId) -> Self {
        self.with("client", id.client).with("sequence", id.sequence)
    }

    pub(super) fn is_change(&self) -> bool {
        self.method != "GET"
    }
}

pub(super) fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}
