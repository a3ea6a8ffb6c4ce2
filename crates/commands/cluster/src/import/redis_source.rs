//! Queries a running server for its product and version, the other servers that hold its data, and its
//! replication offset.

use std::collections::BTreeMap;
use std::fmt::Display;

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::servers::Endpoints;

use super::complete::{Completeness, MissingWrites};
use super::redis_sync::{ask, unreachable};

/// Other products that speak Redis' protocol, each with a field that only its `INFO` has.
const COMPATIBLE_PRODUCTS: [(&str, &str); 4] = [
    ("Dragonfly", "dragonfly_version"),
    ("Garnet", "garnet_version"),
    ("KeyDB", "mvcc_depth"),
    ("Kvrocks", "kvrocks_version"),
];
/// The oldest version that can be followed. Earlier versions replicate scripts instead of the scripts'
/// writes.
const FOLLOWED_VERSION_MIN: u32 = 5;
/// The maximum length of a replication chain that is followed to find the primary.
const HOPS_MAX: usize = 8;

/// A server, or all primaries of a Redis Cluster.
pub(super) struct Source {
    /// Its product, version and role.
    pub(super) description: String,
    pub(super) servers: Vec<Server>,
    /// The id and the slots of each primary, if it is a cluster.
    slots: Option<BTreeMap<String, String>>,
}

pub(super) struct Server {
    pub(super) endpoints: Endpoints,
    info: BTreeMap<String, String>,
}

/// A server's current replication offset.
pub(super) struct End {
    pub(super) offset: u64,
    /// The number of keys at that position, if the server counts them.
    pub(super) keys: Option<u64>,
}

impl Source {
    /// Fails if the source cannot be copied whole.
    pub(super) fn identify(endpoints: Endpoints, follows: bool) -> Result<Self, Failure> {
        let first = Server::ask(endpoints)?;
        first.check_product(follows)?;
        let product = first.product();
        if first.field("cluster_enabled") != "1" {
            let role = if first.is_replica() { "replica" } else { "primary" };
            let description = format!("{product}, a {role}");
            return Ok(Self { description, servers: vec![first], slots: None });
        }
        let (slots, addresses) = first.primaries()?;
        let servers = addresses.into_iter().map(|address| Server::ask(first.neighbour(address)));
        let servers = servers.collect::<Result<Vec<_>, _>>()?;
        let description = format!("{product}, a cluster of {} primaries", servers.len());
        let source = Self { description, servers, slots: Some(slots) };
        source.check_slots().map(|()| source)
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.slots.is_some()
    }

    /// Fails if a cluster's slots have moved, because their keys could then be missing or duplicated.
    pub(super) fn check_slots(&self) -> Result<(), Failure> {
        let Some(slots) = &self.slots else { return Ok(()) };
        for server in &self.servers {
            if server.primaries()?.0 != *slots {
                let help = "import while the cluster has no resharding and no failover";
                return Err(server.refusal("the primaries of its slots have changed", help));
            }
        }
        Ok(())
    }

    /// Asks each server for the replication offset that covers all writes made so far.
    pub(super) fn ends(&self, completeness: Completeness) -> Result<Vec<End>, Failure> {
        self.check_slots()?;
        self.servers.iter().map(|server| server.end(completeness)).collect()
    }
}

impl Server {
    fn ask(endpoints: Endpoints) -> Result<Self, Failure> {
        let text = ask(&endpoints, &["INFO"]).map_err(|error| unreachable(&endpoints, &error))?;
        let fields = text.lines().map(|line| line.split_once(':').unwrap_or((line, "")));
        Ok(Self { endpoints, info: fields.map(|(name, it)| (name.into(), it.into())).collect() })
    }

    fn field(&self, name: &str) -> &str {
        self.info.get(name).map_or("", String::as_str)
    }

    fn is_replica(&self) -> bool {
        self.field("role") == "slave"
    }

    fn product(&self) -> String {
        let versions = [
            ("Quorate", "quorate_version"),
            ("Valkey", "valkey_version"),
            ("Redis", "redis_version"),
        ];
        let found = versions.iter().find(|(_, field)| self.info.contains_key(*field));
        let (name, field) = found.unwrap_or(&versions[2]);
        format!("{name} {}", self.field(field).escape_debug())
    }

    fn neighbour(&self, address: String) -> Endpoints {
        Endpoints { addresses: vec![address], tls: self.endpoints.tls.clone() }
    }

    fn what(&self) -> String {
        format!("import {}", self.endpoints.address(0))
    }

    fn refusal(&self, cause: impl Display, help: &'static str) -> Failure {
        Failure::new(Kind::BadInput, self.what(), cause, help)
    }

    fn check_product(&self, follows: bool) -> Result<(), Failure> {
        let by_file = "stop its writers, let it save an RDB file, and import that with --from";
        let major = self.field("redis_version").split('.').next().and_then(|it| it.parse().ok());
        let imitation =
            COMPATIBLE_PRODUCTS.iter().find(|(_, field)| self.info.contains_key(*field));
        let is_quorate = self.info.contains_key("quorate_version");
        let product = self.product();
        if let Some((name, _)) = imitation {
            return Err(self.refusal(format!("it is {name}, not Redis or Valkey"), by_file));
        }
        if major.is_none() {
            return Err(self.refusal("it does not say that it is Redis or Valkey", by_file));
        }
        if [self.field("redis_mode"), self.field("server_mode")].contains(&"sentinel") {
            let help = "`SENTINEL GET-MASTER-ADDR-BY-NAME` shows the server that has the data";
            return Err(self.refusal("it is a Sentinel", help));
        }
        if is_quorate && (follows || self.field("cluster_enabled") == "1") {
            let help = "stop its writers, and import the file of `quorate export redis`";
            return Err(self.refusal(format!("it is {product}"), help));
        }
        if follows && major < Some(FOLLOWED_VERSION_MIN) {
            let cause =
                format!("it is {product}, and --follow needs {FOLLOWED_VERSION_MIN} or later");
            return Err(self.refusal(cause, "stop its writers, and import it without --follow"));
        }
        if follows && self.is_replica() && self.field("slave_read_only") == "0" {
            let cause = "it is a writable replica, which does not pass on its own writes";
            return Err(self.refusal(cause, "follow its primary, or import it without --follow"));
        }
        Ok(())
    }

    /// The slots of each primary by its id, and their addresses.
    fn primaries(&self) -> Result<(BTreeMap<String, String>, Vec<String>), Failure> {
        let text = ask(&self.endpoints, &["CLUSTER", "NODES"]);
        let text = text.map_err(|error| unreachable(&self.endpoints, &error))?;
        let mut slots = BTreeMap::new();
        let mut addresses = Vec::new();
        for line in text.lines() {
            // Replicas and primaries without slots have only eight fields.
            let [id, address, _, _, _, _, _, _, ranges] = Vec::from_iter(line.splitn(9, ' '))[..]
            else {
                continue;
            };
            if ranges.contains('[') {
                let help = "let the resharding end, or run `redis-cli --cluster fix`";
                return Err(self.refusal("it is migrating a slot", help));
            }
            slots.insert(id.into(), ranges.into());
            let address = address.split('@').next().unwrap_or_default();
            addresses.push(match address.rsplit_once(':') {
                Some((host, port)) if !host.is_empty() => join_address(host, port),
                // A node that has never been in contact with another node does not know its own address.
                _ => self.endpoints.address(0).into(),
            });
        }
        if addresses.is_empty() {
            return Err(self.refusal("no node of its cluster has slots", "check the address"));
        }
        Ok((slots, addresses))
    }

    /// Asks the primary for its offset, because a replica may lag, or be partitioned without knowing it.
    fn end(&self, completeness: Completeness) -> Result<End, Failure> {
        let now = Self::ask(self.endpoints.clone())?;
        let mut lacks = MissingWrites::default();
        let primary = now.primary().unwrap_or_else(|cause| {
            lacks.add(cause, "follow the primary itself");
            None
        });
        completeness.check(&self.what(), &lacks)?;
        let last = primary.unwrap_or(now);
        let offset = last.field("master_repl_offset").parse();
        let offset =
            offset.map_err(|_| last.refusal("INFO shows no offset", "leave out --follow"))?;
        let counts =
            last.info.values().filter_map(|it| it.strip_prefix("keys=")?.split(',').next());
        let keys = counts.flat_map(str::parse::<u64>).sum();
        Ok(End { offset, keys: last.info.contains_key("# Keyspace").then_some(keys) })
    }

    /// Follows the replication chain to the primary. Returns `None` if this server is the primary.
    fn primary(&self) -> Result<Option<Self>, String> {
        let mut found: Option<Self> = None;
        for _ in 0..HOPS_MAX {
            let server = found.as_ref().unwrap_or(self);
            if !server.is_replica() {
                return Ok(found);
            }
            let address = join_address(server.field("master_host"), server.field("master_port"));
            let lost = format!("it has lost its primary, {address}");
            if server.field("master_link_status") != "up" {
                return Err(lost);
            }
            let next = Self::ask(self.neighbour(address.clone()))
                .map_err(|failure| format!("its primary, {address}: {}", failure.cause()))?;
            if next.field("master_replid") != self.field("master_replid") {
                return Err(lost);
            }
            found = Some(next);
        }
        Err("it has no primary".into())
    }
}

fn join_address(host: &str, port: &str) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
