//! `quorate restore`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, value_parser};
use quorate_backup::{Access, Manifest, Repository, RestoreError, Restored, Restorer, is_url};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::terminal::{counted, printable};
use quorate_contracts::NodeId;
use quorate_runtime::cluster::records::Section;
use quorate_s3::Paused;
use serde_json::json;

use super::guests::GuestOptions;
use super::new_cluster::{FirstStates, Source, service};
use super::nodes::Cluster;
use super::options::{Password, RevisionOptions, Without, not_restored};
use super::saved::select;
use super::single_file::has_users;
use super::{FILES, events};
use crate::import::create_cluster;
use crate::instance::{Loaded, Size, instance_name};

/// Create a cluster from a backup, or bring a part of it back into a running cluster
#[derive(Args)]
#[command(group(ArgGroup::new("what").required(true).args(["to", "finish", "path", "znode", "prefix", "guest", "instance"])))]
#[command(group(ArgGroup::new("partial").arg("without").conflicts_with_all(["path", "znode", "prefix", "guest", "instance"])))]
#[command(after_help = "Examples:
  quorate restore --repository /backups --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data
  quorate restore --repository /backups --finish              the contents of files, guests and Redis instances

  quorate restore --repository /backups --path /photos --as /photos-restored
  quorate restore --repository /backups --prefix /config/
  quorate restore --repository /backups --instance cache --as cache-restored
  quorate restore --from quorate.backup --to quorate-data/n1

Sessions and ephemeral znodes are not restored. Leases restart with their full TTL.
Lifecycle rules that could delete restored objects are disabled; the command says how to resume them.
In a new cluster, zxids and revisions jump to the time in microseconds, so they exceed those that clients have seen.
A backup with users goes into the first directory alone. `quorate up` or `quorate init --dir` starts it with those
users, and the other nodes join.")]
pub struct Restore {
    /// Directory or s3://BUCKET/PREFIX written by `quorate backup --repository`
    #[arg(long, value_name = "DIR", required_unless_present = "from")]
    repository: Option<PathBuf>,

    #[command(flatten)]
    password: Password,

    /// The backup's id, or its start [default: the latest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,

    /// File written by `quorate backup --to`
    #[arg(long, value_name = "FILE", conflicts_with_all = ["repository", "password_file", "backup", "finish", "path", "znode", "prefix", "guest", "instance"])]
    from: Option<PathBuf>,

    /// Data directories of the new nodes, in the order of their IDs
    #[arg(long, value_name = "DATA_DIR", num_args = 1..)]
    pub(super) to: Vec<PathBuf>,

    /// The new nodes' IDs [default: the old ones if there are as many nodes, or else 1, 2, ...]
    #[arg(long, value_name = "ID,ID", value_delimiter = ',', value_parser = value_parser!(u64).range(1..))]
    #[arg(conflicts_with_all = ["finish", "path", "znode", "prefix", "guest", "instance"])]
    ids: Vec<u64>,

    /// Leave out the backup's users, so that every client of the new cluster can read all its data
    #[arg(long, conflicts_with_all = ["finish", "path", "znode", "prefix", "guest", "instance"])]
    without_users: bool,

    #[command(flatten)]
    pub(super) revisions: RevisionOptions,

    #[command(flatten)]
    without: Without,

    /// Send the contents of files, the guests and the Redis instances to the restored cluster. Repeat it to resume
    #[arg(long)]
    finish: bool,

    /// Restore a file, directory or bucket to a path that does not exist
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    path: Option<String>,

    /// Restore the missing znodes of a subtree. QUORATE_ZK_AUTH can hold SCHEME:CREDENTIALS
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    znode: Option<String>,

    /// Restore the missing etcd keys with this prefix. QUORATE_KV_USER can hold NAME:PASSWORD
    #[arg(long, value_name = "KEY")]
    prefix: Option<String>,

    /// Restore a guest under a name that is not in use
    #[arg(long, value_name = "NAME")]
    guest: Option<String>,

    #[command(flatten)]
    guests: GuestOptions,

    /// Restore a Redis instance under a name that is not in use
    #[arg(long, value_name = "NAME", value_parser = instance_name)]
    instance: Option<String>,

    #[command(flatten)]
    size: Size,

    /// Restore the part under another path, prefix or name
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["to", "finish"])]
    destination: Option<String>,

    /// Also reset the znodes or keys that exist with another value
    #[arg(long, conflicts_with_all = ["to", "finish", "path", "guest", "instance"])]
    overwrite: bool,

    /// Without the grant `admin`, accept that the versions and counters of the znodes or keys start again
    #[arg(long, conflicts_with_all = ["to", "finish", "path", "guest", "instance"])]
    discard_versions: bool,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// Returns a path without its final slash, so the root is empty.
pub(super) fn absolute(path: &str) -> Result<String, &'static str> {
    let is_absolute = path.starts_with('/');
    is_absolute.then(|| path.trim_end_matches('/').into()).ok_or("a path must start with /")
}

/// A backup, and the running cluster that it is restored into.
pub(super) struct Restoring {
    pub(super) repository: Repository,
    pub(super) manifest: Manifest,
    pub(super) cluster: Cluster,
    pub(super) overwrite: bool,
    pub(super) discard_versions: bool,
}

/// The counts of restored items, and the skipped items with their reasons.
#[derive(Default)]
pub(super) struct Report {
    pub(super) restored: Vec<(&'static str, u64)>,
    pub(super) left_out: Vec<String>,
    pub(super) paused: Vec<Paused>,
    pub(super) instances: Vec<Loaded>,
}

impl Report {
    fn of(noun: &'static str, result: Result<Restored, RestoreError>) -> Result<Self, Failure> {
        let Restored { count, left_out, paused } = result.map_err(not_restored)?;
        Ok(Self { restored: vec![(noun, count)], left_out, paused, instances: Vec::new() })
    }
}

impl Restore {
    /// Whether the command needs no running cluster.
    pub fn is_local(&self) -> bool {
        !self.to.is_empty()
    }

    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        self.size.require_instance(self.instance.as_deref())?;
        let directory = self
            .from
            .as_ref()
            .filter(|from| from.is_dir() || is_url(from) || !self.without.is_empty());
        match (self.repository.as_ref().or(directory), &self.from) {
            (Some(root), _) if self.is_local() => self.restore_directories(root),
            (Some(root), _) => self.restore_online(root),
            (None, from) => self.restore_file(from.as_ref().expect("clap requires a source")),
        }
    }

    /// Writes the data directories, and returns the ids of the cluster and of its nodes.
    pub(super) fn create(&self, first: &mut FirstStates) -> Result<(u64, Vec<u64>), Failure> {
        let what = "create a cluster";
        if has_users(&first.records) && !self.without_users {
            return self.create_with_users(first);
        }
        let count = self.to.len();
        let ids = match () {
            () if !self.ids.is_empty() => self.ids.clone(),
            () if first.voters.len() == count => first.voters.iter().map(|id| id.0).collect(),
            () => (1..=count as u64).collect(),
        };
        if ids.len() != count || BTreeSet::from_iter(&ids).len() != count {
            let help = "give --ids a different id for each directory of --to";
            return Err(Failure::new(
                Kind::Usage,
                what,
                "the ids do not match the directories",
                help,
            ));
        }
        let cluster = create_cluster(ids.iter().copied().map(NodeId), &self.to, |new| {
            let kept = [Section::SETTINGS, Section::MEMORY];
            if kept.iter().any(|section| first.records.list(*section).next().is_some()) {
                new.add_records(&first.records.filtered(|section| kept.contains(&section)))?;
            }
            first.write(new)
        })?;
        Ok((cluster, ids))
    }

    /// A cluster with users begins with one node, which the others join.
    fn create_with_users(&self, first: &mut FirstStates) -> Result<(u64, Vec<u64>), Failure> {
        if !self.ids.is_empty() {
            let cause = "the backup has users, and such a cluster chooses its nodes' ids";
            let help = "leave out --ids, or add --without-users";
            return Err(Failure::new(Kind::Usage, "create a cluster", cause, help));
        }
        let cluster = first.write_with_users(&self.to[0])?;
        print_message(&format!(
            "note: the backup has users, so only {} is written. `quorate up` or `quorate init --dir` \
             starts it with them, and further nodes join",
            self.to[0].display()
        ));
        Ok((cluster, vec![1]))
    }

    fn restore_directories(&self, root: &Path) -> Result<Done, Failure> {
        let source =
            Source::in_repository(root, &self.password, self.backup.as_deref(), &self.without)?;
        let mut first = source.load(self.revisions.jump())?;
        let (cluster, ids) = self.create(&mut first)?;
        let json = json!({
            "backup": first.backup, "cluster": format!("{cluster:x}"), "ids": ids, "needs_finish": first.next_step.is_some(),
            "paused_lifecycle_rules": events::paused_json(&first.paused), "left_out": first.left_out,
        });
        let mut lines = vec![format!("created cluster {cluster:x} from backup {}", first.backup)];
        lines.extend(
            ids.iter().zip(&self.to).map(|(id, path)| format!("node {id}: {}", path.display())),
        );
        lines.extend(first.next_step);
        print(self.json, &json, &lines.join("\n"));
        Ok(if first.left_out.is_empty() { Done::Yes } else { Done::No })
    }

    fn restore_online(&self, root: &Path) -> Result<Done, Failure> {
        let repository = self.password.open(root, Access::Read)?;
        let manifest = select(&repository, self.backup.as_deref())?;
        let cluster = Cluster::find()?;
        let restoring = Restoring {
            repository,
            manifest,
            cluster,
            overwrite: self.overwrite,
            discard_versions: self.discard_versions,
        };
        let destination = self.destination.as_deref();
        let path_for = |from: &str| {
            let path = destination.map_or(Ok(from.into()), absolute);
            path.map_err(|cause| Failure::new(Kind::Usage, "use --as", cause, "give a whole path"))
        };
        let Report { restored, left_out, paused, instances } =
            match (&self.path, &self.znode, &self.prefix, &self.guest) {
                (Some(path), ..) => {
                    Report::of("path", restoring.restorer().restore_path(path, &path_for(path)?))
                }
                (_, Some(znode), ..) => restoring.restore_znodes(znode, &path_for(znode)?),
                (.., Some(prefix), _) => {
                    restoring.restore_keys(prefix, destination.unwrap_or(prefix))
                }
                (.., Some(guest)) => {
                    restoring.restore_guest(guest, destination.unwrap_or(guest), &self.guests)
                }
                _ => match &self.instance {
                    Some(name) => {
                        restoring.restore_instance(name, destination.unwrap_or(name), &self.size)
                    }
                    None => restoring.finish(&self.without, &self.guests),
                },
            }?;
        left_out.iter().for_each(|it| print_message(&format!("not restored: {}", printable(it))));
        let backup = restoring.manifest.name();
        let mut json = json!({ "backup": backup, "left_out": left_out, "paused_lifecycle_rules": events::paused_json(&paused) });
        restored.iter().for_each(|(noun, count)| json[format!("{noun}s")] = json!(count));
        let counts = Vec::from_iter(restored.iter().map(|(noun, count)| counted(*count, noun)));
        json["redis"] = instances.iter().map(Loaded::json).collect();
        let mut lines = Vec::from_iter(instances.iter().map(Loaded::text));
        lines.push(format!("restored {} from backup {backup}", counts.join(" and ")));
        print(self.json, &json, &lines.join("\n"));
        Ok(if left_out.is_empty() { Done::Yes } else { Done::No })
    }
}

impl Restoring {
    fn restorer(&self) -> Restorer<'_> {
        let Self { repository, manifest, cluster, .. } = self;
        Restorer { repository, manifest, cluster, announce: events::announce }
    }

    fn finish(&self, without: &Without, guests: &GuestOptions) -> Result<Report, Failure> {
        let mut report = if without.has(FILES) {
            Report { left_out: vec![Without::describe(FILES)], ..Report::default() }
        } else {
            Report::of("byte", self.restorer().refill())?
        };
        // Only omitted items of services are added here, because `refill` reports the omitted files.
        let is_item = |it: &&String| it.split('/').next().and_then(service).is_some();
        report.left_out.extend(self.manifest.omitted.iter().filter(is_item).cloned());
        let guests = self.restorer().restore_guests(&guests.query());
        report.left_out.extend(guests.left_out);
        report.restored.push(("guest", guests.count));
        self.restore_instances(&mut report);
        Ok(report)
    }

    fn restore_guest(
        &self,
        from: &str,
        to: &str,
        options: &GuestOptions,
    ) -> Result<Report, Failure> {
        let what = format!("restore the guest {to}");
        if !to.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it)) {
            return Err(Failure::new(
                Kind::Usage,
                what,
                "that is not a guest's name",
                "use letters, digits and hyphens",
            ));
        }
        Report::of("guest", self.restorer().restore_guest(from, to, &options.query()))
    }
}
