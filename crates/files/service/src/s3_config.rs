//! The `[files.s3]` table of the configuration, and the file of access keys.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_namespace::objects::is_bucket_name;
use quorate_runtime::config::ConfigError;
use quorate_s3::AccessKey;
use serde::{Deserialize, Serialize};

const SECRET_BYTES_MIN: usize = 8;

/// This node's S3 settings. The port uses the `tls` of `[files]`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct S3Config {
    /// The address that S3 clients connect to.
    pub listen: Option<SocketAddr>,
    /// A file with a line `ID SECRET [USER [BUCKET...]]` for each access key.
    pub keys: Option<PathBuf>,
    /// The region that buckets report.
    pub region: String,
    /// The domains below which a host name is a bucket's name, besides `localhost`.
    pub domains: Vec<String>,
    /// The pause between two searches for expired objects. The leader's value applies.
    pub expiry_pause_ms: u64,
    /// Whether the ACL of a bucket that this node creates also applies to its objects that have none.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bucket_acl_opens_objects: bool,
}

impl Default for S3Config {
    fn default() -> Self {
        Self {
            listen: None,
            keys: None,
            region: "us-east-1".into(),
            domains: Vec::new(),
            expiry_pause_ms: 3_600_000,
            bucket_acl_opens_objects: false,
        }
    }
}

impl S3Config {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

pub(crate) type Keys = BTreeMap<String, AccessKey>;

pub(crate) fn read_keys(path: &Path) -> Result<Keys, ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
    text.and_then(|text| parse_keys(&text)).map_err(|why| {
        ConfigError::Invalid(format!("`keys` of `[files.s3]`, {}: {why}", path.display()))
    })
}

/// An error never quotes a line, because it may hold a secret.
fn parse_keys(text: &str) -> Result<Keys, String> {
    let mut keys = Keys::new();
    for (number, line) in
        (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#'))
    {
        let mut words = line.split_whitespace().map(str::to_owned);
        let Some(id) = words.next() else { continue };
        let secret = words.next().filter(|secret| secret.len() >= SECRET_BYTES_MIN);
        let secret = secret.ok_or(format!(
            "line {number} needs a secret of at least {SECRET_BYTES_MIN} characters"
        ))?;
        let (user, buckets) = (words.next().unwrap_or(id.clone()), Vec::from_iter(words));
        if !buckets.iter().all(|name| is_bucket_name(name)) {
            return Err(format!("line {number} has an invalid name of a bucket"));
        }
        let buckets = (!buckets.is_empty()).then_some(buckets);
        if keys.insert(id, AccessKey { secret, user, buckets }).is_some() {
            return Err(format!("line {number} repeats an id"));
        }
    }
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_name_a_user_and_buckets() {
        let keys = parse_keys("# keys\n\nall 12345678\nfew 12345678 ann logs web\n").unwrap();
        assert_eq!((&*keys["all"].user, &keys["all"].buckets), ("all", &None));
        assert_eq!(
            (&*keys["few"].user, &keys["few"].buckets),
            ("ann", &Some(vec!["logs".into(), "web".into()]))
        );
        for text in ["id", "id short", "id 12345678 ann a,b", "id 12345678\nid 12345678"] {
            assert!(parse_keys(text).is_err(), "{text}");
        }
    }
}
