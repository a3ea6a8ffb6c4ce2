//! The Sentinel protocol, which lets a client find another node when its current node fails.
//!
//! Sentinels report the head as the master, because write latency is lowest there. A client that
//! stays connected to another node still gets correct answers.

use quorate_contracts::NodeId;
use quorate_keyspace::{Args, Command, Reply};

use super::executor::{Stop, Turn, USERS};
use super::local::is;
use super::{Port, SentinelAccess, Server};
use crate::{Addresses, Store};

pub(super) const FAILOVER_CHANNEL: &[u8] = b"+switch-master";

const COMMANDS: [&str; 20] = [
    "auth",
    "hello",
    "ping",
    "quit",
    "reset",
    "echo",
    "info",
    "role",
    "subscribe",
    "unsubscribe",
    "psubscribe",
    "punsubscribe",
    "client|id",
    "client|getname",
    "client|setname",
    "client|setinfo",
    "client|info",
    "client|no-evict",
    "client|no-touch",
    "client|tracking",
];

pub(super) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    (host.trim_matches(['[', ']']), port)
}

impl Server {
    /// The other serving replicas whose addresses are known.
    pub(super) fn replicas_except<'s>(
        &self,
        node: NodeId,
        store: &'s Store,
    ) -> Vec<(NodeId, &'s Addresses)> {
        let others = self.chain.serving.iter().filter(|other| **other != node);
        others.filter_map(|other| Some((*other, &store.sessions().get(other)?.addresses))).collect()
    }

    /// Returns a node and its client address. Falls back to this node if the requested node's
    /// address is not known yet.
    pub(super) fn locate(&self, node: Option<NodeId>, store: &Store) -> (NodeId, String) {
        let known = node.and_then(|node| Some((node, &store.sessions().get(&node)?.addresses)));
        let (node, addresses) = known.unwrap_or((self.config.node, &self.config.addresses));
        (node, addresses.client.clone())
    }

    /// Publishes `+switch-master` if the head has changed.
    pub(super) fn announce_head(&mut self, store: &Store) {
        let Some(head) = self.chain.head else { return };
        let Some(old) = self.chain.announced_head.replace(head).filter(|old| *old != head) else {
            return;
        };
        let message = self.failover_message(old, head, store);
        self.publish(Port::Sentinel, (FAILOVER_CHANNEL, message.as_bytes()), false, store);
    }

    pub(super) fn failover_message(&self, old: NodeId, new: NodeId, store: &Store) -> String {
        let [(_, old), (_, new)] = [old, new].map(|node| self.locate(Some(node), store));
        let (old, new) = (host_and_port(&old), host_and_port(&new));
        [&self.config.sentinel.master_name, old.0, old.1, new.0, new.1].join(" ")
    }
}

impl Turn<'_> {
    fn sentinel_access(&self) -> Option<&SentinelAccess> {
        (self.connection.peer.port == Port::Sentinel).then_some(&self.server.config.sentinel.access)
    }

    /// Whether the connection is to a Sentinel port that needs no password.
    pub(super) fn is_open_sentinel(&self) -> bool {
        self.sentinel_access() == Some(&SentinelAccess::Anonymous)
    }

    /// The password of the connection's port, if that is a Sentinel port with its own.
    pub(super) fn sentinel_password(&self) -> Option<&[u8]> {
        if let SentinelAccess::Password(own) = self.sentinel_access()? { Some(own) } else { None }
    }

    /// Whether the connection is to a Sentinel port to which the data's ACL does not apply.
    pub(super) fn ignores_users(&self) -> bool {
        let has_accounts = self.server.config.accounts.is_some();
        self.sentinel_access().is_some_and(|it| has_accounts || *it != SentinelAccess::AsData)
    }

    pub(super) fn run_sentinel(
        &mut self,
        command: Option<&'static Command>,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        match (command, args) {
            (_, [name, verb, rest @ ..]) if is(name, "sentinel") => {
                self.require_authenticated()?;
                // Wait for a read barrier, because only a node with a valid lease knows which
                // replicas are serving.
                self.require_fresh(|| Some(USERS))?;
                self.answer_sentinel(&verb.to_ascii_lowercase(), rest)
            }
            (Some(command), _) if COMMANDS.contains(&command.name) => self.route(command, args),
            _ => Err("ERR unknown command: this is the Sentinel port".into()),
        }
    }

    fn answer_sentinel(&mut self, verb: &[u8], args: Args<'_>) -> Result<(), Stop> {
        let (server, reply) = (&*self.server, &mut self.connection.reply);
        let (master, address) = server.locate(server.chain.head, self.store);
        let replicas = server.replicas_except(master, self.store);
        let mut sentinels = server.replicas_except(server.config.node, self.store);
        sentinels.retain(|(_, addresses)| !addresses.sentinel.is_empty());
        let [slaves, others] = [replicas.len(), sentinels.len()].map(|count| count.to_string());
        let counts = [("num-slaves", &*slaves), ("num-other-sentinels", &*others)];
        let own_name = &server.config.sentinel.master_name;
        match (verb, args) {
            (b"get-master-addr-by-name", [name]) if *name != own_name.as_bytes() => {
                reply.null_array()
            }
            (_, [name]) if *name != own_name.as_bytes() => {
                return Err(format!(
                    "ERR No such master with that name; Quorate's is '{own_name}'"
                )
                .into());
            }
            (b"myid", []) => reply.bulk(format!("{:040x}", server.config.node.0).as_bytes()),
            // The read barrier has passed, so this node's lease shows that a majority was reachable.
            (b"ckquorum", [_]) => reply.status(&format!(
                "OK {} usable Sentinels. Quorum and failover authorization can be reached",
                sentinels.len() + 1
            )),
            (b"get-master-addr-by-name", [_]) => {
                let (host, port) = host_and_port(&address);
                reply.bulks([host, port]);
            }
            (b"master", [_]) => describe(reply, ("master", own_name), (master, &address), &counts),
            (b"masters", []) => {
                reply.array(1);
                describe(reply, ("master", own_name), (master, &address), &counts);
            }
            (b"replicas" | b"slaves", [_]) => {
                let (host, port) = host_and_port(&address);
                let link =
                    [("master-link-status", "ok"), ("master-host", host), ("master-port", port)];
                reply.array(replicas.len());
                replicas.iter().for_each(|(node, at)| {
                    describe(reply, ("slave", &at.client), (*node, &at.client), &link)
                });
            }
            (b"sentinels", [_]) => {
                reply.array(sentinels.len());
                sentinels.iter().for_each(|(node, at)| {
                    describe(reply, ("sentinel", &at.sentinel), (*node, &at.sentinel), &[])
                });
            }
            _ => {
                return Err("ERR use SENTINEL MASTERS or MYID, or GET-MASTER-ADDR-BY-NAME, MASTER, REPLICAS, SENTINELS or CKQUORUM \
                            with the master's name".into());
            }
        }
        Ok(())
    }
}

fn describe(
    reply: &mut Reply,
    (role, name): (&str, &str),
    (node, address): (NodeId, &str),
    more: &[(&str, &str)],
) {
    let ((host, port), id) = (host_and_port(address), format!("{:040x}", node.0));
    let fields = [
        ("name", name),
        ("ip", host),
        ("port", port),
        ("runid", &id),
        ("flags", role),
        ("role-reported", role),
    ];
    reply.map(fields.len() + more.len());
    fields.iter().chain(more).for_each(|(name, value)| reply.field(name).bulk(value.as_bytes()));
}
