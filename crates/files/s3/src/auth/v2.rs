//! AWS Signature Version 2, which boto3 uses by default for presigned URLs and forms.

use std::collections::BTreeSet;

use ring::hmac::{self, HMAC_SHA1_FOR_LEGACY_USE_ONLY, Key};

use super::{Identity, Verifier, check_signature, is_amz};
use crate::checksums::base64;
use crate::dates;
use crate::error::{Result, ensure, error};
use crate::request::Request;

/// The parameters that are signed, besides `response-*`.
const SUBRESOURCES: [&str; 14] = [
    "acl",
    "cors",
    "delete",
    "lifecycle",
    "location",
    "object-lock",
    "partNumber",
    "policy",
    "tagging",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
];

pub(super) fn sign(secret: &str, text: &[u8]) -> String {
    base64(hmac::sign(&Key::new(HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()), text).as_ref())
}

fn subresources(request: &Request) -> String {
    let is_signed = |name: &str| SUBRESOURCES.contains(&name) || name.starts_with("response-");
    let signed = BTreeSet::from_iter(request.parameters.iter().filter(|(name, _)| is_signed(name)));
    let pair = |(name, value): &(String, String)| {
        if value.is_empty() { name.clone() } else { format!("{name}={value}") }
    };
    let joined = Vec::from_iter(signed.into_iter().map(pair)).join("&");
    if joined.is_empty() { joined } else { format!("?{joined}") }
}

fn text_to_sign(request: &Request, time: &str, path: &str) -> Vec<u8> {
    let [md5, kind] =
        ["content-md5", "content-type"].map(|name| request.header(name).unwrap_or_default());
    let mut text = format!("{}\n{md5}\n{kind}\n{time}\n", request.method).into_bytes();
    for name in
        BTreeSet::from_iter(request.headers.keys().map(|it| it.as_str()).filter(|it| is_amz(it)))
    {
        let values = Vec::from_iter(request.headers.get_all(name).iter().map(|it| it.as_bytes()));
        text.extend([name.as_bytes(), b":", &values.join(&b','), b"\n"].concat());
    }
    [text, format!("{path}{}", subresources(request)).into_bytes()].concat()
}

impl Verifier<'_> {
    pub(super) fn v2_header(self, request: &Request, fields: &str) -> Result<Identity> {
        let (id, signature) = fields
            .split_once(':')
            .ok_or_else(|| error!(InvalidArgument, "The authorization header is malformed"))?;
        let own = request.header("x-amz-date");
        let date = request.header("date");
        self.check_skew(own.or(date).and_then(dates::parse_http))?;
        let signed_date = if own.is_some() { "" } else { date.unwrap_or_default() };
        self.v2(request, id, signature, signed_date)
    }

    pub(super) fn v2_url(self, request: &mut Request) -> Result<Identity> {
        request.adopt_parameters(|name| {
            is_amz(name) || matches!(name, "content-type" | "content-md5")
        })?;
        let [id, signature, expires] =
            ["AWSAccessKeyId", "Signature", "Expires"].map(|name| request.text(name));
        let is_valid = expires.parse().is_ok_and(|second: i64| self.unix_ms / 1_000 < second);
        ensure!(is_valid, AccessDenied, "Request has expired");
        self.v2(request, &id, &signature, &expires)
    }

    /// Clients differ in whether the path of a bucket ends with a slash.
    fn v2(self, request: &Request, id: &str, signature: &str, time: &str) -> Result<Identity> {
        let key = self.key(id)?;
        let start = if request.is_virtual { format!("/{}", request.bucket) } else { String::new() };
        let ends = [""].into_iter().chain(request.key.is_empty().then_some("/"));
        let paths = ends.map(|end| format!("{start}{}{end}", request.path));
        check_signature(
            signature,
            paths.map(|path| sign(&key.secret, &text_to_sign(request, time, &path))),
        )?;
        Ok(Identity { key: Some(key), signer: None })
    }
}
