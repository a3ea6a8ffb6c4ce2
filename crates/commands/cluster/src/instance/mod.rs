//! Creates a Redis instance in a running cluster, and loads data into it as a client.
//!
//! The data is read twice. The first pass checks and measures it, before anything is created. The
//! instance is then marked as loading, which keeps applications out until all keys are counted.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the steps |
//! | `size` | the options `--shards` and `--maxmemory` |
//! | `census` | the first pass |
//! | `requests` | the requests to the admin port |
//! | `batches` | the writes for each shard |
//! | `loader` | the connection to the Redis port |

mod batches;
mod census;
mod loader;
mod requests;
mod size;

use std::time::{Duration, Instant};

use quorate_cli::data_dir::random_id;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::request::WithJson;
use quorate_cli::terminal::bytes;
use quorate_contracts::Feature;
use quorate_keyspace::rdb::{Record, rewrite};
use quorate_keyspace::{Keyspace, Replayed};
use quorate_server::redis_api::InstanceReply;
use quorate_server::{RedisInstance, RedisOptions, redis_api, unix_ms};
use serde_json::{Value, json};

use crate::backup::{Cluster, explain};
use crate::import::{Destination, summary};
use crate::redis_resharding;
use batches::Batches;
use census::Census;
use loader::{Loader, PAUSE, TIMEOUT};
pub(crate) use requests::instance_name;
pub(crate) use size::{SHARDS_MAX, Size};

/// The name of the Redis that every cluster has.
pub(crate) const DEFAULT: &str = "default";
/// The maximum amount of data in one command. Even the smallest shard has this much headroom above its
/// `maxmemory`.
const PART_BYTES: usize = 256 << 10;
/// How long a higher `maxmemory` may take to reach the shards.
const GROWTH_TIME: Duration = Duration::from_secs(3);
const MIB: u64 = 1 << 20;
/// These settings decide the encodings, and so the memory, of the values that are loaded.
const ENCODING_SETTINGS: [&str; 5] = ["hash-", "set-", "zset-", "hll-", "stream-"];

pub(crate) type Visitor<'a> = dyn FnMut(Record) -> Result<(), Failure> + 'a;
type Read<'a> = dyn Fn(&mut Visitor) -> Result<(), Failure> + 'a;

/// A file or a shard.
pub(crate) struct Input<'a> {
    pub(crate) name: String,
    /// Visits all records, from the start.
    pub(crate) read: Box<Read<'a>>,
}

/// An instance to create, and what to load into it.
pub(crate) struct Load<'a> {
    pub(crate) name: &'a str,
    /// The body of the request that creates it.
    pub(crate) options: RedisOptions,
    /// Whether the operator has chosen the `maxmemory` in the options.
    pub(crate) is_memory_given: bool,
    pub(crate) inputs: Vec<Input<'a>>,
    pub(crate) origin: Origin,
    /// Values for `CONFIG SET`.
    pub(crate) settings: Vec<(&'static str, String)>,
    /// The names and rules of ACL users.
    pub(crate) users: Vec<(String, Vec<Vec<u8>>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// An import. Anything doubtful is refused, because the operator can still fix the source.
    Import,
    /// An import that is followed by the source's later writes.
    Followed,
    /// A restore. A backup cannot be fixed, so the load adapts where it can, and reports each adaptation.
    Backup,
}

/// An instance that has its keys, and is still marked as loading.
pub(crate) struct Filled<'a> {
    cluster: &'a Cluster,
    loader: Loader,
    batches: Batches,
    loaded: Loaded,
    policy: Option<String>,
    may_grow: bool,
}

/// An instance that has been loaded.
pub(crate) struct Loaded {
    name: String,
    census: Census,
    /// The instance as the admin port describes it.
    instance: RedisInstance,
    /// The instance's password. It has one only in a cluster without users.
    password: Option<String>,
    /// The items other than keys and libraries that the instance refused, each with the reason.
    pub(crate) left_out: Vec<String>,
}

impl<'a> Input<'a> {
    pub(crate) fn of_keyspace(name: String, keyspace: &'a Keyspace) -> Self {
        Self { name, read: Box::new(|visit| keyspace.records().try_for_each(visit)) }
    }
}

impl Load<'_> {
    pub(crate) fn run(self, cluster: &Cluster) -> Result<Loaded, Failure> {
        self.send(cluster)?.open()
    }

    /// Creates and fills the instance, but admits no application yet.
    pub(crate) fn send(mut self, cluster: &Cluster) -> Result<Filled<'_>, Failure> {
        let what = self.what();
        let failed = |fault| explain(&what, fault);
        if !cluster.survey.nodes().any(|node| Feature::SixthRelease.is_on(node.cluster_level)) {
            let help = "finish the upgrade first, or use the command of the older build";
            return Err(Failure::new(Kind::Refused, what, "the cluster is below level 15", help));
        }
        let batches = Batches::new(random_id(&what)? >> 1, self.options.shards);
        cluster.check_name_is_free(self.name, self.origin).map_err(failed)?;
        let mut loader = Loader::new(cluster, self.name)?;
        let census = Census::take(&self, cluster.time_ms().cast_signed())?;
        let needed = census.memory_needed(self.shards().unwrap_or(1));
        self.fit_memory(needed)?;
        self.fit_replicas(cluster);
        // The eviction policy is set last, so that no key is evicted during the load.
        let policy = self.options.policy.take();
        self.options.loading = Some(true);
        let created = self.create(cluster, &mut loader)?;
        let loaded = Loaded {
            name: self.name.into(),
            census,
            instance: created.instance,
            password: created.password,
            left_out: Vec::new(),
        };
        let may_grow = self.options.maxmemory.is_none();
        let mut filled = Filled { cluster, loader, batches, loaded, policy, may_grow };
        filled.make_room(needed + needed / 2)?;
        self.fill(&mut filled)?;
        filled.loaded.left_out = self.configure(&mut filled.loader)?;
        Ok(filled)
    }

    /// Returns an empty instance that is marked as loading.
    fn create(&self, cluster: &Cluster, loader: &mut Loader) -> Result<InstanceReply, Failure> {
        let failed = |fault| explain(&self.what(), fault);
        if self.name != DEFAULT {
            if let Some(unfinished) = cluster.delete_unfinished(self.name).map_err(failed)? {
                loader.wait_until_deleted(unfinished.options.password.as_deref())?;
            }
            return cluster.create_instance(self.name, &self.options).map_err(failed);
        }
        // `default` cannot be deleted, so the keys of an unfinished load are flushed instead.
        let is_unfinished = cluster.has_default_moved().map_err(failed)?;
        let mut moved = cluster.move_default(&self.options).map_err(failed)?;
        if moved.instance.change.is_some() {
            moved.instance = redis_resharding::follow(&cluster.survey, &moved.instance)?;
        }
        if is_unfinished {
            loader.log_in(moved.password.as_deref())?;
            loader.call("the keys of the last try", &["FLUSHALL"])?;
            loader.call("the libraries of the last try", &["FUNCTION", "FLUSH"])?;
        }
        Ok(moved)
    }

    fn what(&self) -> String {
        format!("load the Redis instance {}", self.name)
    }

    fn shards(&self) -> Option<u64> {
        self.options.shards.map(|count| count as u64)
    }

    fn encoding_settings(&self) -> impl Iterator<Item = &(&'static str, String)> {
        let is_encoding = |name: &str| ENCODING_SETTINGS.iter().any(|it| name.starts_with(it));
        self.settings.iter().filter(move |(name, _)| is_encoding(name))
    }

    /// Handles a `maxmemory` that is too small for the data. A value from a backup is raised, and one that
    /// the operator gave is refused.
    fn fit_memory(&mut self, needed: u64) -> Result<(), Failure> {
        let Some(limit) = self.options.maxmemory.filter(|it| *it < needed) else {
            return Ok(());
        };
        let raised = needed.next_multiple_of(MIB);
        if self.is_memory_given {
            let cause = format!("the keys do not fit into {}", bytes(limit));
            let help = format!("give --maxmemory at least {}M; nothing was created", raised / MIB);
            return Err(Failure::new(Kind::BadInput, self.what(), cause, help));
        }
        // A full cache is slightly above its limit.
        print_message(&format!(
            "{}: maxmemory is raised to {}M, so that all keys fit",
            self.name,
            raised / MIB
        ));
        self.options.maxmemory = Some(raised);
        Ok(())
    }

    /// Adapts the number of replicas, because a backup can be restored into a smaller cluster.
    fn fit_replicas(&mut self, cluster: &Cluster) {
        let nodes = cluster.survey.cluster.members.len() + cluster.survey.cluster.workers.len();
        if self.options.replicas > Some(nodes as u32) {
            print_message(&format!(
                "{}: the replicas are lowered to {nodes}, the number of nodes",
                self.name
            ));
            self.options.replicas = Some(nodes as u32);
        }
    }

    fn fill(&self, to: &mut Filled) -> Result<(), Failure> {
        to.loader.log_in(to.loaded.password.as_deref())?;
        for (name, value) in self.encoding_settings() {
            to.loader.call(name, &["CONFIG", "SET", name, value])?;
        }
        let at_ms = unix_ms().cast_signed();
        for code in to.loaded.census.libraries.clone() {
            to.write(&Replayed { db: 0, at_ms, args: vec![b"FUNCTION", b"LOAD", &code] })?;
        }
        for input in &self.inputs {
            (input.read)(&mut |record| {
                let Record::Key { db, key, deadline_ms, payload } = record else { return Ok(()) };
                let mut sent = Ok(());
                if to.loaded.census.is_live(deadline_ms) {
                    let rewritten = rewrite(&key, deadline_ms, payload, PART_BYTES, &mut |args| {
                        if sent.is_ok() {
                            sent = to.write(&Replayed { db, at_ms, args });
                        }
                    });
                    rewritten.map_err(|cause| to.loader.failure(Kind::BadInput, cause))?;
                }
                sent
            })?;
        }
        if to.flush()? != to.loaded.census.keys {
            return Err(to.loader.failure(Kind::Data, "the input has changed while it was read"));
        }
        Ok(())
    }

    /// Returns the settings and users that the instance has refused.
    fn configure(&self, loader: &mut Loader) -> Result<Vec<String>, Failure> {
        let settings = self.settings.iter().map(|(name, value)| {
            (format!("the setting {name}"), ["CONFIG", "SET", name, value].map(Vec::from).to_vec())
        });
        let users = self.users.iter().map(|(name, rules)| {
            let start = ["ACL", "SETUSER", name, "reset"].map(Vec::from);
            (format!("the ACL user {name}"), [&start[..], rules].concat())
        });
        let mut left_out = Vec::new();
        for (subject, command) in settings.chain(users) {
            if let Err(cause) = loader.try_call(&command)? {
                left_out.push(format!("{subject} of {}: {cause}", self.name));
            }
        }
        Ok(left_out)
    }
}

impl Filled<'_> {
    fn change(&mut self, options: &RedisOptions) -> Result<(), Failure> {
        let name = &self.loaded.name;
        self.cluster.members.avoid_silent();
        let changed = self.cluster.members.ask(redis_api::CHANGE.at(name).json(options));
        let failed = |fault| explain(&format!("load the Redis instance {name}"), fault);
        self.loaded.instance = changed.map_err(failed)?.instance;
        Ok(())
    }

    /// Raises a `maxmemory` that the operator has not chosen.
    fn make_room(&mut self, bytes: u64) -> Result<(), Failure> {
        if !self.may_grow || self.loaded.instance.maxmemory >= bytes {
            return Ok(());
        }
        let maxmemory = Some(bytes.next_multiple_of(MIB));
        let grown = self.change(&RedisOptions { maxmemory, ..Default::default() });
        grown.map_err(|it| self.loader.failure(it.kind(), it.cause()))
    }

    /// Clears the loading mark, so that applications can use the instance.
    pub(crate) fn open(mut self) -> Result<Loaded, Failure> {
        self.loaded.census.keys = self.flush()?;
        self.batches.end();
        self.flush()?;
        let policy = self.policy.take();
        self.change(&RedisOptions { loading: Some(false), policy, ..Default::default() })?;
        Ok(self.loaded)
    }
}

impl Destination for Filled<'_> {
    fn write(&mut self, write: &Replayed) -> Result<(), Failure> {
        if let Err(cause) = self.batches.add(write) {
            return Err(self
                .loader
                .failure(Kind::BadInput, format!("{}: {cause}", write.summary())));
        }
        if self.batches.is_full() { self.flush().map(drop) } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<u64, Failure> {
        let needed = self.batches.memory_needed();
        if needed + needed / 4 > self.loaded.instance.maxmemory {
            self.make_room(needed + needed / 2)?;
        }
        let began = Instant::now();
        let mut grown_at = began;
        loop {
            let replies = self.loader.exchange(&self.batches.requests())?;
            match self.batches.confirm(replies) {
                Ok(()) => return Ok(self.batches.keys()),
                Err(error) if error.starts_with("OOM") && began.elapsed() < TIMEOUT / 3 => {}
                Err(error) => return Err(self.loader.failure(Kind::Refused, error)),
            }
            // A small write such as `COPY` can need much more than the estimate.
            if grown_at.elapsed() > GROWTH_TIME {
                self.make_room(2 * self.loaded.instance.maxmemory)?;
                grown_at = Instant::now();
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn leftover(&self) -> &'static str {
        "the instance stays closed"
    }
}

impl Loaded {
    pub(crate) fn json(&self) -> Value {
        let Census { keys, expired, libraries, modules, .. } = &self.census;
        json!({
            "instance": self.instance, "password": self.password, "keys": keys, "expired": expired,
            "libraries": libraries.len(), "ignored_modules": modules,
        })
    }

    pub(crate) fn text(&self) -> String {
        let Self { name, census, .. } = self;
        let summary = summary(
            census.keys as usize,
            census.libraries.len(),
            census.expired as usize,
            &census.modules,
        );
        let login = match &self.password {
            Some(password) => format!("log in as {name}, with the password {password}"),
            None if name == DEFAULT => "users need the grant redis".into(),
            None => format!("users need the grant redis@{name}"),
        };
        let memory = bytes(self.instance.maxmemory);
        format!("{summary}\nloaded    instance {name}, with a maxmemory of {memory}; {login}")
    }
}
