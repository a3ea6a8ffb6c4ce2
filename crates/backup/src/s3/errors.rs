//! Turns the failures of S3 into a cause and a next step. Of a reply, only the code and the message
//! are shown, because the rest can repeat the signed request.

use std::io;
use std::time::Duration;

use super::client::Reply;
use crate::StoreError;

/// The difference of clocks that S3 allows.
const SKEW_MINUTES_MAX: u64 = 15;

pub(crate) fn permanent(cause: impl Into<String>, help: &str) -> StoreError {
    StoreError { cause: cause.into(), help: help.into(), is_transient: false }
}

pub(super) fn away(server: &str, cause: &str, tried_for: Duration) -> StoreError {
    StoreError {
        cause: format!("the S3 server {server} has failed for {} s: {cause}", tried_for.as_secs()),
        help: "check AWS_ENDPOINT_URL and the server, and repeat the command".into(),
        is_transient: true,
    }
}

/// The error for one object that cannot be read, although the server works.
pub(super) fn undelivered(cause: &str) -> io::Error {
    io::Error::other(format!("the server delivers other objects, but not this one: {cause}"))
}

pub(super) fn incomplete_listing() -> StoreError {
    StoreError {
        cause: "the S3 server's listing is incomplete".into(),
        help: "check the server and any proxy before it, and repeat the command".into(),
        is_transient: true,
    }
}

pub(crate) fn not_s3(cause: &str) -> StoreError {
    let help = "check the scheme and the port in AWS_ENDPOINT_URL";
    permanent(format!("the server does not speak S3: {cause}"), help)
}

impl Reply {
    fn field(&self, name: &str) -> Option<&str> {
        let rest = str::from_utf8(&self.body).ok()?.split_once(&format!("<{name}>"))?.1;
        Some(rest.split_once('<')?.0)
    }

    pub(super) fn is_missing_key(&self) -> bool {
        self.status == 404 && self.field("Code") == Some("NoSuchKey")
    }

    /// Whether the server is throttling requests. MinIO's `SlowDownRead` does not count, because it means
    /// that too few intact parts of the object are left.
    pub(super) fn is_busy(&self) -> bool {
        matches!(self.status, 429 | 503) && self.field("Code") != Some("SlowDownRead")
    }

    pub(super) fn is_transient(&self) -> bool {
        const CODES: [&str; 4] =
            ["RequestTimeout", "ConditionalRequestConflict", "OperationAborted", "BadDigest"];
        match self.status {
            408 | 429 | 500 | 502..=504 => true,
            400 | 409 => self.field("Code").is_some_and(|code| CODES.contains(&code)),
            _ => false,
        }
    }

    pub(super) fn describe(&self) -> String {
        match (self.field("Code"), self.field("Message")) {
            (Some(code), Some(message)) => {
                format!("{code:.60}: {message:.300}").replace(char::is_control, " ")
            }
            _ => format!("HTTP status {}", self.status),
        }
    }

    /// The skew of this host's clock, if it is large enough to invalidate a signature.
    fn skew_minutes(&self, local_ms: u64) -> Option<u64> {
        let minutes = self.unix_ms?.abs_diff(local_ms) / 60_000;
        (minutes + 1 >= SKEW_MINUTES_MAX).then_some(minutes)
    }
}

pub(super) fn refusal(reply: &Reply, bucket: &str, local_ms: u64) -> StoreError {
    let cause = format!("the S3 server answers {}", reply.describe());
    if let (400 | 403, Some(minutes)) = (reply.status, reply.skew_minutes(local_ms)) {
        let cause = format!("{cause}; its clock and this host's differ by {minutes} min");
        return permanent(cause, "correct the wrong clock");
    }
    let help = match reply.field("Code").unwrap_or_default() {
        "NoSuchBucket" => &format!("create the bucket {bucket}, or correct its name"),
        "InvalidAccessKeyId" => "check AWS_ACCESS_KEY_ID",
        "SignatureDoesNotMatch" => "check AWS_SECRET_ACCESS_KEY",
        "ExpiredToken" | "InvalidToken" => "renew AWS_SESSION_TOKEN and its key",
        "AuthorizationHeaderMalformed"
        | "InvalidRegion"
        | "PermanentRedirect"
        | "TemporaryRedirect" => "set AWS_REGION and AWS_ENDPOINT_URL to those of the bucket",
        "AccessDenied" => &format!("let the key list, read, write and delete objects in {bucket}"),
        "" => return not_s3(&format!("it answers {}", reply.describe())),
        _ => "remove the cause, and repeat the command; earlier backups are whole",
    };
    permanent(cause, help)
}
