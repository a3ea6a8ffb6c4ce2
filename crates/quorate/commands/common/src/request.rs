//! One request to a node's admin port, which is done, refused or of unknown outcome.

use std::time::Duration;

use crate::admin::{self, Address, text_of};
use crate::failure::{Failure, Kind};
use serde::de::DeserializeOwned;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Reads something.
pub fn read<T: DeserializeOwned>(via: Address, what: &str, request: &str) -> Result<T, Failure> {
    send(via, what, request, "", |cause| {
        Failure::new(Kind::Unreachable, what, cause, "see `quorate status`")
    })
}

/// Changes something. `check` is the command that shows whether the change has been made.
pub fn change<T: DeserializeOwned>(
    via: Address,
    what: &str,
    request: &str,
    body: &Value,
    check: &str,
) -> Result<T, Failure> {
    send(via, what, request, &body.to_string(), |cause| {
        let help = format!("the change may have taken effect: check with `{check}`");
        Failure::new(Kind::Unknown, what, cause, help)
    })
}

fn send<T: DeserializeOwned>(
    via: Address,
    what: &str,
    request: &str,
    body: &str,
    unanswered: impl Fn(String) -> Failure,
) -> Result<T, Failure> {
    let answer = admin::send(via, request, body.as_bytes(), TIMEOUT)
        .and_then(|answer| Ok((answer.status, answer.text()?)));
    match answer.map_err(|error| unanswered(error.to_string()))? {
        (200, text) => serde_json::from_str(&text).map_err(|error| unanswered(error.to_string())),
        (404, text) if !text.contains("no instance") => {
            Err(Failure::new(Kind::Refused, what, "the node runs an older build", "upgrade it"))
        }
        (..500, text) => {
            Err(Failure::new(Kind::Refused, what, text_of(&text, "error"), "nothing was changed"))
        }
        (_, text) => Err(unanswered(text_of(&text, "error"))),
    }
}
