//! Exports one application's znodes or etcd keys, in files from which the original servers start.

use std::fs::{Metadata, Permissions};
use std::io::{self, Cursor, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::terminal::printable;
use quorate_contracts::load::{Page, Subject};
use quorate_contracts::{Malformed, Progress, Snapshottable};
use quorate_etcd::db;
use quorate_etcd::store::Store;
use quorate_zookeeper::command::Identity;
use quorate_zookeeper::import::{ImportedTree, Owner, write_snapshot};
use ring::digest::{SHA256, digest};
use rustix::process::geteuid;
use serde_json::json;

use super::Written;
use super::needs::{Need, Needs, Target};
use super::output::Output;
use crate::backup::Cluster;
use crate::import::{ETCD, Service, ZOOKEEPER, subtree_path};

/// The default of etcd's `--quota-backend-bytes`.
const ETCD_QUOTA_BYTES: usize = 2 << 30;

#[derive(Args)]
#[command(after_help = "Example:
  quorate export zookeeper --znode /kafka --to /var/lib/zookeeper

Stop the application first. The directory is the dataDir of a new ZooKeeper, and root writes as its owner.
In an ensemble, every server needs a copy before any of them starts.
Versions, counters, ACLs and quotas are kept, and ephemeral znodes are not. It needs the grant `backup`.")]
pub(crate) struct Subtree {
    /// The subtree
    #[arg(long, value_name = "PATH", value_parser = subtree_path)]
    znode: String,

    /// Directory to write, without data of ZooKeeper
    #[arg(long, value_name = "DIR")]
    to: PathBuf,

    #[command(flatten)]
    target: Target,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
#[command(after_help = "Example:
  quorate export etcd --prefix /prod/ --to /var/lib/etcd/prod.db
  runuser -u etcd -- etcdutl snapshot restore /var/lib/etcd/prod.db --data-dir /var/lib/etcd/default

Stop the application first. Revisions and leases are kept, and history and users are not.
Root writes the file as the owner of its directory. It needs the grant `backup`.")]
pub(crate) struct Prefix {
    /// The prefix
    #[arg(long, value_name = "KEY")]
    prefix: String,

    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,

    #[command(flatten)]
    target: Target,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn download<T>(
    service: &Service,
    what: &str,
    top: &str,
    decode: impl FnOnce(Page) -> Result<T, Malformed>,
) -> Result<T, Failure> {
    decode(service.read(&Cluster::find()?, what, top, Subject::Items)?).map_err(|error| {
        Failure::new(Kind::Refused, what, error, "use the command of the cluster's build")
    })
}

fn write(to: &Path, bytes: &[u8], mode: u32) -> Result<u64, Failure> {
    let mut output = Output::create(to)?;
    // Errors can be ignored, because a file system that does not support modes cannot deny the server access
    // either.
    _ = output.file.set_permissions(Permissions::from_mode(mode));
    output.file.write_all(bytes).map_err(|error| unwritable(to, error))?;
    output.publish()
}

impl Subtree {
    pub(super) fn run(self) -> Result<Done, Failure> {
        let what = format!("export {}", self.znode);
        let refused = |cause: &str, help| Failure::new(Kind::Refused, &what, cause, help);
        let directory = self.to.join("version-2");
        if directory.read_dir().is_ok_and(|mut files| files.next().is_some()) {
            let cause = format!("{} is not empty", directory.display());
            return Err(refused(&cause, "give another directory with --to"));
        }
        let is_foreign = |it: Metadata| ![0, geteuid().as_raw()].contains(&it.uid());
        if !geteuid().is_root() && self.to.metadata().is_ok_and(is_foreign) {
            let cause = format!("{} belongs to another user", self.to.display());
            return Err(refused(&cause, "run the export as that user, or as root"));
        }
        let top = &self.znode;
        let [mut tree, mut quotas] =
            download(&ZOOKEEPER, &what, top, |it| ImportedTree::of_pages(it, top))?;
        let znodes = tree.znodes.len();
        if znodes == 0 {
            return Err(refused("there is no such persistent znode", "check --znode"));
        }
        needs_of(&tree).check(&what, &self.target)?;
        tree.add_ancestors(&self.znode);
        if !quotas.znodes.is_empty() {
            tree.znodes.append(&mut quotas.znodes);
            tree.add_ancestors(&format!("/zookeeper/quota{top}"));
        }
        // If ZooKeeper cannot read a snapshot, it skips the snapshot and serves an empty tree. The file is
        // therefore readable by every user, even after it is copied, and the directory's permissions protect
        // the data.
        as_owner_of(&directory, || {
            std::fs::create_dir_all(&directory)
                .and_then(|()| std::fs::set_permissions(&directory, Permissions::from_mode(0o700)))
                .map_err(|error| unwritable(&directory, error))
        })?;
        let file = directory.join(format!("snapshot.{:x}", tree.last_zxid.0));
        let bytes = write(&file, &write_snapshot(&tree), 0o644)?;
        let text = format!("{}: {znodes} znodes, {bytes} bytes", file.display());
        print(self.json, &json!({ "znodes": znodes, "bytes": bytes }), &text);
        Ok(Done::Yes)
    }
}

fn needs_of(tree: &ImportedTree) -> Needs {
    let mut needs = Needs::default();
    if let Some((path, _)) = tree.znodes.iter().find(|(_, it)| matches!(it.owner, Owner::Ttl(_))) {
        let reason = format!(
            "{path} has a TTL, and by default ZooKeeper deletes such znodes when it starts"
        );
        needs.add(Need::ExtendedTypes, reason);
    }
    if let Some((path, bytes)) = tree.largest_znode().filter(|it| it.1 > ZOOKEEPER.request_bytes) {
        needs.add(Need::LargeZnodes, format!("{} has {bytes} bytes", printable(path)));
    }
    for Identity { scheme, id } in tree.identities() {
        let need = match &**scheme {
            "x509" => Need::X509,
            "sasl" => Need::Sasl,
            "ip" if id.contains(':') => Need::Ipv6,
            _ => continue,
        };
        needs.add(need, format!("an ACL names {scheme}:{id}"));
    }
    needs
}

impl Prefix {
    pub(super) fn run(self) -> Result<Done, Failure> {
        let what = format!("export {}", self.prefix);
        let refused = |cause: &str, help| Failure::new(Kind::Refused, &what, cause, help);
        let prefix = self.prefix.as_bytes();
        let mut part = download(&ETCD, &what, &self.prefix, Store::of_pages)?;
        if part.keys() == 0 {
            return Err(refused("no key has this prefix", "check --prefix"));
        }
        let file = database(&mut part).map_err(|error| unwritable(&self.to, error))?;
        let mut needs = Needs::default();
        if let Some((key, bytes)) = part.largest_key(prefix).filter(|it| it.1 > ETCD.request_bytes)
        {
            needs.add(Need::MaxRequestBytes, format!("{} has {bytes} bytes", printable(key)));
        }
        if file.len() > ETCD_QUOTA_BYTES {
            needs.add(Need::QuotaBackendBytes, format!("the database has {} bytes", file.len()));
        }
        needs.check(&what, &self.target)?;
        let bytes = write(&self.to, &file, 0o600)?;
        Ok(Written { keys: part.keys() as usize, bytes }.report(&self.to, self.json))
    }
}

/// A store as `etcdctl snapshot save` would write it.
fn database(store: &mut Store) -> io::Result<Vec<u8>> {
    let mut snapshot = Vec::new();
    store.begin_snapshot();
    while store.snapshot_slice(1 << 20, &mut snapshot) == Progress::More {}
    let mut file = Vec::new();
    db::export(
        &snapshot[..],
        &db::Origin::default(),
        Cursor::new(Vec::new()),
        Cursor::new(&mut file),
    )
    .map_err(io::Error::other)?;
    let checksum = digest(&SHA256, &file);
    file.extend(checksum.as_ref());
    Ok(file)
}
