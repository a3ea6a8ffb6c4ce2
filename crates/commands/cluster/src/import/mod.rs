//! `quorate import`: brings ZooKeeper (ZK-19), etcd (KV-8) or Redis data into a new cluster, or one
//! application's part of it into a running one.

mod complete;
mod etcd;
mod etcd_files;
mod etcd_live;
mod files;
mod live;
mod loading;
mod prefix;
mod redis;
mod redis_aof;
mod redis_data;
mod redis_follow;
mod redis_instance;
mod redis_source;
mod redis_sync;
mod redis_writes;
mod report;
mod subtree;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_cli::admin;
use quorate_cli::data_dir::{as_owner_of_all, explain_data_dir, random_id};
use quorate_cli::failure::{Done, Failure, Kind, print};
use quorate_cli::servers::listed_address;
use quorate_contracts::{ClusterId, GroupId, NodeId};
use quorate_etcd::store::Store;
use quorate_server::{Bootstrap, BootstrapError, REDIS_CHAIN, ZooCfg, absolute};
use quorate_zookeeper::command::Zxid;
use quorate_zookeeper::import::{Difference, ImportedTree, compare};
use quorate_zookeeper::tree::{StartPosition, Tree};
use serde_json::json;

use complete::Completeness;
use live::Source;
use loading::Sizes;
use report::Report;
use subtree::Subtree;

use crate::backup::Cluster;

pub(crate) use loading::{ETCD, Service, ZOOKEEPER};
pub(crate) use redis_data::{NAMED_KEYS_MAX, RedisData, count_keys, summary};
pub(crate) use redis_follow::Destination;
pub(crate) use report::NewCluster;
pub(crate) use subtree::subtree_path;

/// Import ZooKeeper, etcd or Redis data
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
#[command(after_help = "Examples:
  quorate import etcd --from etcd.db --to quorate-data/n1
  quorate import redis --from dump.rdb --instance cache")]
pub enum Import {
    /// Import ZooKeeper's data into a new cluster, or one subtree into a running one
    Zookeeper(Zookeeper),
    /// Import an etcd snapshot into a new cluster, or one prefix into a running one
    Etcd(etcd::Etcd),
    /// Import Redis' files or a running server into a new cluster or a new instance
    Redis(redis::Redis),
    /// Show the differences between two running ensembles
    Compare(Compare),
}

/// Import ZooKeeper's data into a new cluster, or one subtree into a running one
#[derive(Args)]
#[command(after_help = "Examples:
  quorate import zookeeper --from /var/lib/zookeeper --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data
  quorate import zookeeper --zoo-cfg /etc/zookeeper/conf/zoo.cfg --to quorate-data/n1      locate the files automatically
  quorate import zookeeper --from /var/lib/zookeeper --check 10.0.0.1:2181
  quorate import zookeeper --live 10.0.0.1:2181 --auth digest:super:secret --to quorate-data/n1
  quorate import zookeeper --from /var/lib/zookeeper --etcd etcd.db --to quorate-data/n1      import both into one cluster
  quorate import zookeeper --live 10.0.0.1:2181 --znode /kafka      into the running cluster

Stop the ensemble before using --from, or later writes will be missed. Without --to or --znode nothing is written, and
the report shows what would be imported.")]
pub(crate) struct Zookeeper {
    /// ZooKeeper dataDir containing the snapshots and logs
    #[arg(long, value_name = "DIR", required_unless_present_any = ["live", "zoo_cfg", "abort"], conflicts_with = "live")]
    from: Option<PathBuf>,

    /// ZooKeeper dataLogDir, if different from dataDir
    #[arg(long, value_name = "DIR", requires = "from")]
    log_from: Option<PathBuf>,

    /// Read dataDir and dataLogDir from this zoo.cfg file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "live"])]
    zoo_cfg: Option<PathBuf>,

    /// Import from a running ensemble over the client protocol
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = listed_address)]
    live: Vec<String>,

    /// With --live, let znodes with a TTL become persistent. The client protocol hides their TTL
    #[arg(long, requires = "live")]
    discard_ttls: bool,

    #[command(flatten)]
    part: Subtree,

    #[command(flatten)]
    completeness: Completeness,

    #[command(flatten)]
    sizes: Sizes,

    /// Also import this etcd snapshot (see `quorate import etcd --help`)
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,

    /// Also import this RDB file (see `quorate import redis --help`)
    #[arg(long, value_name = "FILE")]
    redis: Option<PathBuf>,

    /// Data directories to create, in node ID order
    #[arg(long, value_name = "DATA_DIR", num_args = 1..)]
    to: Vec<PathBuf>,

    /// Compare the imported data with a running ensemble
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = listed_address)]
    check: Vec<String>,

    /// Connect to the ensemble over TLS (see `quorate help credentials`)
    #[arg(long)]
    tls: bool,

    /// Authenticate to the ensemble with SCHEME:CREDENTIALS. Set QUORATE_ZK_AUTH instead to hide
    /// them from `ps`
    #[arg(long, value_name = "AUTH")]
    auth: Vec<String>,

    /// Start new zxids above this value (0x...). Use this if clients have seen zxids newer than the
    /// imported data
    #[arg(long, value_name = "ZXID", value_parser = zxid, default_value = "0x0")]
    zxid_above: Zxid,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Show the differences between two running ensembles
#[derive(Args)]
#[command(after_help = "Example:
  quorate import compare --source 10.0.0.1:2181 --with 127.0.0.1:2181

Ephemeral znodes, /zookeeper/config and quota usage counters are ignored. Exits with 1 if anything differs.")]
pub(crate) struct Compare {
    /// Ensemble that the data was imported from
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = listed_address, required = true)]
    source: Vec<String>,

    /// Ensemble to compare against the source
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = listed_address, required = true)]
    with: Vec<String>,

    /// Connect to both ensembles over TLS (see `quorate help credentials`)
    #[arg(long)]
    tls: bool,

    /// Authenticate to both ensembles with SCHEME:CREDENTIALS. Set QUORATE_ZK_AUTH instead to hide
    /// them from `ps`
    #[arg(long, value_name = "AUTH")]
    auth: Vec<String>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn zxid(text: &str) -> Result<Zxid, String> {
    let read = match text.strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    read.ok().filter(|zxid| *zxid >= 0).map(Zxid).ok_or("not a zxid; write it like 0x1a".to_owned())
}

impl Import {
    /// Whether the command needs no running cluster.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Zookeeper(it) => it.part.znode.is_none(),
            Self::Etcd(it) => it.part.prefix.is_none(),
            Self::Redis(it) => it.instance.is_none(),
            Self::Compare(_) => true,
        }
    }

    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        match self {
            Self::Zookeeper(zookeeper) => zookeeper.run(),
            Self::Etcd(etcd) => etcd.run(),
            Self::Redis(redis) => redis.run(),
            Self::Compare(compare) => compare.run(),
        }
    }
}

impl Zookeeper {
    fn run(self) -> Result<Done, Failure> {
        if let Some(from) = &self.part.znode {
            return self.load(from);
        }
        let (mut tree, mut report) = self.read()?;
        self.sizes.check(&ZOOKEEPER, None, tree.largest_znode())?;
        report.summary = tree.summary();
        let store =
            self.etcd.as_deref().map(|from| self.read_etcd(from, &mut report)).transpose()?;
        let redis = self.redis.as_deref().map(RedisData::read_file).transpose()?;
        report.lines.extend(redis.as_ref().map(RedisData::report_line));
        if let Err(lack) = self.completeness.check("import all writes", &report.lacks) {
            report.print(self.json);
            return Err(lack);
        }
        if let Some(flaw) = tree.flaw() {
            let help = "are these the newest snapshots and logs of one server?";
            return Err(Failure::new(Kind::BadInput, "import this tree", flaw, help));
        }
        if !self.check.is_empty() {
            let running =
                Source::open(&self.check, admin::tls(self.tls)?, &self.auth)?.read("/")?;
            report.differences = Some(compare(&running, &tree));
        }
        tree.last_zxid = tree.last_zxid.max(self.zxid_above);
        if !self.to.is_empty() {
            report.founded = Some(self.bootstrap(&tree, store, redis.map(|data| data.store))?);
        }
        report.print(self.json);
        let same = report.differences.is_none_or(|differences| differences.is_empty());
        Ok(if same { Done::Yes } else { Done::No })
    }

    fn load(&self, from: &str) -> Result<Done, Failure> {
        if self.part.abort {
            return ZOOKEEPER.abort(&Cluster::find()?, self.part.top(from), self.json, &|_| Ok(()));
        }
        let cluster = Cluster::find()?;
        let (mut tree, report) = self.read()?;
        self.completeness.check("import all writes", &report.lacks)?;
        self.sizes.check(&ZOOKEEPER, Some(&cluster), tree.largest_znode())?;
        tree.last_zxid = tree.last_zxid.max(self.zxid_above);
        self.part.load(&cluster, tree, from, self.json)
    }

    fn read(&self) -> Result<(ImportedTree, Report), Failure> {
        let named = self.zoo_cfg.as_deref().map(directories).transpose()?;
        let (from, log) = named.unwrap_or((self.from.clone(), self.log_from.clone()));
        let top = self.part.znode.as_deref().unwrap_or("/");
        match from {
            Some(directory) => files::read(&directory, log.as_deref(), top),
            None => self.copy(top),
        }
    }

    fn read_etcd(&self, from: &Path, report: &mut Report) -> Result<Store, Failure> {
        let found = etcd_files::read(from, None, "")?;
        self.sizes.check(&ETCD, None, found.store.largest_key(b""))?;
        report.keys = Some(etcd::summary(&found.store));
        report.lines.extend(found.lines);
        report.lacks.extend(found.lacks);
        Ok(found.store)
    }

    /// Copies a running ensemble, then reads it again to detect changes that would make the copy inconsistent.
    fn copy(&self, top: &str) -> Result<(ImportedTree, Report), Failure> {
        let source = Source::open(&self.live, admin::tls(self.tls)?, &self.auth)?;
        let tree = source.read(top)?;
        if !self.discard_ttls && source.accepts_ttls() {
            let cause =
                "the source has extendedTypesEnabled, and znodes with a TTL would never expire";
            let help = "import its files with --from, or add --discard-ttls; nothing was written";
            return Err(Failure::new(Kind::BadInput, "copy the tree", cause, help));
        }
        let changed = compare(&source.read(top)?, &tree);
        let mut report = Report::default();
        report.lines.push(format!("copied    {}", self.live.join(",")));
        if let Some(first) = changed.first() {
            let cause =
                format!("{} znodes changed meanwhile, such as {}", changed.len(), first.path);
            report.lacks.add(cause, "stop all writers, and try again");
        }
        Ok((tree, report))
    }

    fn bootstrap(
        &self,
        imported: &ImportedTree,
        mut store: Option<Store>,
        mut redis: Option<quorate_redis::Store>,
    ) -> Result<NewCluster, Failure> {
        let start_position = StartPosition::after(imported.last_zxid);
        let mut tree = Tree::bootstrap(imported, start_position).map_err(|flaw| {
            Failure::new(Kind::BadInput, "import this tree", flaw, "nothing was written")
        })?;
        let cluster = bootstrap_cluster(&self.to, Some(&mut tree), store.as_mut(), redis.as_mut())?;
        Ok(NewCluster {
            cluster,
            zxid: start_position.zxid,
            directories: self.to.iter().map(|path| absolute(path)).collect(),
            znodes: tree.znodes(),
            keys: store.as_ref().map_or(0, Store::keys),
        })
    }
}

/// Returns ZooKeeper's snapshot directory, and its log directory if that is separate.
fn directories(zoo_cfg: &Path) -> Result<(Option<PathBuf>, Option<PathBuf>), Failure> {
    let found = ZooCfg::directories(zoo_cfg).map_err(|error| {
        let what = format!("use the configuration {}", zoo_cfg.display());
        Failure::new(Kind::Config, what, error, "name the directories with --from and --log-from")
    })?;
    Ok((Some(found.0), found.1))
}

/// Creates data directories for nodes 1, 2, ... and initializes them with the given states. Returns
/// the new cluster's id.
fn bootstrap_cluster(
    directories: &[PathBuf],
    tree: Option<&mut Tree>,
    store: Option<&mut Store>,
    redis: Option<&mut quorate_redis::Store>,
) -> Result<u64, Failure> {
    create_cluster((1..).map(NodeId), directories, |new| {
        if let Some(tree) = tree {
            new.add(GroupId::COORDINATION, tree)?;
        }
        if let Some(store) = store {
            new.add(GroupId::KEY_VALUE, store)?;
        }
        if let Some(redis) = redis {
            new.add_chain(REDIS_CHAIN, redis)?;
        }
        Ok(())
    })
}

/// Creates the nodes' data directories with the states that `fill` adds. Returns the cluster's id.
pub(crate) fn create_cluster(
    ids: impl Iterator<Item = NodeId>,
    directories: &[PathBuf],
    fill: impl FnOnce(&mut Bootstrap) -> Result<(), BootstrapError>,
) -> Result<u64, Failure> {
    let what = "create a cluster";
    let cluster = random_id(what)?;
    let nodes: Vec<(NodeId, PathBuf)> = ids.zip(directories.to_vec()).collect();
    let write = || {
        let mut new = Bootstrap::begin(ClusterId(cluster), &nodes)?;
        fill(&mut new)?;
        new.seal()
    };
    as_owner_of_all(directories, || write().map_err(not_created))?;
    Ok(cluster)
}

/// Builds the failure to report if the directories of a new cluster cannot be written.
pub(crate) fn not_created(error: BootstrapError) -> Failure {
    let what = "create a cluster";
    match error {
        BootstrapError::DataDir(error) => explain_data_dir(what, error),
        error => {
            let help = "is there free space? remove the unfinished directories and try again";
            Failure::new(Kind::Data, what, error, help)
        }
    }
}

impl Compare {
    fn run(self) -> Result<Done, Failure> {
        let tls = admin::tls(self.tls)?;
        let source = Source::open(&self.source, tls.clone(), &self.auth)?.read("/")?;
        let found = Source::open(&self.with, tls, &self.auth)?.read("/")?;
        let differences = compare(&source, &found);
        let mut lines = Vec::from_iter(differences.iter().map(Difference::to_string));
        let znodes = source.znodes.len();
        let report = json!({"znodes": znodes, "differences": lines});
        lines.push(format!("{znodes} znodes, {} differences", differences.len()));
        print(self.json, &report, &lines.join("\n"));
        Ok(if differences.is_empty() { Done::Yes } else { Done::No })
    }
}
