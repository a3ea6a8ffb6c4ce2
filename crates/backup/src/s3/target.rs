//! Finds the bucket that `s3://BUCKET/PREFIX` names. There is no default server, and no source of
//! keys but the environment.

use std::sync::Arc;

use quorate_backup::StoreError;
use rustls::ClientConfig;
use rusty_s3::{Bucket, Credentials, UrlStyle};
use url::Url;

use super::errors::permanent;
use super::trust::trust;

/// Looks up a variable of the environment.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) struct Target {
    pub(super) bucket: Bucket,
    /// Empty, or with a final slash.
    pub(super) prefix: String,
    pub(super) credentials: Credentials,
    pub(super) tls: Option<Arc<ClientConfig>>,
}

impl Target {
    pub(super) fn new(address: &str, variables: Variables<'_>) -> Result<Self, StoreError> {
        let (name, prefix) = split(address)?;
        let variable = |name: &str| variables(name).filter(|value| !value.is_empty());
        let required = |name: &str, help: &str| {
            variable(name).ok_or_else(|| permanent(format!("{name} is not set"), help))
        };
        let help = "set it to the S3 server's URL, such as https://s3.example.org:9000";
        let endpoint = variable("AWS_ENDPOINT_URL_S3")
            .map_or_else(|| required("AWS_ENDPOINT_URL", help), Ok)?;
        let invalid = || permanent("AWS_ENDPOINT_URL is not a URL with http or https", help);
        let endpoint = Url::parse(&endpoint).map_err(|_| invalid())?;
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or("us-east-1".into());
        let bucket = Bucket::new(endpoint, UrlStyle::Path, name, region).map_err(|_| invalid())?;
        let help = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key for the bucket";
        let key = required("AWS_ACCESS_KEY_ID", help)?;
        let secret = required("AWS_SECRET_ACCESS_KEY", help)?;
        let credentials = match variable("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let has_tls = bucket.base_url().scheme() == "https";
        let tls = has_tls.then(|| trust(variable("AWS_CA_BUNDLE"))).transpose()?;
        Ok(Self { bucket, prefix, credentials, tls })
    }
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
