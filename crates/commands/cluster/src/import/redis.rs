//! `quorate import redis`: reads Redis' files, or downloads an RDB file from a running server.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_cli::admin;
use quorate_cli::failure::{Done, Failure, Kind, json_paths, print, print_result};
use quorate_cli::servers::{Endpoints, address, next_step};
use quorate_client::is_distrust;
use quorate_keyspace::rdb::{Problem, ReadError, Reader, Record};
use quorate_keyspace::{Caller, DATABASES, Event, Reply, lookup};
use quorate_redis::Store;
use quorate_server::{RedisOptions, unix_ms};
use serde_json::json;

use super::redis_follow::Writes;
use super::redis_instance::file_input;
use super::report::founded_line;
use super::{bootstrap_cluster, redis_aof, redis_sync};
use crate::backup::Cluster;
use crate::instance::{Load, Origin, Size, instance_name};

/// Import Redis' files or a running server into a new cluster or a new instance
#[derive(Args)]
#[command(after_help = "Examples:
  quorate import redis --from /var/lib/redis/dump.rdb --to quorate-data/n1 quorate-data/n2 quorate-data/n3
  quorate up --dir quorate-data
  quorate import redis --live 10.0.0.1:6379 --to quorate-data/n1
  quorate import redis --live 10.0.0.1:6379 --follow --to quorate-data/n1
  quorate import redis --from dump.rdb --instance cache                       into a running cluster
  quorate import redis --from a.rdb b.rdb c.rdb --instance big --shards 4     the primaries of a Redis Cluster

Stop all writers first, or use --follow. Each key keeps its database number and expiry time. Function libraries are imported, but users,
settings and cached scripts are not. Without --to or --instance nothing is written, and the report shows what would be imported.")]
pub(crate) struct Redis {
    /// RDB file, as written by SAVE or `redis-cli --rdb`; or an *.aof file, or an appendonlydir.
    /// --instance takes several
    #[arg(long, value_name = "FILE", num_args = 1.., required_unless_present = "live", conflicts_with_all = ["live", "tls"])]
    from: Vec<PathBuf>,

    /// Import from a running server using SYNC. To authenticate, set REDISCLI_AUTH (password) and
    /// QUORATE_REDIS_USER (user name)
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

    /// Admin address of any running node, for --instance [default: one of --cluster, or 127.0.0.1:8080]
    #[arg(
        long,
        hide = true,
        value_name = "HOST:PORT",
        requires = "instance",
        conflicts_with = "to"
    )]
    admin: Option<String>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Redis {
    pub(super) fn run(self) -> Result<Done, Failure> {
        self.size.require_instance(self.instance.as_deref())?;
        if let Some(name) = &self.instance {
            return self.load_instance(name);
        }
        let mut data = match &self.from[..] {
            [] => {
                let (mut data, writes) = self.copy()?;
                if let Some(writes) = writes {
                    writes.follow(&mut data, None)?;
                    data.drop_expired();
                }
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
        if self.json {
            let report = json!({
                "keys": count_keys(&data.store), "libraries": data.libraries(), "expired": data.expired,
                "ignored_modules": data.modules,
                "cluster": cluster, "directories": json_paths(&self.to),
            });
            print_result(&report.to_string());
        } else {
            print_result(&data.report_line());
            cluster.iter().for_each(|cluster| print_result(&founded_line(cluster, &self.to)));
        }
        Ok(Done::Yes)
    }

    fn load_instance(&self, name: &str) -> Result<Done, Failure> {
        let cluster = Cluster::find(self.admin.as_deref())?;
        let (mut copy, writes) = self.live.is_some().then(|| self.copy()).transpose()?.unzip();
        let inputs = match &copy {
            Some(copy) => vec![copy.as_input(self.live.clone().unwrap_or_default())],
            None => self.from.iter().map(|path| file_input(path)).collect::<Result<_, _>>()?,
        };
        let mut options = RedisOptions::default();
        self.size.apply(&mut options);
        let load = Load {
            name,
            options,
            inputs,
            is_memory_given: self.size.maxmemory.is_some(),
            origin: Origin::Import,
            settings: Vec::new(),
            users: Vec::new(),
        };
        let mut filled = load.send(&cluster)?;
        if let Some((copy, writes)) = copy.as_mut().zip(writes.flatten()) {
            writes.follow(copy, Some(&mut filled))?;
            copy.drop_expired();
            filled.check_against(copy.store.keyspace())?;
        }
        let loaded = filled.open()?;
        // Freeing millions of keys would prolong the cut-over.
        std::mem::forget(copy);
        print(self.json, &loaded.json(), &loaded.text());
        Ok(Done::Yes)
    }

    /// Reads the server's data. With --follow, its later writes come too.
    fn copy(&self) -> Result<(RedisData, Option<Writes>), Failure> {
        let server = Endpoints {
            addresses: self.live.iter().cloned().collect(),
            tls: admin::tls(self.tls)?,
        };
        let what = format!("copy {}", server.address(0));
        let mut source = redis_sync::start(&server, self.follow).map_err(|error| {
            let help = "is the server running, and does it allow SYNC? put its password in REDISCLI_AUTH, and add --tls if it uses TLS";
            Failure::new(Kind::Unreachable, &what, &error, next_step(is_distrust(&error), help))
        })?;
        if !self.follow {
            let now_ms = unix_ms().cast_signed();
            return Ok((RedisData::read(source, &what, Kind::Unreachable, now_ms)?, None));
        }
        // The source says when a key expires. Until then, it may still extend the key's life.
        let past_ms = unix_ms().cast_signed() - CLOCK_SKEW_MAX_MS;
        let data = RedisData::read(&mut source, &what, Kind::Unreachable, past_ms)?;
        Ok((data, Some(Writes::start(server, source))))
    }
}

/// How far the source's clock may be behind this host's.
const CLOCK_SKEW_MAX_MS: i64 = 3_600_000;
/// How many keys an error names.
pub(crate) const NAMED_KEYS_MAX: usize = 20;

/// Counts the keys in all databases.
pub(crate) fn count_keys(store: &Store) -> usize {
    store.keyspace().stats().databases.iter().map(|(_, keys, _)| keys).sum()
}

/// The contents of an RDB file.
#[derive(Default)]
pub(crate) struct RedisData {
    pub(crate) store: Store,
    expired: usize,
    /// The modules that have stored something apart from keys.
    pub(super) modules: BTreeSet<String>,
    pub(super) now_ms: i64,
    /// The events of the last command.
    pub(crate) events: Vec<Event>,
}

impl RedisData {
    /// An empty keyspace, in which commands run at this time.
    pub(crate) fn at(now_ms: i64) -> Self {
        let mut data = Self { now_ms, ..Self::default() };
        data.store.keyspace_mut().upgrade();
        data
    }

    pub(super) fn read_file(path: &Path) -> Result<Self, Failure> {
        if redis_aof::is_append_only(path) {
            let mut data = redis_aof::replay(path)?;
            data.drop_expired();
            return Ok(data);
        }
        let what = format!("import {}", path.display());
        let mut file = open(path)?;
        let data = Self::read(&mut file, &what, Kind::Data, unix_ms().cast_signed())?;
        require_end(file, &what).map(|()| data)
    }

    pub(super) fn read(
        source: impl Read,
        what: &str,
        if_unreadable: Kind,
        now_ms: i64,
    ) -> Result<Self, Failure> {
        let mut data = Self::at(now_ms);
        let mut refused = Vec::new();
        for record in Reader::new(source) {
            let record = record.map_err(|error| explain(&error, what, if_unreadable))?;
            refused.extend(data.add(record).err());
            if refused.len() > NAMED_KEYS_MAX {
                refused[NAMED_KEYS_MAX] = "and more".into();
                break;
            }
        }
        if refused.is_empty() {
            return Ok(data);
        }
        Err(Failure::new(Kind::BadInput, what, refused.join("; "), IF_UNSUPPORTED))
    }

    fn drop_expired(&mut self) {
        let before = count_keys(&self.store);
        self.store.keyspace_mut().expire(unix_ms().cast_signed(), usize::MAX, &mut Vec::new());
        self.expired += before - count_keys(&self.store);
    }

    fn add(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Key { deadline_ms: Some(deadline_ms), .. } if deadline_ms <= self.now_ms => {
                self.expired += 1
            }
            Record::Key { db, key, deadline_ms, payload } => {
                let deadline = deadline_ms.unwrap_or(0).to_string();
                self.execute(db, &[b"RESTORE", &key, deadline.as_bytes(), &payload, b"ABSTTL"])
                    .map_err(|error| format!("key \"{}\": {error}", key.escape_ascii()))?;
            }
            Record::ModuleKey { key, module } => {
                return Err(format!("key \"{}\": {}", key.escape_ascii(), Problem::Module(module)));
            }
            Record::ModuleState(module) => _ = self.modules.insert(module),
            Record::Library(code) => {
                self.execute(0, &[b"FUNCTION", b"LOAD", &code])
                    .map_err(|error| format!("a function library: {error}"))?;
            }
        }
        Ok(())
    }

    pub(crate) fn execute(&mut self, db: usize, args: &[&[u8]]) -> Result<(), String> {
        self.call(db, args).map(drop)
    }

    /// Returns the encoded reply.
    pub(crate) fn call(&mut self, db: usize, args: &[&[u8]]) -> Result<Vec<u8>, String> {
        if db >= DATABASES {
            return Err(format!(
                "it is in database {db}, and Quorate has only 0 to {}",
                DATABASES - 1
            ));
        }
        let mut caller = Caller { db, user: "default", now_ms: self.now_ms, may_block: false };
        let mut reply = Reply::default();
        self.events.clear();
        self.store.keyspace_mut().run(
            &mut caller,
            lookup(args)?,
            args,
            &mut reply,
            &mut self.events,
        );
        match reply.bytes.trim_ascii_end() {
            [b'-', error @ ..] => Err(String::from_utf8_lossy(error).into()),
            _ => Ok(reply.bytes),
        }
    }

    fn libraries(&self) -> usize {
        self.store.keyspace().records().take_while(|it| matches!(it, Record::Library(_))).count()
    }

    pub(super) fn report_line(&self) -> String {
        summary(count_keys(&self.store), self.libraries(), self.expired, &self.modules)
    }
}

/// The line that reports what was read.
pub(crate) fn summary(
    keys: usize,
    libraries: usize,
    expired: usize,
    modules: &BTreeSet<String>,
) -> String {
    let modules = modules.iter().map(|name| format!("; the state of module {name} dropped"));
    format!(
        "redis     {keys} keys, {libraries} function libraries; {expired} expired keys dropped{}",
        modules.collect::<String>()
    )
}

pub(super) fn open(path: &Path) -> Result<BufReader<File>, Failure> {
    File::open(path).map(BufReader::new).map_err(|error| {
        let help = "give an RDB file, such as /var/lib/redis/dump.rdb";
        Failure::new(Kind::Data, format!("import {}", path.display()), error, help)
    })
}

/// Fails if anything follows the RDB data that has been read.
pub(super) fn require_end(file: BufReader<File>, what: &str) -> Result<(), Failure> {
    if file.bytes().next().is_some() {
        let help = "is it an append-only file? its name must then end in .aof";
        return Err(Failure::new(Kind::BadInput, what, "more data follows its RDB part", help));
    }
    Ok(())
}

pub(super) const IF_UNSUPPORTED: &str =
    "change or delete this data in Redis, and try again; nothing was written";

pub(super) fn explain(error: &ReadError, what: &str, if_unreadable: Kind) -> Failure {
    let (kind, help) = match error.problem {
        Problem::Io(_) => (if_unreadable, "check the source, and try again; nothing was written"),
        Problem::Module(_) | Problem::Unsupported(_) => (Kind::BadInput, IF_UNSUPPORTED),
        Problem::Version(_) => {
            (Kind::BadInput, "copy the keys with a client instead; nothing was written")
        }
        _ => (Kind::BadInput, "`redis-cli --rdb FILE` saves a new copy; nothing was written"),
    };
    Failure::new(kind, what, error, help)
}
