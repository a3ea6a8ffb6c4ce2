//! Compares the declared buckets with the cluster's, as a client of S3.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::s3::{Connection, Credentials, Reply};
use quorate_cli::servers::Endpoints;
use quorate_cli::target::Api;

use super::file::Entry;
use super::{Change, Declaration};
use crate::backup::Cluster;
use crate::up::s3::environment_file;

/// How long one attempt may take, and how long a request is repeated.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_FOR: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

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
            Ok(Credentials { id, secret, region: region.unwrap_or("us-east-1".into()) })
        }
        _ => Credentials::from_environment(),
    }
}

impl Client {
    /// Sends a request that can be repeated. A status of `allowed` is no failure.
    fn call(&self, method: &str, path: &str, body: &str, allowed: u16) -> Result<Reply, Failure> {
        let failed = |kind, error: io::Error| {
            let help = "check `quorate status`, and repeat the command";
            Failure::new(kind, format!("{method} {path} in S3"), error, help)
        };
        let runtime = quorate_cli::process::runtime().map_err(|it| failed(Kind::Data, it))?;
        let deadline = Instant::now() + RETRY_FOR;
        let mut server = 0;
        loop {
            let mut connection = Connection::new(&self.servers, server, self.credentials.clone());
            let sent = connection.call(method, path, None, body.as_bytes());
            match runtime.block_on(async { tokio::time::timeout(TIMEOUT, sent).await? }) {
                Ok(reply) if reply.status == allowed => return Ok(reply),
                Ok(reply) if reply.status < 500 => {
                    return reply.success().map_err(|error| failed(Kind::Refused, error));
                }
                late if Instant::now() > deadline => {
                    return late
                        .and_then(Reply::success)
                        .map_err(|it| failed(Kind::Unreachable, it));
                }
                _ => std::thread::sleep(PAUSE),
            }
            server += 1;
        }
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
        let versioning = format!("/{name}?versioning");
        let found = client.call("GET", &versioning, "", 404)?;
        if found.status == 404 {
            let client = client.clone();
            // This also succeeds if an earlier attempt has created it.
            let create = move || client.call("PUT", &format!("/{name}"), "", 200).map(drop);
            changes.push(Change::new(format!("bucket {name}: create"), create));
        }
        let is_enabled = found.text.contains("<Status>Enabled<");
        if let Some(is_wanted) = value.versioning.filter(|it| *it != is_enabled) {
            let [verb, status] =
                if is_wanted { ["enable", "Enabled"] } else { ["suspend", "Suspended"] };
            let body = format!(
                "<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>"
            );
            // A node of an older build refuses the parameter with 501.
            match client.call("PUT", &format!("{versioning}&dry-run=true"), &body, 501) {
                Err(failure) if failure.kind() == Kind::Refused => {
                    return Err(file.mistake(*line, failure.cause()));
                }
                tried => tried?,
            };
            let client = client.clone();
            let set = move || client.call("PUT", &versioning, &body, 200).map(drop);
            changes.push(Change::new(format!("bucket {name}: {verb} versioning"), set));
        }
    }
    Ok(changes)
}
