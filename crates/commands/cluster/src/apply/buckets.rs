//! Compares the declared buckets with the cluster's, as a client of S3.

use std::io;
use std::path::Path;

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::s3::{Connection, Credentials, Reply};
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;

use super::file::{Bucket, Entry};
use super::retrying::retry;
use super::{Change, Declaration};
use crate::backup::Cluster;
use crate::up::s3::environment_file;

#[derive(Clone)]
struct Client {
    servers: Endpoints,
    credentials: Credentials,
}

/// Reads the key that `user add` or `up` has written, or else that of the environment.
fn credentials(directory: &Path) -> Result<Credentials, Failure> {
    let text = quorate_bulk::text::read(environment_file(directory)).unwrap_or_default();
    let value = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(&format!("export {name}=")))?;
        let quoted = value.strip_prefix('\'').and_then(|it| it.strip_suffix('\''));
        Some(quoted.map_or(value.into(), |it| it.replace(r"'\''", "'")))
    };
    match ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_REGION"].map(value) {
        [Some(id), Some(secret), region] => {
            let token = value("AWS_SESSION_TOKEN");
            Ok(Credentials { id, secret, token, region: region.unwrap_or("us-east-1".into()) })
        }
        _ => Credentials::from_environment(),
    }
}

impl Client {
    /// Sends an idempotent request. The HTTP status `allowed` is not treated as a failure.
    fn call(&self, method: &str, path: &str, body: &str, allowed: u16) -> Result<Reply, Failure> {
        let failed = |kind, error: io::Error| {
            let help = "check `quorate status`, and repeat the command";
            Failure::new(kind, format!("{method} {path} in S3"), error, help)
        };
        let reply = retry(async |server| {
            let mut connection = Connection::new(&self.servers, server, self.credentials.clone());
            let reply = connection.call(method, path, None, body.to_owned()).await?;
            if reply.status == allowed || reply.status < 500 { Ok(reply) } else { reply.success() }
        });
        match reply.map_err(|error| failed(Kind::Unreachable, error))? {
            reply if reply.status == allowed => Ok(reply),
            reply => reply.success().map_err(|error| failed(Kind::Refused, error)),
        }
    }

    /// Reads a bucket's setting. It is empty if the bucket lacks it, or does not exist.
    fn setting(&self, bucket: &str, setting: &str) -> Result<String, Failure> {
        let reply = self.call("GET", &format!("/{bucket}?{setting}"), "", 404)?;
        Ok(if reply.status == 404 { String::new() } else { reply.text })
    }

    /// Returns the changes for one bucket. The policy is applied last, because it may forbid the other
    /// changes.
    fn compare<'a>(&self, name: &'a str, wanted: &Bucket) -> Result<Vec<Change<'a>>, Failure> {
        let mut changes = Vec::new();
        let mut change = |text: &str, setting: &str, body: &str| -> Result<(), Failure> {
            let method = if body.is_empty() && !setting.is_empty() { "DELETE" } else { "PUT" };
            let path = format!("/{name}{setting}");
            // An administrator can always create a bucket and remove its policy.
            if !setting.is_empty() && (method, setting) != ("DELETE", "?policy") {
                // A node of an older build refuses the parameter with 501.
                self.call(method, &format!("{path}&dry-run=true"), body, 501)?;
            }
            let (client, body) = (self.clone(), body.to_owned());
            let make = move || client.call(method, &path, &body, 200).map(drop);
            changes.push(Change::new(format!("bucket {name}: {text}"), make));
            Ok(())
        };
        // No policy can keep an administrator from reading the policy.
        let found = self.call("GET", &format!("/{name}?policy"), "", 404)?;
        if found.status == 404 && !found.text.contains("NoSuchBucketPolicy") {
            // This also succeeds if an earlier attempt has created it.
            change("create", "", "")?;
        }
        if let Some(is_wanted) = wanted.versioning
            && is_wanted != self.setting(name, "versioning")?.contains("<Status>Enabled<")
        {
            let [verb, status] =
                if is_wanted { ["enable", "Enabled"] } else { ["suspend", "Suspended"] };
            let body = format!(
                "<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
            );
            change(&format!("{verb} versioning"), "?versioning", &body)?;
        }
        if let Some(cors) = &wanted.cors
            && let old = self.setting(name, "cors")?
            && old != *cors
        {
            change(&format!("{} the CORS rules", verb(&old, cors)), "?cors", cors)?;
        }
        let old = if found.status == 404 { "" } else { &found.text };
        let meaning = |text| serde_json::from_str::<serde_json::Value>(text).ok();
        if let Some(policy) = wanted.policy.as_deref().filter(|it| meaning(it) != meaning(old)) {
            change(&format!("{} the policy", verb(old, policy)), "?policy", policy)?;
        }
        Ok(changes)
    }
}

fn verb(old: &str, new: &str) -> &'static str {
    match (old, new) {
        ("", _) => "set",
        (_, "") => "remove",
        _ => "replace",
    }
}

pub(super) fn compare<'a>(
    file: &'a Declaration,
    cluster: &Cluster,
    directory: &Path,
) -> Result<Vec<Change<'a>>, Failure> {
    let mut changes = Vec::new();
    if file.buckets.is_empty() {
        return Ok(changes);
    }
    let servers = cluster.survey.endpoints(Api::S3)?;
    let client = Client { servers, credentials: credentials(directory)? };
    for Entry { name, line, value } in &file.buckets {
        changes.extend(client.compare(name, value).map_err(|failure| match failure.kind() {
            Kind::Refused => file.mistake(*line, failure.cause()),
            _ => failure,
        })?);
    }
    Ok(changes)
}
