//! Finds the bucket that `s3://BUCKET/PREFIX` names, and signs the requests to it. There is no default
//! server, and no source of keys but the environment.

use std::sync::Mutex;

use http::request::Parts;
use quorate_s3::{SigningKeys, encode, sign};
use url::{Position, Url};

use super::errors::permanent;
use crate::{StoreError, lock};

/// Looks up a variable of the environment.
pub type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A request that is not signed yet.
#[derive(Default)]
pub(super) struct Request<'a> {
    pub(super) method: &'a str,
    /// The encoded key or query that follows the bucket's URL.
    pub(super) resource: String,
    pub(super) headers: Vec<(&'a str, &'a str)>,
    pub(super) body: &'a [u8],
}

/// A repository's place on an S3 server, and the key for it.
pub struct Bucket {
    pub(crate) server: Url,
    pub(crate) ca_bundle: Option<String>,
    pub(super) name: String,
    /// Empty, or with a final slash.
    pub(super) prefix: String,
    region: String,
    key_id: String,
    secret: String,
    token: Option<String>,
    signing_keys: Mutex<SigningKeys>,
}

impl Bucket {
    /// Takes the server and the key from the variables that AWS's tools use.
    pub fn new(address: &str, variables: Variables<'_>) -> Result<Self, StoreError> {
        let (name, prefix) = split(address)?;
        let variable = |name: &str| variables(name).filter(|value| !value.is_empty());
        let required = |name: &str, help: &str| {
            variable(name).ok_or_else(|| permanent(format!("{name} is not set"), help))
        };
        let help = "set it to the S3 server's URL, such as https://s3.example.org:9000";
        let endpoint = variable("AWS_ENDPOINT_URL_S3")
            .map_or_else(|| required("AWS_ENDPOINT_URL", help), Ok)?;
        let invalid = || permanent("AWS_ENDPOINT_URL is not a URL with http or https", help);
        let server =
            Url::parse(&endpoint).ok().filter(|it| matches!(it.scheme(), "http" | "https"));
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let help = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key for the bucket";
        Ok(Self {
            server: server.ok_or_else(invalid)?,
            ca_bundle: variable("AWS_CA_BUNDLE"),
            name,
            prefix,
            region: region.unwrap_or("us-east-1".into()),
            key_id: required("AWS_ACCESS_KEY_ID", help)?,
            secret: required("AWS_SECRET_ACCESS_KEY", help)?,
            token: variable("AWS_SESSION_TOKEN"),
            signing_keys: Mutex::default(),
        })
    }

    /// The server's host and port.
    pub(crate) fn authority(&self) -> &str {
        &self.server[Position::BeforeHost..Position::AfterPort]
    }

    /// A request for one of the repository's objects.
    pub(super) fn object<'a>(&self, method: &'a str, key: &str) -> Request<'a> {
        let resource = encode(&format!("{}{key}", self.prefix)).replace("%2F", "/");
        Request { method, resource, ..Request::default() }
    }

    /// A request for a page of the repository's keys that have this start.
    pub(super) fn listing(&self, start: &str, parameter: Option<(&str, &str)>) -> Request<'static> {
        let prefix = encode(&format!("{}{start}", self.prefix));
        let mut resource = format!("?list-type=2&encoding-type=url&prefix={prefix}");
        resource.extend(parameter.map(|(name, value)| format!("&{name}={}", encode(value))));
        Request { method: "GET", resource, ..Request::default() }
    }

    pub(super) fn sign(&self, request: &Request<'_>, unix_ms: u64) -> Result<Parts, StoreError> {
        let Self { key_id, secret, region, signing_keys, .. } = self;
        let mut head = self.head(request).map_err(|error| unsigned(&error.to_string()))?;
        sign(&mut head, key_id, secret, region, unix_ms.cast_signed(), &lock(signing_keys))
            .map_err(|error| unsigned(&error.message))?;
        Ok(head)
    }

    fn head(&self, request: &Request<'_>) -> http::Result<Parts> {
        let base = self.server.path().trim_end_matches('/');
        let uri = format!("{base}/{}/{}", self.name, request.resource);
        let mut head = http::Request::builder().method(request.method).uri(uri);
        let token = self.token.as_deref().map(|token| ("x-amz-security-token", token));
        for (name, value) in request.headers.iter().copied().chain(token) {
            head = head.header(name, value);
        }
        Ok(head.header("host", self.authority()).body(())?.into_parts().0)
    }
}

fn unsigned(cause: &str) -> StoreError {
    let help = "check AWS_ACCESS_KEY_ID, AWS_SESSION_TOKEN and AWS_REGION for stray characters";
    permanent(format!("a request cannot be signed: {cause}"), help)
}

/// The bucket's name, and the prefix.
fn split(address: &str) -> Result<(String, String), StoreError> {
    let invalid = |cause: &str| permanent(cause, "give a directory, or s3://BUCKET/PREFIX");
    let rest = address.strip_prefix("s3://").ok_or_else(|| invalid("only s3:// is supported"))?;
    let mut names = rest.trim_end_matches('/').split('/');
    let bucket = names.next().unwrap_or_default();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    if bucket.len() < 3 || !bucket.bytes().all(is_allowed) {
        return Err(invalid("it does not start with a bucket's name"));
    }
    if names.clone().any(|name| matches!(name, "" | "." | "..")) {
        return Err(invalid("its prefix has an empty name, `.` or `..`"));
    }
    Ok((bucket.into(), names.map(|name| format!("{name}/")).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_bucket_and_a_plain_prefix() {
        for (address, prefix) in [
            ("s3://abc", ""),
            ("s3://abc/", ""),
            ("s3://abc/a b/é", "a b/é/"),
            ("s3://abc/a/", "a/"),
        ] {
            assert_eq!(split(address).unwrap(), ("abc".into(), prefix.into()));
        }
        for address in
            ["s3://", "s3:///a", "s3://a@b/c", "s3://abc//a", "s3://abc/../a", "gs://abc"]
        {
            assert!(split(address).is_err(), "{address}");
        }
    }
}
