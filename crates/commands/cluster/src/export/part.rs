//! Exports one application's znodes or etcd keys, in files from which the original servers start.

use std::io::{self, Cursor, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::data_dir::{create_private, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_contracts::{Progress, Snapshottable, StateMachine};
use quorate_etcd::db;
use quorate_etcd::store::Store;
use quorate_management::api;
use quorate_zk::import::write_snapshot;
use quorate_zk::tree::Tree;
use ring::digest::{SHA256, digest};
use serde_json::json;

use super::{Written, publish};
use crate::backup::{Cluster, explain};
use crate::import::subtree_path;

#[derive(Args)]
#[command(after_help = "Example:
  quorate export zookeeper --znode /kafka --to /var/lib/zookeeper

Stop the application first. Give the directory to a new ZooKeeper as its dataDir.
Versions, counters and ACLs are kept, and ephemeral znodes are not. It needs the grant `backup`.")]
pub(crate) struct Subtree {
    /// The subtree
    #[arg(long, value_name = "PATH", value_parser = subtree_path)]
    znode: String,

    /// Directory to write, without data of ZooKeeper
    #[arg(long, value_name = "DIR")]
    to: PathBuf,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
#[command(after_help = "Example:
  quorate export etcd --prefix /prod/ --to etcd.db
  etcdutl snapshot restore etcd.db --data-dir /var/lib/etcd

Stop the application first. Revisions and leases are kept, and history and users are not.
It needs the grant `backup`.")]
pub(crate) struct Prefix {
    /// The prefix
    #[arg(long, value_name = "KEY")]
    prefix: String,

    /// File to write
    #[arg(long, value_name = "FILE")]
    to: PathBuf,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn download<S: StateMachine + Default>(service: &str, what: &str) -> Result<S, Failure> {
    Cluster::find(None)?.snapshot(api::SNAPSHOT.at(service)).map_err(|fault| explain(what, fault))
}

fn write(to: &Path, bytes: &[u8]) -> Result<u64, Failure> {
    let temporary = to.with_file_name(format!(".{}.unfinished", std::process::id()));
    let written = create_private(&temporary).and_then(|mut file| {
        file.write_all(bytes)?;
        publish(&file, &temporary, to)
    });
    written.inspect_err(|_| _ = std::fs::remove_file(&temporary)).map_err(|it| unwritable(to, it))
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
        let tree = download::<Tree>("zookeeper", &what)?.subtree(&self.znode);
        let mut tree = tree.map_err(|cause| refused(&cause, "finish it first"))?;
        tree.keep_subtree(&self.znode);
        let znodes = tree.znodes.len();
        if znodes == 0 {
            return Err(refused("there is no such persistent znode", "check --znode"));
        }
        for identity in tree.identities().into_iter().filter(|it| it.scheme == "x509") {
            print_message(&format!("note: an ACL needs a certificate for {}", identity.id));
        }
        tree.add_ancestors(&self.znode);
        std::fs::create_dir_all(&directory).map_err(|error| unwritable(&directory, error))?;
        let file = directory.join(format!("snapshot.{:x}", tree.last_zxid.0));
        let bytes = write(&file, &write_snapshot(&tree))?;
        let text = format!("{}: {znodes} znodes, {bytes} bytes", file.display());
        print(self.json, &json!({ "znodes": znodes, "bytes": bytes }), &text);
        Ok(Done::Yes)
    }
}

impl Prefix {
    pub(super) fn run(self) -> Result<Done, Failure> {
        let what = format!("export {}", self.prefix);
        let refused = |cause: &str, help| Failure::new(Kind::Refused, &what, cause, help);
        let part = download::<Store>("etcd", &what)?.part(self.prefix.as_bytes());
        let mut part = part.map_err(|cause| refused(&cause, "finish it first"))?;
        if part.keys() == 0 {
            return Err(refused("no key has this prefix", "check --prefix"));
        }
        let file = database(&mut part).map_err(|error| unwritable(&self.to, error))?;
        let bytes = write(&self.to, &file)?;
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
