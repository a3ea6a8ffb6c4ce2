//! Adds a backup of every service to a repository.

use std::path::Path;
use std::time::{Duration, Instant};

use quorate_backup::{Access, Fault, Manifest, SCHEDULED, Step, is_url};
use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::terminal::{bytes, duration};
use quorate_contracts::Feature;
use quorate_management::api;
use quorate_management::records::from_backup;
use quorate_runtime::catalog::Backup as Method;
use quorate_server::CATALOG;
use serde::Serialize;
use serde_json::{Value, json};

use super::nodes::Cluster;
use super::options::explain;
use super::own_s3::{self, is_own_s3, s3_endpoint};
use super::single_file::has_users;
use super::{Backup, FILES, RECORDS, list};

pub(super) fn run(options: &Backup, root: &Path) -> Result<Done, Failure> {
    let begun = Instant::now();
    let cluster = Cluster::find()?;
    let is_on_own_s3 =
        is_url(root) && s3_endpoint().is_some_and(|it| is_own_s3(&it, cluster.survey.nodes()));
    if is_on_own_s3 && !options.allow_loss_with_cluster {
        return Err(own_s3::refusal());
    }
    // Use the cluster's time. Pruning relies on the backups' dates, and this host's clock may be wrong.
    let begun_ms = cluster.time_ms();
    let voters = cluster.survey.cluster.members.iter().filter(|(_, member)| member.votes);
    let mut manifest = Manifest {
        id: random_id("back up")?,
        cluster: cluster.survey.nodes().next().map(|it| it.cluster.clone()).unwrap_or_default(),
        begun_ms,
        voters: voters.map(|(id, _)| *id).collect(),
        ..Manifest::default()
    };
    let records = fetch_records(&cluster, options)?;
    let repository = options.password.open(root, Access::Add)?;
    let backup = repository.begin(manifest.id, options.limit_rate);
    let mut backup = backup.map_err(|fault| explain("begin the backup", fault))?;
    backup.may_be_inside_cluster = options.allow_loss_with_cluster;
    let mut steps = steps(records.as_deref());
    let has_origins =
        cluster.survey.nodes().any(|it| Feature::SixthRelease.is_on(it.cluster_level));
    if options.scheduled && has_origins {
        steps.push(Step::Bytes(SCHEDULED, &[]));
    }
    let taken = backup.take(&cluster, &steps, &mut manifest);
    let read = backup.read_bytes();
    let is_inside_cluster = backup.is_inside_cluster();
    backup.end();
    taken.map_err(|failure| explain(&failure.what, failure.fault))?;
    let saved = Saved { listed: list::json(&manifest), read_bytes: read, is_inside_cluster };
    print(options.json, &json!(saved), &describe(&manifest, read, begun.elapsed()));
    Ok(conclude(&cluster, &manifest, is_inside_cluster))
}

/// The steps that save everything except the files.
fn steps(records: Option<&[u8]>) -> Vec<Step<'_>> {
    let mut steps = Vec::from_iter(records.map(|bytes| Step::Bytes(RECORDS, bytes)));
    for service in CATALOG.services().filter(|service| service.name != FILES) {
        steps.push(match service.backup {
            Method::Items => Step::Items(service.name),
            Method::Group(..) | Method::Chain(..) => Step::Snapshot(service.name),
        });
    }
    // Save the instances after the default Redis snapshot, because `default` can become a named instance
    // between the two steps.
    steps.push(Step::Instances);
    steps
}

fn fetch_records(cluster: &Cluster, options: &Backup) -> Result<Option<Vec<u8>>, Failure> {
    let what = "back up the users and settings";
    let file = cluster.members.call(api::BEGIN_BACKUP).map_err(|it| explain(what, it))?;
    let records = from_backup(&mut file.as_deref().unwrap_or_default());
    let records =
        records.map_err(|error| explain(what, Fault::of_reply(error)))?.unwrap_or_default();
    let is_allowed = options.password.file().is_some() || options.unencrypted_secrets;
    if has_users(&records) && !is_allowed {
        let help = "encrypt the repository with --password-file, or add --unencrypted-secrets";
        return Err(Failure::new(Kind::Usage, what, "they include access keys", help));
    }
    Ok(file)
}

/// What `--json` prints.
#[derive(Serialize)]
struct Saved {
    #[serde(flatten)]
    listed: Value,
    read_bytes: u64,
    is_inside_cluster: bool,
}

fn describe(manifest: &Manifest, read: u64, took: Duration) -> String {
    let [size, read, added] = [manifest.bytes(), read, manifest.added].map(bytes);
    let name = manifest.name();
    let took = duration(took.as_millis() as u64);
    format!("backup {name} holds {size}; read {read} and stored {added} in {took}")
}

/// Finishes the backup. The cluster's metrics count it only if it is complete and stored outside the cluster.
fn conclude(cluster: &Cluster, manifest: &Manifest, is_inside_cluster: bool) -> Done {
    if !manifest.omitted.is_empty() {
        manifest.omitted.iter().for_each(|it| print_message(&format!("not saved: {it}")));
        return Done::No;
    }
    if !is_inside_cluster && let Err(fault) = cluster.members.call(api::FINISH_BACKUP) {
        print_message(&format!("the cluster's metrics do not show this backup: {fault}"));
    }
    Done::Yes
}
