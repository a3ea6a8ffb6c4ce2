//! Clients at a router, which is node 3, in front of two shards. The keys `b` and `c` belong to shard 0,
//! and `a` and `d` to shard 1. The clients `3a` and `3b` have logged in. Besides the clients' lines and `wait` of `script`, there are these:
//!
//! | line | meaning |
//! | --- | --- |
//! | `primaries 3 1` | the map names these nodes for the two shards; at first it is `3 3` |
//! | `record` | the map gets the programs that the router has asked for |
//! | `restart` | replaces the router by another with the same map, which has no clients |
//! | `old` | the map cannot hold programs |
//! | `down 1`, `up 1` | breaks a shard's links and refuses new ones; accepts them again |
//! | `in 1 hold` | runs a line of `script` in one shard |

use quorate_contracts::NodeId;
use quorate_redis::{
    GatewayAction, GatewayConfig, Guards, Request, Response, Router, ShardNodes, SlotMap, Slots,
};

use super::script::{Cluster, GATEWAY, NODES};

struct Instance {
    /// Holds only the clients and the clock.
    front: Cluster,
    router: Router,
    map: SlotMap,
    shards: [Cluster; 2],
    is_down: [bool; 2],
}

fn map(primaries: impl Iterator<Item = u64>) -> SlotMap {
    let shard = |id| ShardNodes { primary: NodeId(id), serving: vec![NodeId(id)] };
    let addresses = (1..=3).map(|id| (NodeId(id), format!("n{id}:6379"))).collect();
    SlotMap {
        node: GATEWAY,
        instance: 1,
        epoch: 1,
        switches: 0,
        cursor_version: 0,
        shards: primaries.map(shard).collect(),
        addresses,
        client_kinds: Some(Default::default()),
    }
}

fn router(map: SlotMap) -> Router {
    let config =
        GatewayConfig { guards: Guards::default(), input_bytes: 1 << 30, reply_bytes: 1 << 30 };
    let mut router = Router::new(config, map);
    (0..2).for_each(|shard| router.set_replicas(shard, NODES.into(), None));
    router
}

fn run(script: &str) {
    let shard = |number| {
        let mut shard = Cluster::new(|it| it.instance.slots = Some(Slots::of_shard(number, 2)));
        for line in ["view 1 2", "upgrade"] {
            shard.run_line(line);
            shard.run_until_idle();
        }
        shard
    };
    let map = map([3, 3].into_iter());
    let mut instance = Instance {
        front: Cluster::default(),
        router: router(map.clone()),
        map,
        shards: [0, 1].map(shard),
        is_down: [false; 2],
    };
    let logins = ["3a> AUTH default any", "3b> AUTH default any", "3a< +OK", "3b< +OK"];
    for line in logins.into_iter().chain(script.lines()) {
        instance.run_line(line.trim());
        instance.run_until_idle();
    }
}

impl Instance {
    fn run_line(&mut self, line: &str) {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        let mut numbers = rest.split(' ').map(|it| it.parse::<u64>().expect("a number"));
        match word {
            "primaries" | "record" | "old" => {
                match word {
                    "primaries" => self.map.shards = map(numbers).shards,
                    "old" => self.map.client_kinds = None,
                    _ => {
                        let recorded = self.map.client_kinds.get_or_insert_default();
                        self.router
                            .take_new_programs()
                            .into_iter()
                            .for_each(|it| it.add_to(recorded));
                    }
                }
                self.router.set_map(self.front.now(), self.map.clone());
            }
            "restart" => {
                self.run_line("down 0");
                self.run_line("down 1");
                self.is_down = [false; 2];
                self.front.to_gateway.clear();
                self.router = router(self.map.clone());
            }
            "down" | "up" => {
                let shard = numbers.next().expect("a shard") as usize;
                self.is_down[shard] = word == "down";
                let links = std::mem::take(&mut self.shards[shard].links);
                self.front.to_gateway.extend(links.into_keys().map(Request::Closed));
            }
            "in" => self.shards[numbers.next().expect("a shard") as usize].run_line(&rest[2..]),
            "wait" => {
                for _ in 0..numbers.next().expect("a duration") / 10 {
                    self.front.now_ms += 10;
                    self.run_until_idle();
                }
            }
            _ => self.front.run_line(line),
        }
    }

    fn run_until_idle(&mut self) {
        loop {
            let now = self.front.now();
            let mut out = Vec::new();
            for shard in &mut self.shards {
                shard.now_ms = self.front.now_ms;
                shard.run_until_idle();
                self.front.to_gateway.append(&mut shard.to_gateway);
            }
            if self.front.to_gateway.is_empty() && self.router.deadline().is_none_or(|at| at > now)
            {
                return;
            }
            self.router.step(now, std::mem::take(&mut self.front.to_gateway), &mut out);
            out.into_iter().for_each(|action| self.perform(action));
        }
    }

    fn perform(&mut self, action: GatewayAction) {
        match action {
            GatewayAction::Dial(id, node) => match id.shard().expect("a link") {
                shard if self.is_down[shard] => self.front.to_gateway.push(Request::Closed(id)),
                shard => {
                    self.shards[shard].links.insert(id, node);
                    self.shards[shard].request(node, Request::Gateway(id));
                }
            },
            GatewayAction::Respond(Response::Send(id, bytes)) if let Some(shard) = id.shard() => {
                if let Some(&node) = self.shards[shard].links.get(&id) {
                    self.shards[shard].request(node, Request::Received(id, bytes.into()));
                }
            }
            GatewayAction::Respond(Response::Close(id)) if id.shard().is_some() => {}
            GatewayAction::Respond(response) => self.front.receive(response),
        }
    }
}

#[test]
fn replies_keep_the_order_of_the_requests_while_shards_overlap() {
    run("3a> GET a; GET b
         3a< $-1 $-1
         in 1 hold
         3a> SET a 1; SET b 2; CLUSTER KEYSLOT b; INCR a
         3a<
         3b> GET b
         3b< $1 2
         in 1 release
         3a< +OK +OK :3300 :2");
}

#[test]
fn a_write_whose_reply_was_lost_runs_once() {
    run("3a> INCR a
         in 1 mute
         3a> INCR a; INCR b
         in 1 cut
         3a> GET a
         3a< :1 :2 :1 $1 2");
}

#[test]
fn a_shard_that_is_down_refuses_only_its_own_keys_and_writes_nothing() {
    run("down 1
         3a> SET b 1; SET a 1; GET b
         3a< +OK
         wait 5500
         3a< -CLUSTERDOWN Hash slot not served $1 1
         up 1
         wait 1000
         3a> GET a
         3a< $-1");
}

#[test]
fn a_shard_that_cannot_confirm_a_read_gives_the_error_that_cluster_clients_retry() {
    run("3a> GET a
         in 1 hold
         3a> GET a
         in 1 refuse
         3a< $-1 -CLUSTERDOWN...");
}

#[test]
fn keys_of_different_slots_are_refused_in_a_command_and_in_a_transaction() {
    run("3a> MSET {a}1 1 {a}2 2; MGET a b
         3a< +OK -CROSSSLOT...
         3a> MULTI; ECHO x; INCR {a}1; INCR {a}2; EXEC
         3a< +OK +QUEUED +QUEUED +QUEUED *3 $1 x :2 :3
         3a> MULTI; SET a 1; SET b 1; EXEC
         3a< +OK +QUEUED +QUEUED -CROSSSLOT...
         3a> EXISTS a; EXISTS b
         3a< :0 :0");
}

#[test]
fn a_cluster_clients_command_on_all_keys_covers_the_shards_that_the_map_gives_this_node() {
    run("3a> SET a 1; SET b 1; SET c 1; DBSIZE
         3a< +OK +OK +OK :3
         primaries 1 3
         3b> CLUSTER SLOTS
         wait 800
         3b< *2...
         3b> DBSIZE; KEYS *; FLUSHALL; GET b; GET a; DBSIZE
         3b< :1 *1 $1 a +OK $1 1 $-1 :0");
}

#[test]
fn a_plain_clients_command_on_all_keys_covers_all_shards() {
    run("primaries 1 3
         3a> SET a 1; SET b 1
         3b> DBSIZE; KEYS *; SCAN 0; SCAN 1; FLUSHALL; EXISTS a; EXISTS b
         3b< :2 *2 $1 b $1 a *2 $1 1 *1 $1 b *2 $1 0 *1 $1 a +OK :0 :0
         3a> SSUBSCRIBE a b
         3b> PUBSUB SHARDNUMSUB a b c
         3b< *6 $1 a :1 $1 b :1 $1 c :0");
}

#[test]
fn every_node_knows_a_program_that_has_asked_for_the_map() {
    run("primaries 1 3
         3a> SET a 1; SET b 1
         3b> CLIENT SETINFO lib-name cluster; CLUSTER SLOTS
         wait 100
         record
         wait 200
         3b< +OK
         wait 100
         3b< *2...
         restart
         3c> AUTH default any; CLIENT SETINFO lib-name cluster; DBSIZE
         3c< +OK +OK :1
         3c> GET b; DBSIZE
         3c< $1 1 :1
         3d> AUTH default any; CLIENT SETINFO lib-name plain; DBSIZE
         3d< +OK +OK :2");
}

/// Shard 1 is this node's. It has the key `a`, and shard 0 has `b` and `c`.
fn run_with_keys(script: &str) {
    run(&format!(
        "primaries 1 3
         wait 10000
         3a> SET a 1; SET b 1; SET c 1
         3a< +OK +OK +OK
         {script}"
    ));
}

#[test]
fn a_map_for_a_client_without_a_library_makes_no_other_command_partial() {
    run_with_keys(
        "3b> CLUSTER NODES
         record
         wait 300
         3b< $...
         3b> DBSIZE
         3b< :1
         restart
         3c> AUTH default any
         3c< +OK
         3c> DBSIZE
         3c< -ERR cannot tell whether you mean all shards...
         3c> SCAN 0
         3c< -ERR cannot tell...
         3c> FLUSHALL
         3c< -ERR cannot tell...
         3c> SUBSCRIBE __keyevent@0__:set
         3c< -ERR cannot tell...
         3c> INFO keyspace
         3c< -ERR cannot tell...
         3c> QUORATE LIBRARY PLAIN
         3c<
         record
         wait 300
         3c> CLUSTER NODES
         3c< +OK $...
         record
         restart
         3d> AUTH default any; DBSIZE; QUORATE LIBRARY CLUSTER
         record
         wait 300
         3d> DBSIZE
         3d< +OK :3 +OK :1",
    );
}

#[test]
fn the_prompt_of_redis_cli_is_plain_and_leaves_no_record() {
    run_with_keys(
        "3b> COMMAND DOCS get; CLUSTER SLOTS
         3b< *...
         record
         3b> DBSIZE
         3b< :3
         3a> DBSIZE
         3a< :3",
    );
}

#[test]
fn a_library_is_declared_by_name_and_only_once_the_cluster_has_the_record() {
    run_with_keys(
        "3b> CLIENT SETINFO lib-name x
         3a> QUORATE LIBRARY CLUSTER x
         wait 5100
         3a< -TRYAGAIN...
         3b> DBSIZE
         3a> QUORATE LIBRARY CLUSTER x
         record
         wait 300
         3a> DBSIZE
         3a< +OK :3
         3b> DBSIZE
         3b< +OK :3 :1
         3a> QUORATE LIBRARY OTHER
         3a< -ERR use QUORATE CLIENT...
         old
         3a> QUORATE LIBRARY PLAIN
         3a< -ERR QUORATE LIBRARY needs cluster level 15...",
    );
}

#[test]
fn a_program_that_the_instance_has_no_room_for_must_declare_its_kind() {
    let fill =
        (0..256).map(|it| format!("3a> QUORATE LIBRARY PLAIN {it}\nrecord\nwait 300\n3a< +OK\n"));
    run_with_keys(&format!(
        "{}3a> DBSIZE
         3a< -ERR cannot tell...
         3a> QUORATE LIBRARY PLAIN
         3a< -ERR an instance remembers 256 libraries...
         3a> QUORATE CLIENT PLAIN; DBSIZE
         3a< +OK :3",
        String::from_iter(fill)
    ));
}

/// `3b` has the login and the library of a cluster client. `STRAY` sends 8 keys of the other node.
fn run_beside_cluster_client(script: &str) {
    let script = script.replace("STRAY", "3b> EXISTS b\n3b< :1\n".repeat(8).trim_end());
    run_with_keys(&format!(
        "3a> CLIENT SETINFO lib-name x; CLUSTER SLOTS
         record
         3b> CLIENT SETINFO lib-name x
         3b< +OK
         {script}"
    ));
}

#[test]
fn a_connection_that_ignores_the_map_gets_no_part_for_the_whole() {
    run_beside_cluster_client(
        "STRAY
         3b> FLUSHALL
         3b< -ERR this connection sends keys like a plain client...
         3b> QUORATE CLIENT PLAIN; DBSIZE; QUORATE CLIENT CLUSTER; DBSIZE
         3b< +OK :3 +OK :1",
    );
}

#[test]
fn stray_keys_around_a_failover_or_among_many_others_do_not_count() {
    run_beside_cluster_client(&format!(
        "STRAY
         primaries 2 3
         3b> DBSIZE
         3b< :1
         STRAY
         wait 10000
         3b> DBSIZE
         3b< :1
         {}STRAY
         3b> DBSIZE
         3b< :1",
        "3b> EXISTS a\n3b< :1\n".repeat(30)
    ));
}

#[test]
fn info_adds_up_the_shards_that_dbsize_covers() {
    run_with_keys(
        "3a> INFO keyspace
         3a< $56 # Keyspace db0:keys=3,expires=0,avg_ttl=0,subexpiry=0...
         3b> QUORATE CLIENT CLUSTER; INFO keyspace
         3b< +OK $56 # Keyspace db0:keys=1,...
         3a> MULTI; INFO; DISCARD
         3a< +OK -ERR Command not allowed inside a transaction +OK
         down 0
         3c> AUTH default any
         3c< +OK
         3c> INFO
         wait 600
         3c< $...
         3c> INFO keyspace
         wait 5000
         3c< -CLUSTERDOWN...",
    );
}

#[test]
fn until_programs_can_be_recorded_every_client_counts_as_a_cluster_client() {
    run("primaries 1 3
         old
         3a> SET a 1; SET b 1; DBSIZE
         3a< +OK +OK :1
         3b> CLUSTER SLOTS
         3b< *2...");
}

#[test]
fn only_a_client_that_has_followed_the_map_is_redirected() {
    run("primaries 3 1
         3a> GET b
         3b> GET a; GET b
         primaries 2 1
         wait 600
         3a> GET b
         3a< $-1 -MOVED 3300 n2:6379
         3b> GET b
         3b< $-1 $-1 $-1");
}

#[test]
fn each_shard_learns_the_clients_user_and_protocol() {
    run("3b> ACL SETUSER ann on >pw +@all ~a ~b
         3a> HELLO 3 AUTH ann pw
         3a< %7...
         3a> GET a; GET b; GET c
         3a< _ _ -NOPERM...
         3a> GET d
         3a< -NOPERM...");
}

#[test]
fn a_subscriber_gets_each_message_once_from_any_shard() {
    run("3a> SUBSCRIBE a b
         3a< *3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2
         3b> PUBLISH a 1
         3b> PUBLISH b 2
         3a< *3 $7 message $1 a $1 1 *3 $7 message $1 b $1 2
         3b< :1 :1");
}

#[test]
fn a_subscription_begins_while_earlier_changes_are_unconfirmed() {
    run("3a> SUBSCRIBE a
         3a< *3 $9 subscribe $1 a :1
         in 1 hold
         3a> UNSUBSCRIBE a; SUBSCRIBE c; UNSUBSCRIBE c; SUBSCRIBE b; PING
         3b> PUBLISH c 1; PUBLISH b 2
         3b< :0 :1
         3a<
         in 1 release
         3a< *3 $11 unsubscribe $1 a :0 *3 $9 subscribe $1 c :1 *3 $11 unsubscribe $1 c :0 *3 $9 subscribe $1 b :1 *3 $7 message $1 b $1 2 *2 $4 pong $0");
}

#[test]
fn commands_that_move_slots_are_refused_by_name() {
    run("3a> CLUSTER SETSLOT 1 STABLE
         3a< -ERR CLUSTER SETSLOT is not supported...
         3a> SELECT 1
         3a< -ERR SELECT is not allowed in cluster mode");
}
