//! The Sentinel protocol, which lets a client find another node when its current node fails.
//!
//! Sentinels report the head as the master, because write latency is lowest there. A client that
//! stays connected to another node still gets correct answers.

use quorate_contracts::NodeId;
use quorate_keyspace::{Args, Command, Reply};

use super::executor::{Stop, Turn, USERS};
use super::local::is;
use super::{Master, Port, SentinelAccess, Server};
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

pub(crate) fn host_and_port(address: &str) -> (&str, &str) {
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
        switch_message(&self.config.sentinel.master_name, &old, &new)
    }

    /// Publishes `+switch-master` for each other instance that has a new head.
    pub(super) fn announce_other_masters(&mut self, before: &[Master], store: &Store) {
        for old in before {
            let mut masters = self.config.instance.other_masters.iter();
            let moved = masters.find(|new| new.name == old.name && new.primary != old.primary);
            if let Some(new) = moved {
                let message = switch_message(&old.name, &old.primary.1, &new.primary.1);
                self.publish(Port::Sentinel, (FAILOVER_CHANNEL, message.as_bytes()), false, store);
            }
        }
    }

    /// The masters that Sentinel clients are told of. The server's own is the first.
    pub(super) fn masters(&self, store: &Store) -> Vec<Master> {
        let primary = self.locate(self.chain.head, store);
        let replicas = self.replicas_except(primary.0, store).into_iter();
        let replicas = replicas.map(|(node, addresses)| (node, addresses.client.clone())).collect();
        let own = Master { name: self.config.sentinel.master_name.clone(), primary, replicas };
        [own].into_iter().chain(self.config.instance.other_masters.iter().cloned()).collect()
    }
}

fn switch_message(name: &str, old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(host_and_port);
    [name, old.0, old.1, new.0, new.1].join(" ")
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
        let server = &*self.server;
        let reply = &mut self.connection.reply;
        let masters = server.masters(self.store);
        let mut sentinels = server.replicas_except(server.config.node, self.store);
        sentinels.retain(|(_, addresses)| !addresses.sentinel.is_empty());
        let describe_master = |reply: &mut Reply, Master { name, primary, replicas }: &Master| {
            let [slaves, others] = [replicas.len(), sentinels.len()].map(|count| count.to_string());
            let counts = [("num-slaves", &*slaves), ("num-other-sentinels", &*others)];
            describe(reply, "master", name, primary.0, &primary.1, &counts);
        };
        let named = masters.iter().find(|master| args == [master.name.as_bytes()]);
        let master = named.unwrap_or(&masters[0]);
        let Master { primary: (_, address), replicas, .. } = master;
        match (verb, args) {
            (b"get-master-addr-by-name", [_]) if named.is_none() => reply.null_array(),
            (_, [_]) if named.is_none() => {
                let own = &master.name;
                return Err(
                    format!("ERR No such master with that name; Quorate's is '{own}'").into()
                );
            }
            (b"myid", []) => reply.bulk(format!("{:040x}", server.config.node.0).as_bytes()),
            // The read barrier has passed, so this node's lease shows that a majority was reachable.
            (b"ckquorum", [_]) => reply.status(&format!(
                "OK {} usable Sentinels. Quorum and failover authorization can be reached",
                sentinels.len() + 1
            )),
            (b"get-master-addr-by-name", [_]) => {
                let (host, port) = host_and_port(address);
                reply.bulks([host, port]);
            }
            (b"master", [_]) => describe_master(reply, master),
            (b"masters", []) => {
                reply.array(masters.len());
                masters.iter().for_each(|master| describe_master(reply, master));
            }
            (b"replicas" | b"slaves", [_]) => {
                let (host, port) = host_and_port(address);
                let link =
                    [("master-link-status", "ok"), ("master-host", host), ("master-port", port)];
                reply.array(replicas.len());
                replicas
                    .iter()
                    .for_each(|(node, at)| describe(reply, "slave", at, *node, at, &link));
            }
            (b"sentinels", [_]) => {
                reply.array(sentinels.len());
                sentinels.iter().for_each(|(node, at)| {
                    describe(reply, "sentinel", &at.sentinel, *node, &at.sentinel, &[])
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
    role: &str,
    name: &str,
    node: NodeId,
    address: &str,
    more: &[(&str, &str)],
) {
    let (host, port) = host_and_port(address);
    let id = format!("{:040x}", node.0);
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
