"""What an instance with three shards answers to the commands of Redis Cluster, and to those that span shards."""

import re

import pytest
import redis

from tests.harness import tools, wait_until

from .chains import create_instance, endpoint, has_distinct_primaries, refusal, settled, tag_of


@pytest.fixture(scope="module")
def user(four_nodes):
    return create_instance(four_nodes, "wide", "--shards 3 --maxmemory 48M")


@pytest.fixture
def shards(user):
    return settled(user.cluster, "wide", has_distinct_primaries)["shards"]


@pytest.fixture
def tags(shards):
    return [tag_of(it) for it in shards]


def connect(user, node, protocol=2):
    """One connection, whose replies are not converted."""
    client = user.redis(node, "wide", single_connection_client=True, decode_responses=True, protocol=protocol)
    client.response_callbacks.clear()
    return client


def run(client, command):
    return client.execute_command(*command.split())


def as_map(reply):
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def test_every_node_gives_the_same_map(four_nodes, user, shards):
    ids = {node.id: run(connect(user, node), "CLUSTER MYID") for node in four_nodes}
    assert len(set(ids.values())) == 4 and all(re.fullmatch("[0-9a-f]{40}", it) for it in ids.values())
    expected = [[*it["slots"], *endpoint(four_nodes[it["primary"]]), ids[it["primary"]]] for it in shards]
    for node, id in ids.items():
        client = connect(user, node, protocol=2 + node % 2)
        assert sorted([*row[:2], *row[2][:3]] for row in run(client, "CLUSTER SLOTS")) == expected
        rows = [(it["slots"], as_map(row)) for it in map(as_map, run(client, "CLUSTER SHARDS")) for row in it["nodes"]]
        assert sorted([*slots, it["endpoint"], it.get("tls-port") or it["port"], it["id"]] for slots, it in rows if it["role"] == "master") == expected
        lines = [line.split() for line in run(client, "CLUSTER NODES").splitlines()]
        assert sorted(it[0] for it in lines) == sorted(ids.values()) and [it[0] for it in lines if "myself" in it[2]] == [id]
        assert {it[8]: it[0] for it in lines if "master" in it[2]} == {f"{it[0]}-{it[1]}": it[4] for it in expected}
        assert {"cluster_state:ok", "cluster_slots_ok:16384", "cluster_known_nodes:4", "cluster_size:3"} <= set(run(client, "CLUSTER INFO").split())
        assert "cluster_enabled:1" in run(client, "INFO") and run(client, "READONLY") == run(client, "READWRITE") == "OK"
        assert [run(client, f"CLUSTER KEYSLOT {key}") for key in ("123456789", "foo", "{}foo", "a{foo}b")] == [12739, 12182, 9500, 12182]


def test_any_node_serves_any_slot_in_order(four_nodes, user, tags):
    for node in four_nodes:
        pipeline = connect(user, node).pipeline(False)
        for number in range(300):
            pipeline.incrby(f"{tags[number % 3]}order at {node}", 1 + number % 3).echo(number)
        assert pipeline.execute() == [it for number in range(300) for it in ((number // 3 + 1) * (1 + number % 3), str(number))]


def test_keys_of_two_slots_are_refused_and_those_of_one_are_not(user, tags):
    client = connect(user, 4)
    for command in ("MSET {a}1 x {b}1 y", "DEL {a}1 {b}1", "RENAME {a}1 {b}1", "EVAL return 2 {a}1 {b}1", "BLPOP {a}1 {b}1 1"):
        assert "same slot" in refusal(run, client, command), command
    assert [run(client, it) for it in ("MULTI", "SET {a}1 x", "SET {b}1 y")] == ["OK", "QUEUED", "QUEUED"]
    assert "same slot" in refusal(run, client, "EXEC")
    assert "non local key" in refusal(client.eval, "redis.call('SET', ARGV[1], 1)", 1, f"{tags[0]}1", f"{tags[1]}stray")
    assert [client.exists(key) for key in ("{a}1", "{b}1", f"{tags[1]}stray")] == [0, 0, 0]
    for tag in tags:
        assert [run(client, it.replace("@", tag)) for it in ("MSET @1 1 @2 2", "WATCH @1", "MULTI", "INCR @1", "INCR @2", "EXEC")][-1] == [2, 3]
        assert [run(client, it.replace("@", tag)) for it in ("WATCH @1", "INCR @1", "MULTI", "INCR @2", "EXEC")][-1] is None


def test_a_plain_client_lists_and_flushes_all_keys(four_nodes, tags):
    user, keys = four_nodes.add_user("plain", "redis@wide"), sorted(f"{tag}all" for tag in tags)
    for node in four_nodes:
        assert all(user.redis(1, "wide").set(key, 1) for key in keys)
        assert sorted(user.redis(node, "wide", decode_responses=True).scan_iter("*all")) == keys
        assert user.redis(node, "wide").flushall() and not any(user.redis(1, "wide").exists(key) for key in keys)


def test_each_primary_lists_and_flushes_its_own_keys_for_a_cluster_client(four_nodes, shards, tags):
    """Like many cluster clients, it fetches the map on a connection of its own. Here that leads to a worker."""
    user = four_nodes.add_user("mapper", "redis@wide")
    assert run(connect(user, 4), "CLUSTER SLOTS")
    clients, keys = [connect(user, it["primary"]) for it in shards], [f"{tag}own" for tag in tags]
    assert all(client.flushall() for client in clients) and all(client.set(key, 1) for client, key in zip(clients, keys, strict=True))
    for client, key in zip(clients, keys, strict=True):
        slot = run(client, f"CLUSTER KEYSLOT {key}")
        assert client.keys() == run(client, f"CLUSTER GETKEYSINSLOT {slot} 10") == [key]
        assert client.dbsize() == run(client, f"CLUSTER COUNTKEYSINSLOT {slot}") == 1
    assert clients[1].flushall() and [clients[0].exists(key) for key in keys] == [1, 0, 1]


def test_info_adds_up_all_shards_for_a_plain_client(four_nodes, shards, tags):
    user = four_nodes.add_user("counter", "redis@wide")
    for protocol in (2, 3):
        client = user.redis(shards[0]["primary"], "wide", protocol=protocol)
        assert client.flushall() and all(client.set(f"{tag}counted", 1, ex=600) for tag in tags[1:])
        info = client.info()
        assert (info["db0"]["keys"], info["db0"]["expires"], info["maxmemory"], info["maxmemory_human"]) == (2, 2, 48 << 20, "48.00M")


@pytest.mark.needs(tools.REDIS)
def test_redis_cli_gets_no_part_for_the_whole_after_it_has_shown_the_map(four_nodes, shards, tags):
    user = four_nodes.add_user("person", "redis@wide")
    assert user.redis(1, "wide").flushall() and all(user.redis(1, "wide").set(tag, 1) for tag in tags)
    first, second = (f"redis-cli -e --tls --cacert {user.ca} --user person.wide -h {host} -p {port}" for host, port in (endpoint(four_nodes[it["primary"]]) for it in shards[:2]))
    assert user.shell(f"{first} dbsize") == "3\n" and user.shell(f"{first} cluster nodes")
    for command in ("dbsize", "flushall", "--scan"):
        user.fails(f"{second} {command}", "QUORATE LIBRARY PLAIN")
    assert "3 keys in 3 masters" in user.shell(f"{first} --cluster info {four_nodes[1].address('redis')}")
    assert user.shell(f"{first} quorate library plain; {first} cluster slots >/dev/null; {second} dbsize; {second} --scan | wc -l").split() == ["OK", "3", "3"]


def test_scripts_and_settings_reach_all_shards(four_nodes, user, tags):
    admin = connect(four_nodes.admin, 4)
    digest = admin.script_load("return KEYS[1]")
    assert [connect(user, 1).evalsha(digest, 1, tag) for tag in tags] == tags
    assert admin.config_set("hash-max-listpack-entries", 1)
    for tag in tags:
        assert admin.hset(f"{tag}hash", mapping={"a": 1, "b": 2}) and run(admin, f"OBJECT ENCODING {tag}hash") == "hashtable"


def test_messages_and_blocked_clients_cross_nodes(user, tags):
    subscriber, publisher, waiter = connect(user, 4), connect(user, 2), connect(user, 3)
    for tag in tags:
        assert run(subscriber, f"SUBSCRIBE {tag}")[:2] == ["subscribe", tag] and run(subscriber, f"SSUBSCRIBE {tag}")[:2] == ["ssubscribe", tag]
    for tag in tags:
        for verb, kind in (("PUBLISH", "message"), ("SPUBLISH", "smessage")):
            run(publisher, f"{verb} {tag} text")
            assert subscriber.connection.read_response() == [kind, tag, "text"]
        waiter.connection.send_command("BLPOP", f"{tag}jobs", 0)
        assert not waiter.connection.can_read(0.2) and publisher.rpush(f"{tag}jobs", "job")
        assert waiter.connection.read_response() == [f"{tag}jobs", "job"]


@pytest.mark.parametrize(("command", "name"), [
    ("CLUSTER SETSLOT 1 STABLE", "SETSLOT"), ("CLUSTER ADDSLOTS 1", "ADDSLOTS"), ("CLUSTER DELSLOTS 1", "DELSLOTS"), ("CLUSTER FAILOVER", "FAILOVER"),
    ("MONITOR", "MONITOR"), ("CLIENT REPLY OFF", "REPLY"), ("CLIENT TRACKING ON REDIRECT 1", "REDIRECT"), ("SELECT 1", "SELECT"),
])
def test_an_unsupported_command_is_refused_by_name(user, command, name):
    admin = connect(user.cluster.admin, 1)
    assert name in refusal(run, admin, command).upper()
    assert run(admin, "SELECT 0") == "OK" and admin.set("served", 1)


def test_only_a_follower_of_an_earlier_map_is_redirected(four_nodes, user, shards, tags):
    """It drains a node, so it comes last."""
    node, key = shards[0]["primary"], f"{tags[0]}moved"
    follower, plain = connect(user, node), connect(user, node)
    assert run(follower, "CLUSTER SLOTS") and follower.set(key, 0) and all(plain.set(f"{tag}plain", 1) for tag in tags)
    four_nodes.quorate(f"node drain {node}")
    primary, applied = settled(four_nodes, "wide", lambda it: node not in it["shards"][0]["placed"])["shards"][0]["primary"], []

    def redirection():
        try:
            applied.append(follower.incr(key))
        except redis.exceptions.MovedError as error:
            return error.node_addr
        return None

    assert wait_until("MOVED", redirection) == endpoint(four_nodes[primary])
    assert int(plain.get(key)) == len(applied)
