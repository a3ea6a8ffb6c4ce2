//! Adds a backup of every service to a repository.

use std::io::Read;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use quorate_cli::admin;
use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Done, Failure, Kind, print, say};
use quorate_cli::terminal::{bytes, duration};
use quorate_contracts::NodeId;
use quorate_management::records::from_backup;
use quorate_runtime::catalog::Backup as Method;
use quorate_runtime::sync::lock;
use quorate_server::CATALOG;

use super::nodes::{Cluster, Miss, SNAPSHOT_TIMEOUT, successful};
use super::options::unwritable;
use super::single_file::has_users;
use super::{Backup, FILES, RECORDS, list};
use crate::repository::{Access, Manifest, PIECE_BYTES, Part, PieceId, Repository};

/// A backup that is being taken.
pub(super) struct Saving {
    pub(super) cluster: Cluster,
    pub(super) repository: Repository,
    rate: Option<u64>,
    /// When the rate limit allows the bytes that were read so far.
    allowed_at: Mutex<Instant>,
    read: AtomicU64,
    added: AtomicU64,
}

pub(super) fn run(options: &Backup, root: &Path) -> Result<Done, Failure> {
    let begun = Instant::now();
    let cluster = Cluster::find(options.admin.as_deref())?;
    // Pruning goes by the backups' dates, so a wrong clock on this host must not date them.
    let begun_ms = cluster.time_ms();
    let voters = cluster.survey.cluster.members.iter().filter(|(_, member)| member.votes);
    let mut manifest = Manifest {
        id: random_id("back up")?,
        cluster: cluster.survey.nodes().next().map(|it| it.cluster.clone()).unwrap_or_default(),
        begun_ms,
        voters: voters.map(|(id, _)| NodeId(*id)).collect(),
        ..Manifest::default()
    };
    let records = fetch_records(&cluster, options)?;
    let saving = Saving {
        cluster,
        repository: options.password.open(root, Access::Add)?,
        rate: options.limit_rate,
        allowed_at: Mutex::new(begun),
        read: 0.into(),
        added: 0.into(),
    };
    if let Some(records) = records {
        let part = saving.store_part(RECORDS, &mut &records[..]);
        manifest.parts.push(part.map_err(|miss| miss.into_failure("save the users"))?);
    }
    saving
        .save_instances(&mut manifest)
        .map_err(|miss| miss.into_failure("back up the Redis instances"))?;
    // Files come last, because the other services' data may refer to them.
    let mut services = Vec::from_iter(CATALOG.services());
    services.sort_by_key(|service| service.name == FILES);
    for service in services {
        let saved = match service.backup {
            Method::Items => saving.save_items(service.name, &mut manifest),
            _ if service.name == FILES => saving.save_files(&mut manifest),
            Method::Group(..) | Method::Chain(..) => {
                saving.save_snapshot(service.name, &mut manifest)
            }
        };
        saved.map_err(|miss| miss.into_failure(&format!("back up {}", service.name)))?;
    }
    manifest.added = saving.added.load(Relaxed);
    saving.repository.commit(&manifest).map_err(unwritable)?;
    Ok(saving.report(&manifest, begun.elapsed(), options.json))
}

fn fetch_records(cluster: &Cluster, options: &Backup) -> Result<Option<Vec<u8>>, Failure> {
    let what = "back up the users and settings";
    let file =
        cluster.members.call("POST /backup/records", &[]).map_err(|it| it.into_failure(what))?;
    let records = from_backup(&mut file.as_deref().unwrap_or_default());
    let records =
        records.map_err(|error| Miss::from(error).into_failure(what))?.unwrap_or_default();
    let is_allowed = options.password.is_set() || options.unencrypted_secrets;
    if has_users(&records) && !is_allowed {
        let help = "encrypt the repository with --password-file, or add --unencrypted-secrets";
        return Err(Failure::new(Kind::Usage, what, "they include access keys", help));
    }
    Ok(file)
}

impl Saving {
    /// Stores bytes that were read from the cluster, and waits as the rate limit demands.
    pub(super) fn store(&self, piece: Vec<u8>) -> Result<PieceId, Failure> {
        let length = piece.len() as u64;
        let (id, added) = self.repository.add(piece).map_err(unwritable)?;
        self.read.fetch_add(length, Relaxed);
        self.added.fetch_add(added, Relaxed);
        if let Some(rate) = self.rate {
            let (mut allowed_at, now) = (lock(&self.allowed_at), Instant::now());
            *allowed_at =
                now.max(*allowed_at + Duration::from_secs_f64(length as f64 / rate as f64));
            std::thread::sleep(*allowed_at - now);
        }
        Ok(id)
    }

    pub(super) fn store_part(&self, name: &str, body: &mut dyn Read) -> Result<Part, Miss> {
        let mut part = Part { name: name.into(), ..Part::default() };
        loop {
            let mut piece = Vec::new();
            match body.take(PIECE_BYTES.into()).read_to_end(&mut piece)? {
                0 => return Ok(part),
                length => part.bytes += length as u64,
            }
            part.pieces.push(self.store(piece)?);
        }
    }

    pub(super) fn download(
        &self,
        name: &str,
        request: &str,
        manifest: &mut Manifest,
    ) -> Result<(), Miss> {
        self.cluster.members.retry(|node| {
            let mut response = successful(admin::request(node, request, SNAPSHOT_TIMEOUT))?;
            if response.status != 204 {
                manifest.parts.push(self.store_part(name, &mut response)?);
            }
            if let Some(text) = response.header("quorate-omitted") {
                say(&format!("{name}: {text}"));
            }
            Ok(())
        })
    }

    pub(super) fn save_snapshot(&self, service: &str, manifest: &mut Manifest) -> Result<(), Miss> {
        self.download(service, &format!("GET /backup/services/{service}"), manifest)
    }

    fn save_items(&self, service: &str, manifest: &mut Manifest) -> Result<(), Miss> {
        for name in self.cluster.items(service)?.iter().map(|item| format!("{service}/{item}")) {
            match self.download(&name, &format!("GET /backup/{name}"), manifest) {
                // The item may have been deleted since it was listed.
                Ok(()) | Err(Miss::Refused(404, _)) => {}
                Err(Miss::Refused(_, cause) | Miss::Transient(cause)) => {
                    manifest.omitted.push(format!("{name}: {cause}"))
                }
                Err(local) => return Err(local),
            }
        }
        Ok(())
    }

    fn report(&self, manifest: &Manifest, took: Duration, as_json: bool) -> Done {
        let (mut json, read) = (list::json(manifest), self.read.load(Relaxed));
        json["read_bytes"] = read.into();
        let [size, read, added] = [manifest.bytes(), read, manifest.added].map(bytes);
        let (name, took) = (manifest.name(), duration(took.as_millis() as u64));
        print(
            as_json,
            &json,
            &format!("backup {name} holds {size}; read {read} and stored {added} in {took}"),
        );
        if !manifest.omitted.is_empty() {
            manifest.omitted.iter().for_each(|it| say(&format!("not saved: {it}")));
            return Done::No;
        }
        if let Err(miss) = self.cluster.members.call("POST /backup/finished", &[]) {
            say(&format!(
                "the cluster's metrics do not show this backup: {}",
                miss.into_failure("").cause()
            ));
        }
        Done::Yes
    }
}
