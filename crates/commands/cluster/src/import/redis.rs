//! `quorate import redis`: reads Redis' files, or downloads an RDB file from a running server.

use std::fs::File;
use std::io::{BufReader, Seek};
use std::path::PathBuf;

use clap::Args;
use quorate_cli::admin;
use quorate_cli::failure::{Done, Failure, Kind, json_paths, print};
use quorate_cli::servers::{Endpoints, address};
use quorate_server::RedisOptions;
use serde_json::{Value, json};

use super::bootstrap_cluster;
use super::complete::Completeness;
use super::redis_data::{RedisData, count_keys};
use super::redis_follow::Follower;
use super::redis_instance::{file_input, rdb_input};
use super::redis_source::Source;
use super::redis_sync::{download, unreachable};
use super::report::founded_line;
use crate::backup::Cluster;
use crate::instance::{Load, Origin, SHARDS_MAX, Size, instance_name};

/// Import Redis' files or a running server into a new cluster or a new instance
#[derive(Args)]
#[command(after_help = "Examples:
  quorate import redis --from /var/lib/redis/dump.rdb --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data
  quorate import redis --live 10.0.0.1:6379 --to quorate-data/n1
  quorate import redis --live 10.0.0.1:6379 --follow --to quorate-data/n1
  quorate import redis --from dump.rdb --instance cache                       into a running cluster
  quorate import redis --from a.rdb b.rdb c.rdb --instance big --shards 4     the primaries of a Redis Cluster
  quorate import redis --live 10.0.0.1:7000 --follow --instance big           all of a running Redis Cluster

Stop all writers first, or use --follow. Each key keeps its database number and expiry time. Function libraries are imported, but users,
settings and cached scripts are not. Without --to or --instance nothing is written, and the report shows what would be imported.")]
pub(crate) struct Redis {
    /// RDB file, as written by SAVE or `redis-cli --rdb`; or an *.aof file, or an appendonlydir.
    /// --instance takes several
    #[arg(long, value_name = "FILE", num_args = 1.., required_unless_present = "live", conflicts_with_all = ["live", "tls"])]
    from: Vec<PathBuf>,

    /// Import from a running server, or from all primaries of its Redis Cluster. To authenticate, set
    /// REDISCLI_AUTH (password) and QUORATE_REDIS_USER (user name)
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    live: Option<String>,

    /// Keep applying the --live server's writes. Stop its writers and press Enter to finish
    #[arg(long, conflicts_with = "from")]
    follow: bool,

    /// Connect to the --live server over TLS (see `quorate help credentials`)
    #[arg(long)]
    tls: bool,

    /// Data directories to create, in node ID order
    #[arg(long, value_name = "DATA_DIR", num_args = 1..)]
    to: Vec<PathBuf>,

    /// Create an instance with this name in a running cluster, and load the data into it
    #[arg(long, value_name = "NAME", value_parser = instance_name)]
    // With `--tls`, the source would be sent the token of the cluster's user.
    #[arg(conflicts_with_all = ["to", "tls"])]
    pub(super) instance: Option<String>,

    #[command(flatten)]
    size: Size,

    #[command(flatten)]
    completeness: Completeness,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The data downloaded from a running source.
struct Live {
    source: Source,
    /// The address and the RDB file of each server.
    files: Vec<(String, File)>,
    follower: Option<Follower>,
}

impl Redis {
    pub(super) fn run(self) -> Result<Done, Failure> {
        self.size.require_instance(self.instance.as_deref())?;
        match &self.instance {
            Some(name) => self.load_instance(name),
            None => self.found_cluster(),
        }
    }

    fn found_cluster(&self) -> Result<Done, Failure> {
        let mut source = None;
        let mut data = match &self.from[..] {
            [] => {
                let live = self.download()?;
                let mut data = RedisData::new();
                for (address, file) in &live.files {
                    data.read(from_start(file)?, &format!("copy {address}"))?;
                }
                if let Some(follower) = live.follower {
                    follower.follow(&live.source, self.completeness, &mut data)?;
                }
                data.drop_expired();
                source = Some(live.source);
                data
            }
            [path] => RedisData::read_file(path)?,
            _ => {
                let cause = "only an instance takes several files";
                return Err(Failure::new(Kind::Usage, "import them", cause, "add --instance NAME"));
            }
        };
        let found = || bootstrap_cluster(&self.to, None, None, Some(&mut data.store));
        let cluster = (!self.to.is_empty()).then(found).transpose()?.map(|id| format!("{id:x}"));
        let report = json!({
            "keys": count_keys(&data.store), "libraries": data.libraries().count(),
            "expired": data.expired, "ignored_modules": data.modules,
            "cluster": cluster, "directories": json_paths(&self.to),
        });
        let mut lines = vec![data.report_line()];
        lines.extend(cluster.map(|cluster| founded_line(&cluster, &self.to)));
        Ok(self.report(source.as_ref(), report, lines.join("\n")))
    }

    fn load_instance(&self, name: &str) -> Result<Done, Failure> {
        let cluster = Cluster::find()?;
        let mut live = self.live.is_some().then(|| self.download()).transpose()?;
        let follower = live.as_mut().and_then(|live| live.follower.take());
        let mut options = RedisOptions::default();
        let mut inputs =
            self.from.iter().map(|it| file_input(it)).collect::<Result<Vec<_>, _>>()?;
        if let Some(Live { source, files, .. }) = &live {
            // The application's cluster clients need an instance with shards.
            options.shards = source.is_cluster().then_some(files.len().min(SHARDS_MAX));
            inputs
                .extend(files.iter().map(|(at, file)| rdb_input(at.clone(), || from_start(file))));
        }
        self.size.apply(&mut options);
        let load = Load {
            name,
            options,
            inputs,
            is_memory_given: self.size.maxmemory.is_some(),
            origin: if self.follow { Origin::Followed } else { Origin::Import },
            settings: Vec::new(),
            users: Vec::new(),
        };
        let mut filled = load.send(&cluster)?;
        let source = live.map(|live| live.source);
        if let Some((follower, source)) = follower.zip(source.as_ref()) {
            follower.follow(source, self.completeness, &mut filled)?;
        }
        let loaded = filled.open()?;
        Ok(self.report(source.as_ref(), loaded.json(), loaded.text()))
    }

    /// Identifies the source, and downloads from all its servers at once.
    fn download(&self) -> Result<Live, Failure> {
        let addresses = self.live.iter().cloned().collect();
        let source =
            Source::identify(Endpoints { addresses, tls: admin::tls(self.tls)? }, self.follow)?;
        if self.follow {
            // Run the checks of the cut-over early, so that they do not fail after the whole copy.
            source.ends(self.completeness)?;
        }
        let mut files = Vec::new();
        let mut streams = Vec::new();
        std::thread::scope(|scope| {
            let all = source.servers.iter().map(|server| &server.endpoints);
            let threads =
                Vec::from_iter(all.map(|at| (at, scope.spawn(|| download(at, self.follow)))));
            for (server, thread) in threads {
                let downloaded = thread.join().expect("a download does not panic");
                let (file, writes) = downloaded.map_err(|error| unreachable(server, &error))?;
                files.push((server.address(0).into(), file));
                streams.push(writes);
            }
            source.check_slots()
        })?;
        Ok(Live { source, files, follower: self.follow.then(|| Follower::start(streams)) })
    }

    fn report(&self, source: Option<&Source>, mut report: Value, mut text: String) -> Done {
        if let Some(Source { description, .. }) = source {
            report["source"] = description.as_str().into();
            text = format!("source    {description}\n{text}");
        }
        print(self.json, &report, &text);
        Done::Yes
    }
}

fn from_start(mut file: &File) -> Result<BufReader<&File>, Failure> {
    let failed = |error| Failure::new(Kind::Data, "read a temporary file", error, "try again");
    file.rewind().map(|()| BufReader::new(file)).map_err(failed)
}
