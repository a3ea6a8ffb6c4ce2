"""Named instances: their commands, logins, isolation and Sentinel."""

import contextlib

import pytest
import redis

from tests.harness import MIB, eventually, processes, wait_until

from .chains import create_instance, endpoint, instances, receive, refusal, replicas, retry, sentinel, settled, subscribe

FIELDS = ("maxmemory", "policy", "durability", "replicas", "cluster", "loading")


@pytest.fixture
def cluster(four_nodes, users):
    return four_nodes


def test_the_list_and_the_status_describe_an_instance(cluster, users):
    client = users["shop"].redis()
    assert client.flushall() and client.mset({"a": 1, "b": 2})
    shop, blog = settled(cluster, "shop", lambda it: it["keys"] == 2), settled(cluster, "blog")
    assert [shop[it] for it in FIELDS] == [32 * MIB, "noeviction", "always", 3, False, False]
    assert [blog[it] for it in FIELDS] == [16 * MIB, "allkeys-lru", "everysec", 3, False, False]
    (shard,) = shop["shards"]
    assert shard["slots"] == [0, 16383] and shard["primary"] == shard["serving"][0] and shop["memory_bytes"] > 0
    assert sorted(it["node"] for it in replicas(cluster, "shop") if it["state"] == "serving") == sorted(shard["placed"])
    pids = [it["pid"] for name in ("shop", "blog") for it in replicas(cluster, name)]
    assert len(set(pids)) == 6 and all(map(processes.is_alive, pids))
    assert "shop" in cluster.quorate("redis list") and "shop" in cluster.quorate("status")
    assert any(it.startswith("quorate_redis_instance_") and 'name="shop"' in it and 'shard="0"' in it for it in cluster[shard["primary"]].metrics())


def check_unchanged(cluster):
    listed = instances(cluster)
    assert set(listed) == {"blog", "default", "shop"} and (listed["shop"]["maxmemory"], listed["shop"]["replicas"]) == (32 * MIB, 3)


@pytest.mark.parametrize(("command", "cause"), [
    ("create shop --maxmemory 1M", "exists"), ("create default", "default"), ("create a.b", "name"), ("create 'a b'", "name"),
    ("create new --maxmemory 100T", "memory"), ("create new --replicas 1000", "replicas"), ("create new --replicas 0", "replicas"),
    ("create new --shards 0", "shards"), ("create new --policy newest", "newest"), ("create new --durability never", "never"),
    ("set shop --maxmemory 100T", "memory"), ("set shop --shards 65", "shards"), ("set shop --shards 0", "none"), ("set shop --shards 2 --maxmemory 1T --force", "memory"), ("set new --replicas 2", "new"),
    ("delete new", "new"), ("delete default", "default"), ("url new", "new"), ("url shop", "user add"),
])
def test_a_mistake_is_refused_with_its_reason(cluster, command, cause):
    cluster.admin.fails(f"quorate redis {command}", cause)
    check_unchanged(cluster)


@pytest.mark.parametrize("command", ["create new", "set shop --replicas 2", "delete shop"])
def test_only_an_administrator_manages_instances(cluster, users, command):
    users["shop"].fails(f"quorate redis {command}", "admin")
    check_unchanged(cluster)


def test_the_login_chooses_the_instance_at_every_node(cluster, users, check_names):
    check_names()
    both, admin = cluster.add_user("both", "redis@shop", "redis@blog"), cluster.admin
    for user, login, name in (
        (users["shop"], None, "shop"), (users["default"], None, "default"), (both, "both.shop", "shop"), (both, "both.blog", "blog"),
        (admin, "admin.blog", "blog"), (admin, None, "default"),
    ):
        assert {user.redis(node, username=login, protocol=protocol).get("whose") for node in cluster for protocol in (2, 3)} == {name.encode()}


def test_user_add_prints_urls_that_work(cluster, check_names):
    def token(name):
        return (cluster.admin.home / name / "token").read_text().strip()

    printed = cluster.quorate("user add reader --grant redis@shop")
    assert f"rediss://reader.shop:{token('reader')}@" in printed
    urls = cluster.admin.json("user add writer --grant redis@shop --grant redis@blog")["redis_urls"]
    for name in ("shop", "blog"):
        assert urls[name].startswith(tuple(f"rediss://writer.{name}:{token('writer')}@{node.address('redis')}" for node in cluster))
        assert retry(redis.Redis.from_url(urls[name], ssl_ca_certs=str(cluster.admin.ca)).get, "whose") == name.encode()


@pytest.mark.parametrize(("first", "second"), [("shop", "blog"), ("shop", "default"), ("default", "shop")])
def test_a_connection_stays_in_its_instance(users, check_names, first, second):
    """A later login may be refused or followed, but it never gives one user's rights in the other's instance."""
    client, other, expected = users[first].redis(instance=first, single_connection_client=True), users[second], first
    assert client.get("whose") == first.encode()
    with contextlib.suppress(redis.ResponseError, redis.AuthenticationError):
        client.auth(other.token, None if second == "default" else f"{other.name}.{second}")
        expected = second
    assert client.get("whose") == expected.encode()


def test_databases_are_separate(users):
    clients = {name: user.redis(instance=name, db=7) for name, user in users.items()}
    for name, client in clients.items():
        assert client.set(name, 1)
    assert [client.keys() for client in clients.values()] == [[name.encode()] for name in clients]
    assert clients["blog"].flushall() and clients["default"].swapdb(7, 8)
    assert [client.dbsize() for client in clients.values()] == [1, 0, 0]
    assert users["default"].redis(db=8).get("default") == b"1"


def test_channels_are_separate(users):
    subscribers = {name: subscribe(user.redis(4, name), "*") for name, user in users.items()}
    for text in ("first", "last"):
        for name, user in users.items():
            user.redis(2, name).publish("news", f"{text} of {name}")
    for name, subscriber in subscribers.items():
        assert [receive(subscriber).decode() for _ in range(2)] == [f"first of {name}", f"last of {name}"]
        subscriber.close()


def test_scripts_and_settings_are_separate(cluster, users):
    shop, blog, default = clients = [cluster.admin.redis(instance=name) for name in users]
    digest = shop.script_load("return 'shop'")
    shop.function_load("#!lua name=library\nredis.register_function('answer', function() return 42 end)")
    assert shop.config_set("notify-keyspace-events", "KEA") and blog.script_flush() and default.function_flush()
    assert [it.script_exists(digest) + [len(it.function_list())] for it in clients] == [[True, 1], [False, 0], [False, 0]]
    assert [bool(it.config_get("notify-keyspace-events")["notify-keyspace-events"]) for it in clients] == [True, False, False]
    assert [it.config_get("maxmemory-policy")["maxmemory-policy"] for it in clients] == ["noeviction", "allkeys-lru", "noeviction"]
    assert [users["shop"].redis(node).evalsha(digest, 0) for node in cluster] == [b"shop"] * 4
    assert shop.config_set("notify-keyspace-events", "")


@pytest.mark.parametrize(("name", "master"), [("shop", "shop"), ("blog", "blog"), ("default", "mymaster")])
def test_sentinel_names_each_instance(cluster, users, check_names, name, master):
    sentinels = [sentinel(users[name], [node], name) for node in cluster]
    for it in sentinels:
        assert it.master_for(master).get("whose") == it.slave_for(master).get("whose") == name.encode()

    def check_head():
        head = cluster[settled(cluster, name)["shards"][0]["primary"]]
        assert {it.discover_master(master) for it in sentinels} == {endpoint(head)}

    if name != "default":
        eventually(check_head)


def test_set_changes_a_running_instance(cluster):
    client, value = create_instance(cluster, "small", "--maxmemory 2M --replicas 2").redis(), bytes(100_000)

    def fill():
        for number in range(60):
            client.set(number, value)

    assert "maxmemory" in refusal(fill) and 15 <= client.dbsize() <= 22
    # The instance's own settings cannot exceed what is reserved for it.
    with contextlib.suppress(redis.ResponseError):
        cluster.admin.redis(instance="small").config_set("maxmemory", "1gb")
    assert "maxmemory" in refusal(fill)
    cluster.quorate("redis set small --maxmemory 4M --replicas 3")
    retry(client.set, "more", value)
    assert "maxmemory" in refusal(fill) and 35 <= client.dbsize() <= 43
    settled(cluster, "small", lambda it: (it["maxmemory"], it["replicas"]) == (4 * MIB, 3))
    cluster.quorate("redis set small --policy allkeys-lru --replicas 2")
    retry(client.set, "evicting", value)
    fill()
    # As in Redis, keys of the same second are equally old, so any one may be evicted.
    assert client.dbsize() <= 43 and value in client.mget(range(55, 60))
    settled(cluster, "small", lambda it: (it["policy"], it["replicas"]) == ("allkeys-lru", 2))
    wait_until("the end of the third replica", lambda: len(replicas(cluster, "small")) == 2)
    cluster.quorate("redis delete small")
