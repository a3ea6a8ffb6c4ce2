"""Tests what an instance with shards answers to the commands of Redis Cluster, and to those that span shards.

    cluster_protocol.py --quorate target/release/quorate [CASE ...]

Three shards run on three voters and a worker, with TLS and users. The script ends with `N passed, M failed`.
"""

import argparse
import re
import sys
from typing import Any

import redis
from instance_cluster import HOST, REDIS, InstanceCluster, Record, namespaces, refusal, tag_of, wait_until

NODES = (1, 2, 3, 4)


class Wide:
    """The instance, once each shard has a primary of its own."""

    def __init__(self, cluster: InstanceCluster) -> None:
        self.cluster, self.url = cluster, cluster.create("wide", "--shards", "3", "--maxmemory", "48M")
        self.settle()
        self.tags = [tag_of(it) for it in self.shards]

    def settle(self) -> None:
        self.shards = self.cluster.instances.settled("wide", lambda it: len({shard["primary"] for shard in it["shards"]}) == 3)["shards"]
        self.primaries: list[int] = [it["primary"] for it in self.shards]

    def client(self, node: int, url: str | None = None, protocol: int = 2) -> Any:
        """One connection, whose replies are not converted."""
        client = self.cluster.client(url or self.url, node, single_connection_client=True, decode_responses=True, protocol=protocol)
        client.response_callbacks.clear()
        return client


def run(client: Any, command: str) -> Any:
    return client.execute_command(*command.split())


def as_map(reply: Any) -> Any:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def every_node_gives_the_same_map(wide: Wide) -> None:
    ids = {REDIS + node - 1: run(wide.client(node), "CLUSTER MYID") for node in NODES}
    assert len(set(ids.values())) == len(NODES) and all(re.fullmatch("[0-9a-f]{40}", it) for it in ids.values())
    expected = [[*it["slots"], HOST, (port := REDIS + it["primary"] - 1), ids[port]] for it in wide.shards]
    for node in NODES:
        client = wide.client(node, protocol=2 + node % 2)
        assert sorted([*row[:2], *row[2][:3]] for row in run(client, "CLUSTER SLOTS")) == expected
        shards = [(it["slots"], [as_map(row) for row in it["nodes"]]) for it in map(as_map, run(client, "CLUSTER SHARDS"))]
        assert sorted([*slots, it["endpoint"], it.get("tls-port") or it["port"], it["id"]] for slots, rows in shards for it in rows if it["role"] == "master") == expected
        lines = [line.split() for line in run(client, "CLUSTER NODES").splitlines()]
        assert sorted(it[0] for it in lines) == sorted(ids.values()) and [it[0] for it in lines if "myself" in it[2]] == [ids[REDIS + node - 1]]
        assert {it[8]: it[0] for it in lines if "master" in it[2]} == {f"{it[0]}-{it[1]}": it[4] for it in expected}
        assert {"cluster_state:ok", "cluster_slots_ok:16384", "cluster_known_nodes:4", "cluster_size:3"} <= set(run(client, "CLUSTER INFO").split())
        assert "cluster_enabled:1" in run(client, "INFO") and run(client, "READONLY") == run(client, "READWRITE") == "OK"
        assert [run(client, f"CLUSTER KEYSLOT {key}") for key in ("123456789", "foo", "{}foo", "a{foo}b")] == [12739, 12182, 9500, 12182]


def any_node_serves_any_slot_in_order(wide: Wide) -> None:
    for node in NODES:
        pipeline = wide.client(node).pipeline(False)
        for number in range(300):
            pipeline.incrby(f"{wide.tags[number % 3]}order at {node}", 1 + number % 3).echo(number)
        assert pipeline.execute() == [it for number in range(300) for it in ((number // 3 + 1) * (1 + number % 3), str(number))]


def keys_of_two_slots_are_refused_and_those_of_one_are_not(wide: Wide) -> None:
    client = wide.client(NODES[-1])
    for command in ("MSET {a}1 x {b}1 y", "DEL {a}1 {b}1", "RENAME {a}1 {b}1", "EVAL return 2 {a}1 {b}1", "BLPOP {a}1 {b}1 1"):
        assert "same slot" in refusal(run, client, command), command
    assert [run(client, it) for it in ("MULTI", "SET {a}1 x", "SET {b}1 y")] == ["OK", "QUEUED", "QUEUED"]
    refusal(run, client, "EXEC")
    refusal(client.eval, "redis.call('SET', ARGV[1], 1)", 1, f"{wide.tags[0]}1", f"{wide.tags[1]}stray")
    assert [client.exists(key) for key in ("{a}1", "{b}1", f"{wide.tags[1]}stray")] == [0, 0, 0]
    for tag in wide.tags:
        assert [run(client, it.replace("@", tag)) for it in ("MSET @1 1 @2 2", "WATCH @1", "MULTI", "INCR @1", "INCR @2", "EXEC")][-1] == [2, 3]
        assert [run(client, it.replace("@", tag)) for it in ("WATCH @1", "INCR @1", "MULTI", "INCR @2", "EXEC")][-1] is None


def each_primary_lists_and_flushes_its_own_keys(wide: Wide) -> None:
    clients, keys = [wide.client(node) for node in wide.primaries], [f"{tag}own" for tag in wide.tags]
    assert all(client.flushall() for client in clients) and all(clients[0].set(key, 1) for key in keys)
    for client, key in zip(clients, keys, strict=True):
        slot = run(client, f"CLUSTER KEYSLOT {key}")
        assert client.keys() == run(client, f"CLUSTER GETKEYSINSLOT {slot} 10") == [key]
        assert client.dbsize() == run(client, f"CLUSTER COUNTKEYSINSLOT {slot}") == 1
    assert clients[1].flushall() and [clients[0].exists(key) for key in keys] == [1, 0, 1]


def scripts_and_settings_reach_all_shards(wide: Wide) -> None:
    admin = wide.client(NODES[-1], wide.cluster.admin_url("wide"))
    digest = admin.script_load("return KEYS[1]")
    assert [wide.client(1).evalsha(digest, 1, tag) for tag in wide.tags] == wide.tags
    assert admin.config_set("hash-max-listpack-entries", 1)
    for tag in wide.tags:
        assert admin.hset(f"{tag}hash", mapping={"a": 1, "b": 2}) and run(admin, f"OBJECT ENCODING {tag}hash") == "hashtable"


def messages_and_blocked_clients_cross_nodes(wide: Wide) -> None:
    subscriber, publisher, waiter = wide.client(4), wide.client(2), wide.client(3)
    for tag in wide.tags:
        assert run(subscriber, f"SUBSCRIBE {tag}")[:2] == ["subscribe", tag] and run(subscriber, f"SSUBSCRIBE {tag}")[:2] == ["ssubscribe", tag]
    for tag in wide.tags:
        for verb, kind in (("PUBLISH", "message"), ("SPUBLISH", "smessage")):
            run(publisher, f"{verb} {tag} text")
            assert subscriber.connection.read_response() == [kind, tag, "text"]
        waiter.connection.send_command("BLPOP", f"{tag}jobs", 0)
        assert not waiter.connection.can_read(0.2) and publisher.rpush(f"{tag}jobs", "job")
        assert waiter.connection.read_response() == [f"{tag}jobs", "job"]


def unsupported_commands_are_refused_by_name(wide: Wide) -> None:
    admin = wide.client(1, wide.cluster.admin_url("wide"))
    for command, name in [
        ("CLUSTER SETSLOT 1 STABLE", "SETSLOT"), ("CLUSTER ADDSLOTS 1", "ADDSLOTS"), ("CLUSTER DELSLOTS 1", "DELSLOTS"), ("CLUSTER FAILOVER", "FAILOVER"),
        ("MONITOR", "MONITOR"), ("CLIENT REPLY OFF", "REPLY"), ("CLIENT TRACKING ON REDIRECT 1", "REDIRECT"), ("SELECT 1", "SELECT"),
    ]:
        assert name in (error := refusal(run, admin, command)).upper(), error
    assert run(admin, "SELECT 0") == "OK" and admin.set("served", 1)


def only_a_follower_of_an_earlier_map_is_redirected(wide: Wide) -> None:
    node, key = wide.primaries[0], f"{wide.tags[0]}moved"
    follower, plain = wide.client(node), wide.client(node)
    assert run(follower, "CLUSTER SLOTS") and follower.set(key, 0) and all(plain.set(f"{tag}plain", 1) for tag in wide.tags)
    wide.cluster.quorate("node", "drain", str(node))
    primary, applied = wide.cluster.instances.settled("wide", lambda it: node not in it["shards"][0]["placed"])["shards"][0]["primary"], []

    def redirection() -> Any:
        try:
            applied.append(follower.incr(key))
        except redis.exceptions.MovedError as error:
            return error.node_addr
        return None

    assert wait_until("MOVED", redirection, 60) == (HOST, REDIS + primary - 1)
    assert int(plain.get(key)) == len(applied)


CASES = [
    every_node_gives_the_same_map, any_node_serves_any_slot_in_order, keys_of_two_slots_are_refused_and_those_of_one_are_not,
    each_primary_lists_and_flushes_its_own_keys, scripts_and_settings_reach_all_shards, messages_and_blocked_clients_cross_nodes,
    unsupported_commands_are_refused_by_name, only_a_follower_of_an_earlier_map_is_redirected,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="a part of a function's name")
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with InstanceCluster(args.quorate, "--workers", "1") as cluster:
        wide = Wide(cluster)
        for case in (it for it in CASES if not args.cases or any(part in it.__name__ for part in args.cases)):
            record.case(case.__name__.replace("_", " "), case, wide)
        if record.failed:
            print(cluster.logs())
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
