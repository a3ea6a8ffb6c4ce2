//! Turns the failures of S3 into a cause and a next step. Of a reply, only the code and the message
//! are shown, because the rest can repeat the signed request.

use std::io::{self, ErrorKind};
use std::time::Duration;

use quorate_backup::StoreError;
use quorate_cli::terminal::{duration, printable};
use quorate_runtime::os::unix_ms;
use rustls::CertificateError;

use super::SIGNED_FOR;
use super::client::Reply;

pub(super) fn permanent(cause: impl Into<String>, help: &str) -> StoreError {
    StoreError { cause: cause.into(), help: help.into(), is_transient: false }
}

pub(super) fn away(server: &str, cause: &str, tried_for: Duration) -> StoreError {
    StoreError {
        cause: format!("the S3 server {server} has failed for {} s: {cause}", tried_for.as_secs()),
        help: "check AWS_ENDPOINT_URL and the server, and repeat the command".into(),
        is_transient: true,
    }
}

/// The failure of one object, on a server that works.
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

pub(super) fn not_s3(cause: &str) -> StoreError {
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

    /// MinIO answers `SlowDownRead` for an object of which it has too few good parts.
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
            (Some(code), Some(message)) => printable(format!("{code:.60}: {message:.300}")),
            _ => format!("HTTP status {}", self.status),
        }
    }

    /// By how much this host's clock is off, if that is enough to spoil a signature.
    fn skew_ms(&self, local_ms: u64) -> Option<u64> {
        let skew_ms = self.unix_ms?.abs_diff(local_ms);
        (skew_ms + 60_000 > SIGNED_FOR.as_millis() as u64).then_some(skew_ms)
    }
}

pub(super) fn refusal(reply: &Reply, bucket: &str) -> StoreError {
    let cause = format!("the S3 server answers {}", reply.describe());
    if let (400 | 403, Some(skew_ms)) = (reply.status, reply.skew_ms(unix_ms())) {
        let cause = format!("{cause}; its clock and this host's differ by {}", duration(skew_ms));
        return permanent(cause, "correct the wrong clock");
    }
    let help = match reply.field("Code").unwrap_or_default() {
        "NoSuchBucket" => &format!("create the bucket {bucket}, or correct its name"),
        "InvalidAccessKeyId" => "check AWS_ACCESS_KEY_ID",
        "SignatureDoesNotMatch" => "check AWS_SECRET_ACCESS_KEY",
        "ExpiredToken" | "InvalidToken" => "renew AWS_SESSION_TOKEN and its key",
        "AuthorizationQueryParametersError"
        | "AuthorizationHeaderMalformed"
        | "InvalidRegion"
        | "PermanentRedirect"
        | "TemporaryRedirect" => "set AWS_REGION and AWS_ENDPOINT_URL to those of the bucket",
        "AccessDenied" => &format!("let the key list, read, write and delete objects in {bucket}"),
        "" => return not_s3(&format!("it answers {}", reply.describe())),
        _ => "remove the cause, and repeat the command; earlier backups are whole",
    };
    permanent(cause, help)
}

/// Describes the failure of a connection, or fails if another attempt cannot help.
pub(super) fn transient_cause(error: &io::Error, server: &str) -> Result<String, StoreError> {
    let tls = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::InvalidCertificate(why)) => {
            let cause = format!("the certificate of {server} is not accepted: {why}");
            Err(permanent(cause, certificate_help(why)))
        }
        Some(rustls::Error::InvalidMessage(_)) => Err(not_s3("its reply is not TLS")),
        _ if quorate_http1::is_malformed(error) => Err(not_s3("its reply is not HTTP")),
        _ if error.kind() == ErrorKind::WouldBlock => Ok("it does not answer".into()),
        _ => Ok(error.to_string()),
    }
}

fn certificate_help(why: &CertificateError) -> &'static str {
    use CertificateError::{ExpiredContext, NotValidForNameContext, NotValidYetContext};
    match why {
        ExpiredContext { .. } | NotValidYetContext { .. } => {
            "check this host's clock, and the dates of the server's certificate"
        }
        NotValidForNameContext { .. } => "use one of the certificate's names in AWS_ENDPOINT_URL",
        _ => "set AWS_CA_BUNDLE to a file with the certificate of the server's authority",
    }
}
