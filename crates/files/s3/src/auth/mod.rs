//! Finds out who has signed a request.
//!
//! | file | what it does |
//! | --- | --- |
//! | `v4`, `v2` | the two versions of signatures, in headers and in presigned URLs |
//! | `policy` | the signed policy of a browser's form |
//! | `signing_keys` | caches the keys that are derived from secrets |

#[cfg(test)]
mod examples;
pub(crate) mod policy;
mod signing_keys;
mod v2;
mod v4;

pub use signing_keys::SigningKeys;
use subtle::ConstantTimeEq;
pub(crate) use v4::Signer;
pub use v4::{LINK_SECONDS_MAX, presign, sign};

use crate::error::{Result, ensure, error};
use crate::host::AccessKey;
use crate::request::Request;

/// How far a client's clock may be from ours.
const SKEW_MS_MAX: u64 = 15 * 60_000;

/// The header, the parameter and the field of a form that has the token of a session.
pub(crate) const SESSION_TOKEN: &str = "x-amz-security-token";

/// The token of a request's session.
pub(crate) fn session_token(request: &Request) -> Option<String> {
    let in_url =
        || request.parameter("X-Amz-Security-Token").or_else(|| request.parameter(SESSION_TOKEN));
    request.header(SESSION_TOKEN).or_else(in_url).map(Into::into)
}

/// The access keys and the time.
#[derive(Clone, Copy)]
pub(crate) struct Verifier<'a> {
    pub(crate) keys: &'a dyn Fn(&str) -> Result<AccessKey>,
    pub(crate) signing_keys: &'a SigningKeys,
    pub(crate) unix_ms: i64,
}

/// Who has sent a request.
#[derive(Default)]
pub(crate) struct Identity {
    /// `None` for an anonymous request.
    pub(crate) key: Option<AccessKey>,
    /// Verifies the chunks of the body.
    pub(crate) signer: Option<Signer>,
}

impl Verifier<'_> {
    pub(crate) fn identify(self, request: &mut Request) -> Result<Identity> {
        match request.header("authorization").map(|it| it.split_once(' ').unwrap_or_default()) {
            Some((v4::ALGORITHM, fields)) => self.v4_header(request, fields),
            Some(("AWS", fields)) => self.v2_header(request, fields),
            Some(_) => Err(error!(
                InvalidArgument,
                "The authorization type is not supported; use {}",
                v4::ALGORITHM
            )),
            None if request.parameter("X-Amz-Algorithm").is_some() => self.v4_url(request),
            None if request.parameter("AWSAccessKeyId").is_some() => self.v2_url(request),
            None => request.adopt_parameters(is_amz).map(|()| Identity::default()),
        }
    }

    fn key(self, id: &str) -> Result<AccessKey> {
        (self.keys)(id)
    }

    fn check_skew(self, signed_ms: Option<i64>) -> Result<i64> {
        let signed_ms = signed_ms.ok_or_else(|| {
            error!(AccessDenied, "A signed request needs a valid Date or x-amz-date")
        })?;
        let is_close = signed_ms.abs_diff(self.unix_ms) <= SKEW_MS_MAX;
        ensure!(
            is_close,
            RequestTimeTooSkewed,
            "The request's time is over 15 minutes from the server's"
        );
        Ok(signed_ms)
    }
}

fn is_amz(name: &str) -> bool {
    name.starts_with("x-amz-")
}

/// Succeeds if the client's signature is one of ours.
fn check_signature(given: &str, ours: impl IntoIterator<Item = String>) -> Result<()> {
    let matches = ours.into_iter().any(|own| own.as_bytes().ct_eq(given.as_bytes()).into());
    ensure!(matches, SignatureDoesNotMatch, "The signature does not match; check the secret key");
    Ok(())
}
