//! `quorate redis`: creates, lists, changes and deletes Redis instances.

use std::io::{IsTerminal, stdin};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, Kind, print, print_message};
use quorate_cli::nodes::admin_addresses;
use quorate_cli::request::{self, WithJson};
use quorate_cli::target::{Api, Survey};
use quorate_cli::terminal::{Table, bytes, colours, counted, left, right};
use quorate_cli::units::parse_size;
use quorate_cli::waiting::announce_if_slow;
use quorate_contracts::NodeId;
use quorate_contracts::admin::Call;
use quorate_management::api::users;
use quorate_runtime::cluster::users::{Grant, check_name};
use quorate_server::health::{Shard, shards};
use quorate_server::redis_api::{self as api, Deleted, InstanceReply};
use quorate_server::{REDIS_CHAIN, RedisInstance, RedisOptions, RedisState, ServicesStatus};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::instance::DEFAULT;
use crate::redis_resharding::{self, parse_shards};

/// How long `create` waits for an instance to take writes, and how often it asks the nodes.
const START_WAIT: Duration = Duration::from_secs(30);
const START_POLL: Duration = Duration::from_millis(50);

/// Create and manage Redis instances, one for each application
#[derive(Args)]
#[command(after_help = "Examples:
  quorate redis create cache --maxmemory 2G --policy allkeys-lru --durability memory
  quorate user add shop --grant redis@cache
  quorate redis list")]
pub struct Redis {
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,

    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Create an instance, and wait until it takes writes
    #[command(after_help = "Examples:
  quorate redis create queue
  quorate redis create sessions --maxmemory 40G --shards 8")]
    Create {
        #[command(flatten)]
        settings: Settings,
        /// What an acknowledged write survives; fixed at creation [default: always]
        #[arg(long, value_parser = ["always", "everysec", "memory"], ignore_case = true)]
        durability: Option<String>,
        /// Speak Redis Cluster's protocol, with this many chains
        #[arg(long, value_name = "N")]
        shards: Option<usize>,
    },
    /// List the instances
    #[command(after_help = "Example:\n  quorate redis list --json")]
    List,
    /// Change an instance while it serves
    #[command(after_help = "Examples:
  quorate redis set cache --maxmemory 4G
  quorate redis set sessions --maxmemory 80G --shards 16")]
    Set {
        #[command(flatten)]
        settings: Settings,
        /// Fixed at creation. It is accepted here so that the refusal can say what to do
        #[arg(long, hide = true)]
        durability: Option<String>,
        /// Move the keys to this many new shards, or `none`. The change goes on if the command ends, and the
        /// present number cancels it
        #[arg(long, value_name = "N", value_parser = parse_shards)]
        shards: Option<usize>,
        /// Give the instance shards although its clients have lately sent commands that cross slots
        #[arg(long, requires = "shards")]
        force: bool,
    },
    /// Print an instance's URL with its password, in a cluster without users
    #[command(after_help = "Example:\n  redis-cli -u \"$(quorate redis url cache)\" ping")]
    Url(Name),
    /// Restart an instance that waits for lost replicas, from the best one that runs
    #[command(after_help = "Examples:
  quorate redis recover default                  says what would be lost, and exits with 1
  quorate redis recover default --accept-loss")]
    Recover {
        /// Instance name
        name: String,
        /// Give up the writes that only absent replicas have
        #[arg(long)]
        accept_loss: bool,
    },
    /// Delete an instance with all its data, and end the grants for it
    #[command(after_help = "Example:\n  quorate redis delete cache --yes")]
    Delete {
        #[command(flatten)]
        name: Name,
        /// Do not ask at a terminal
        #[arg(long)]
        yes: bool,
        /// Let its users into the next instance of that name, such as a restored one
        #[arg(long)]
        keep_grants: bool,
    },
}

#[derive(Args)]
struct Name {
    /// Instance name
    #[arg(value_parser = parse_name)]
    name: String,
}

fn parse_name(text: &str) -> Result<String, String> {
    if text != DEFAULT {
        check_name(text)?;
    }
    Ok(text.into())
}

#[derive(Args)]
struct Settings {
    #[command(flatten)]
    name: Name,
    /// Limit on the data of all shards together [default at creation: 256M for each shard, or less
    /// on a small cluster]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    maxmemory: Option<u64>,
    /// What to evict at that limit, as Redis' maxmemory-policy [default at creation: noeviction]
    #[arg(long)]
    policy: Option<String>,
    /// Replicas of each shard [default at creation: 3]
    #[arg(long, value_name = "N")]
    replicas: Option<u32>,
    /// Open a dedicated port on every node, for direct connections. `none` closes it
    #[arg(long, value_parser = parse_port)]
    port: Option<u16>,
}

/// Parses a port. `none` becomes 0, which the admin API interprets as no port.
fn parse_port(text: &str) -> Result<u16, &'static str> {
    match text.parse() {
        Ok(port @ 1024..) => Ok(port),
        _ if text.eq_ignore_ascii_case("none") => Ok(0),
        _ => Err("give a number from 1024 to 65535, or `none`"),
    }
}

pub(crate) type Cluster = Survey<ServicesStatus>;

/// What a command prints, as JSON and as text.
type Output = Result<(Value, String), Failure>;

impl Settings {
    fn options(
        &self,
        durability: Option<&str>,
        shards: Option<usize>,
    ) -> Result<RedisOptions, Failure> {
        let Self { maxmemory, replicas, port, .. } = *self;
        let policy = self.policy.as_deref().map(str::to_lowercase);
        let durability = serde_json::from_value(json!(durability.map(str::to_lowercase)));
        let durability = durability.map_err(|error| {
            Failure::new(Kind::Refused, "change the durability", error, "it is fixed at creation")
        })?;
        Ok(RedisOptions {
            maxmemory,
            policy,
            durability,
            replicas,
            shards,
            port,
            ..Default::default()
        })
    }
}

impl Redis {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let cluster = Cluster::take(&admin_addresses()?)?;
        let (value, text) = match &self.action {
            Action::Create { settings, durability, shards } => create(
                cluster,
                &settings.name.name,
                settings.options(durability.as_deref(), *shards)?,
            )?,
            Action::List => list(&cluster)?,
            Action::Set { settings, durability, shards, force } => set(
                &cluster,
                &settings.name.name,
                settings.options(durability.as_deref(), *shards)?,
                *force,
            )?,
            Action::Url(Name { name }) => show_url(&cluster, name)?,
            Action::Recover { name, accept_loss } => {
                crate::redis_recovery::recover(cluster, name, *accept_loss)?
            }
            Action::Delete { name: Name { name }, yes, keep_grants } => {
                delete(&cluster, name, *yes, *keep_grants)?
            }
        };
        print(self.json, &value, &text);
        Ok(Done::Yes)
    }
}

pub(crate) fn create(cluster: Cluster, name: &str, options: RedisOptions) -> Output {
    let what = format!("create {name}");
    let answer = ask(&cluster, &what, api::CREATE.at(name).json(&options))?;
    note_grants(&cluster, name, "can already use it");
    let started = announce_if_slow(&format!("{name} to take writes"), || {
        await_start(cluster, &answer.instance)
    });
    let cluster = started.ok_or_else(|| {
        let cause = "the instance exists, but does not take writes yet";
        Failure::new(Kind::Unknown, what, cause, "`quorate status` says why")
    })?;
    let url = url(&cluster, &answer);
    let next = match (&url, &answer.password) {
        (Some(url), _) => url.clone(),
        (None, Some(_)) => {
            format!("On a node's own host, `quorate redis url {name}` prints its URL.")
        }
        (None, None) => {
            format!("Give an application its URL:\n  quorate user add USER --grant redis@{name}")
        }
    };
    let text = format!("created {}\n{next}", describe(&answer.instance));
    Ok((json!({ "instance": answer.instance, "url": url }), text))
}

/// Prints the users that have a grant for an instance. A grant can be made before the instance exists, and
/// outlives its deletion.
fn note_grants(cluster: &Cluster, name: &str, consequence: &str) {
    // A cluster without users refuses this request, which is treated as an empty list.
    let users = ask(cluster, "list the users", users::LIST).unwrap_or_default();
    let is_granted = |user: &users::Described| {
        user.grants.iter().any(|it| it.instance_of("redis") == Some(name))
    };
    let users = Vec::from_iter(users.into_iter().filter(is_granted).map(|user| user.name));
    if !users.is_empty() {
        print_message(&format!(
            "note: these users have a grant for {name}, and {consequence}: {}. \
             `quorate user revoke USER redis@{name}` ends that",
            users.join(", ")
        ));
    }
}

/// The cluster's status once the instance has started, unless that takes too long.
fn await_start(mut cluster: Cluster, instance: &RedisInstance) -> Option<Cluster> {
    let deadline = Instant::now() + START_WAIT;
    while !has_started(&cluster, instance) {
        if Instant::now() >= deadline {
            return None;
        }
        std::thread::sleep(START_POLL);
        cluster = Cluster::take(&cluster.admins()).unwrap_or(cluster);
    }
    Some(cluster)
}

/// Whether each shard takes writes, and has every replica that it can have.
fn has_started(cluster: &Cluster, instance: &RedisInstance) -> bool {
    let shards = shards_of(cluster, &instance.name);
    let is_up = |id: &NodeId| cluster.nodes().any(|node| node.id == *id);
    let is_ready =
        |shard: &Shard<'_>| shard.takes_writes() && !shard.missing().any(|id| is_up(&id));
    shards.len() == instance.shards.len() && shards.iter().all(is_ready)
}

pub(crate) fn shards_of<'a>(cluster: &'a Cluster, name: &str) -> Vec<Shard<'a>> {
    shards(cluster.nodes()).remove(name).unwrap_or_default()
}

/// The keys and the bytes of a chain, unless it is down.
pub(crate) fn data_of(cluster: &Cluster, chain: &str) -> Option<(usize, u64)> {
    if chain != REDIS_CHAIN.name {
        let shards = shards(cluster.nodes());
        let found =
            shards.values().flatten().filter_map(Shard::newest).find(|it| it.chain == chain)?;
        return Some((found.keys, found.memory_bytes));
    }
    let is_used = cluster.nodes().flat_map(|node| &node.views).any(|view| view.name == chain);
    let replicas = cluster.nodes().map(|node| &node.services.redis);
    let newest = replicas
        .filter(|it| !is_used || it.state == RedisState::Serving)
        .max_by_key(|it| it.applied)?;
    Some((newest.keys, newest.memory_bytes))
}

/// Fills in the current eviction policy of `default`. If the policy came from `CONFIG SET` or from a backup,
/// only the instance's original chain knows it.
pub(crate) fn with_live_policy(cluster: &Cluster, mut instance: RedisInstance) -> RedisInstance {
    let replicas = cluster.nodes().map(|node| &node.services.redis);
    if instance.policy == "noeviction"
        && instance.shards.iter().any(|it| it.chain == REDIS_CHAIN.name)
        && let Some(newest) =
            replicas.filter(|it| !it.policy.is_empty()).max_by_key(|it| it.applied)
    {
        instance.policy.clone_from(&newest.policy);
    }
    instance
}

/// The URL names the node that is best for the first shard, if this machine can reach it.
fn url(cluster: &Cluster, InstanceReply { instance, password }: &InstanceReply) -> Option<String> {
    let ports = cluster.ports(Api::Redis).ok()?;
    let primary =
        cluster.nodes().find(|node| Some(node.id) == instance.shards.first().map(|it| it.primary));
    let best = primary.and_then(|node| node.ports.get("redis")).filter(|port| ports.contains(port));
    let port = best.or(ports.first().copied())?;
    let scheme = if port.tls { "rediss" } else { "redis" };
    let login = match password {
        Some(password) => format!("{}:{}@", instance.name, quorate_s3::encode(password)),
        None if instance.name == DEFAULT => String::new(),
        None => return None,
    };
    Some(format!("{scheme}://{login}{}", port.address))
}

fn describe(instance: &RedisInstance) -> String {
    let RedisInstance { name, maxmemory, replicas, .. } = instance;
    let mut parts = vec![
        bytes(*maxmemory),
        instance.policy.as_str().into(),
        format!("durability {}", durability(instance)),
    ];
    parts.extend(instance.cluster.then(|| counted(instance.shards.len() as u64, "shard")));
    parts.push(counted((*replicas).into(), "replica"));
    parts.extend(instance.port.map(|port| format!("port {port}")));
    format!("{name}: {}", parts.join(", "))
}

fn durability(instance: &RedisInstance) -> String {
    json!(instance.durability).as_str().unwrap_or_default().into()
}

#[derive(Serialize)]
struct Usage<'a> {
    #[serde(flatten)]
    instance: &'a RedisInstance,
    keys: Option<usize>,
    memory_bytes: Option<u64>,
}

fn list(cluster: &Cluster) -> Output {
    let instances = ask(cluster, "list the instances", api::LIST)?;
    let instances = Vec::from_iter(instances.into_iter().map(|it| with_live_policy(cluster, it)));
    let mut table = Table::new([
        left("instance"),
        right("keys"),
        right("memory"),
        right("maxmemory"),
        left("policy"),
        left("durability"),
        right("shards"),
        right("replicas"),
    ]);
    let mut values = Vec::new();
    for instance in &instances {
        // A sum is unknown while a shard is down.
        let all = Option::<Vec<_>>::from_iter(
            instance.shards.iter().map(|it| data_of(cluster, &it.chain)),
        );
        let keys = all.as_ref().map(|all| all.iter().map(|(keys, _)| keys).sum::<usize>());
        let memory = all.map(|all| all.iter().map(|(_, bytes)| bytes).sum::<u64>());
        table.row([
            instance.name.as_str().into(),
            keys.map_or("?".into(), |keys| keys.into()),
            memory.map_or("?".into(), bytes).into(),
            bytes(instance.maxmemory).into(),
            instance.policy.as_str().into(),
            durability(instance).into(),
            if instance.cluster { instance.shards.len().into() } else { "-".into() },
            instance.replicas.into(),
        ]);
        values.push(Usage { instance, keys, memory_bytes: memory });
    }
    let changes = instances.iter().filter_map(|it| {
        let shards = Some(it.change.as_ref()?.shards).filter(|count| *count > 0);
        Some(format!(
            "\n{} is changing to {}",
            it.name,
            shards.map_or("no shards".into(), |it| counted(it as u64, "shard"))
        ))
    });
    let ports =
        instances.iter().filter_map(|it| Some(format!("\n{} also has port {}", it.name, it.port?)));
    Ok((json!(values), table.text(colours()) + &String::from_iter(ports.chain(changes))))
}

pub(crate) fn set(cluster: &Cluster, name: &str, options: RedisOptions, is_forced: bool) -> Output {
    let what = format!("change {name}");
    if options == RedisOptions::default() {
        let help = "pass --maxmemory, --policy, --replicas, --port or --shards";
        return Err(Failure::new(Kind::Usage, what, "no setting is named", help));
    }
    check_data_fits(cluster, name, &options)?;
    let query = if is_forced { api::FORCE } else { "" };
    let InstanceReply { mut instance, .. } =
        ask(cluster, &what, api::CHANGE.at(name).query(query).json(&options))?;
    if instance.change.is_some() {
        instance = redis_resharding::follow(cluster, &instance)?;
    }
    Ok((json!({ "instance": instance }), describe(&instance)))
}

/// Checks that the data fits into the new size. A replica's memory is derived from `maxmemory`, and a replica
/// with too little memory for its data cannot run.
pub(crate) fn check_data_fits(
    cluster: &Cluster,
    name: &str,
    options: &RedisOptions,
) -> Result<(), Failure> {
    let shards = shards_of(cluster, name);
    // If the number of shards changes, only the total can be checked here. The mover finds out how the keys
    // are distributed over the new shards.
    if options.shards.is_some_and(|count| count.max(1) != shards.len()) {
        let used: u64 = shards
            .iter()
            .filter_map(Shard::newest)
            .map(|it| it.memory_bytes.min(it.maxmemory))
            .sum();
        let Some(wanted) = options.maxmemory.filter(|wanted| *wanted < used) else { return Ok(()) };
        let cause = format!("it holds {}, which is more than {}", bytes(used), bytes(wanted));
        return Err(Failure::new(
            Kind::Refused,
            format!("change {name}"),
            cause,
            "delete keys first",
        ));
    }
    let part = options.maxmemory.map(|bytes| bytes / shards.len().max(1) as u64);
    let mut replicas = shards.iter().filter_map(Shard::newest);
    if let Some(full) =
        replicas.find(|it| part.is_some_and(|part| part < it.memory_bytes.min(it.maxmemory)))
    {
        let cause = format!(
            "{} holds {}, which is more than it would have",
            full.chain,
            bytes(full.memory_bytes)
        );
        let help = "delete keys first, or let the instance evict them with `CONFIG SET maxmemory`";
        return Err(Failure::new(Kind::Refused, format!("change {name}"), cause, help));
    }
    Ok(())
}

fn show_url(cluster: &Cluster, name: &str) -> Output {
    let what = format!("print the URL of {name}");
    let answer = ask(cluster, &what, api::PASSWORD.at(name))?;
    // A cluster without users refuses to list them.
    if answer.password.is_none() && (name != DEFAULT || ask(cluster, &what, users::LIST).is_ok()) {
        let grant = if name == DEFAULT { "redis".into() } else { format!("redis@{name}") };
        let help = format!("`quorate user add USER --grant {grant}` prints one");
        return Err(Failure::new(
            Kind::Refused,
            what,
            "in this cluster, each user has its own URL",
            help,
        ));
    }
    let unreachable = || {
        let cause = "no running node serves Redis at an address that this machine can reach";
        Failure::new(Kind::Unreachable, what, cause, "run this on a node's host")
    };
    let url = url(cluster, &answer).ok_or_else(unreachable)?;
    Ok((json!({ "url": url }), url))
}

fn delete(cluster: &Cluster, name: &str, is_confirmed: bool, keeps_grants: bool) -> Output {
    let what = format!("delete {name}");
    let keys: usize =
        shards_of(cluster, name).iter().filter_map(Shard::newest).map(|it| it.keys).sum();
    if !is_confirmed && stdin().is_terminal() {
        print_message(&format!(
            "This deletes {name} and its {}. Type its name to confirm:",
            counted(keys as u64, "key")
        ));
        if stdin().lines().next().and_then(Result::ok).is_none_or(|line| line.trim() != name) {
            return Err(Failure::new(
                Kind::Refused,
                what,
                "that is not its name",
                "nothing was changed",
            ));
        }
    }
    let query = if keeps_grants { api::KEEP_GRANTS } else { "" };
    let Deleted { revoked, .. } = ask(cluster, &what, api::DELETE.query(query).at(name))?;
    note_grants(cluster, name, "can use the next instance of that name");
    let mut lines = vec![format!("deleted {name}")];
    for (user, grants) in &revoked {
        let grants = Vec::from_iter(grants.iter().map(Grant::to_string));
        lines.push(format!("revoked from {user}: {}", grants.join(" ")));
    }
    Ok((json!({ "deleted": name, "revoked": revoked }), lines.join("\n")))
}

pub(crate) fn ask<R: DeserializeOwned>(
    cluster: &Cluster,
    what: &str,
    call: Call<R>,
) -> Result<R, Failure> {
    request::ask(&cluster.voter(), what, call, "quorate redis list")
}
