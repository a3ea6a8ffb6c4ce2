"""Tests named Redis instances: their commands, logins, isolation, Sentinel, outages and deletion.

    instances.py --quorate target/release/quorate [CASE ...]

The cluster has three voters and a worker, TLS and users. The last two cases start one without users.
The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import functools
import json
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import redis
from dataset import QuorateCluster, dataset, quorate, send
from instance_cluster import (
    ADMIN,
    HOST,
    REDIS,
    SENTINEL,
    InstanceCluster,
    Instances,
    Proof,
    Record,
    alive,
    at_port,
    connect,
    eventually,
    namespaces,
    refusal,
    wait_until,
    wait_until_busy,
)

NODES = (1, 2, 3, 4)
MIB = 1 << 20


@dataclass
class Urls:
    """A user's URL for each of two instances, and for `default`."""

    shop: str
    blog: str
    default: str

    def all(self) -> dict[str, str]:
        return dict(vars(self))


def receive(subscriber: Any) -> Any:
    return wait_until("a message", lambda: subscriber.get_message(timeout=1), 120, 0)["data"]


def keep(cluster: InstanceCluster, urls: Urls, key: str) -> Callable[[], None]:
    """Writes another value into each instance. Returns a check that every running node has these values."""
    for name, url in urls.all().items():
        assert cluster.client(url).set(key, name)

    def check() -> None:
        for node in cluster.running():
            for name, url in urls.all().items():
                client = cluster.client(url, node)
                eventually(f"a write to {name} at n{node}", client.set, "probe", 1)
                assert client.get(key) == name.encode(), (name, node)

    return check


def the_list_and_the_status_describe_an_instance(cluster: InstanceCluster, urls: Urls) -> None:
    assert cluster.client(urls.shop).mset({"a": 1, "b": 2})
    shop, blog = cluster.instances.settled("shop", lambda it: it["keys"] == 2), cluster.instances.settled("blog")
    fields = ("maxmemory", "policy", "durability", "replicas", "cluster", "loading")
    assert [shop[it] for it in fields] == [32 * MIB, "noeviction", "always", 3, False, False], shop
    assert [blog[it] for it in fields] == [16 * MIB, "allkeys-lru", "everysec", 3, False, False], blog
    (shard,) = shop["shards"]
    assert shard["slots"] == [0, 16383] and shard["primary"] == shard["serving"][0] and shop["memory_bytes"] > 0, shop
    assert sorted(it["node"] for it in cluster.replicas("shop") if it["state"] == "serving") == sorted(shard["placed"])
    pids = [it["pid"] for name in ("shop", "blog") for it in cluster.replicas(name)]
    assert len(set(pids)) == 6 and all(map(alive, pids)), pids
    assert "shop" in cluster.quorate("redis", "list") and "shop" in cluster.quorate("status")
    metrics = cluster.request(Proof.of(cluster.admin), ADMIN + shard["primary"] - 1, "GET", "/metrics")[1].decode()
    assert any(line.startswith("quorate_redis_instance_") and 'name="shop"' in line and 'shard="0"' in line for line in metrics.splitlines())


def mistakes_are_refused_with_their_reason(cluster: InstanceCluster, _: Urls) -> None:
    for command, cause in [
        ("create shop --maxmemory 1M", "exists"), ("create default", "default"), ("create a.b", "name"), ("create 'a b'", "name"),
        ("create new --maxmemory 100T", "memory"), ("create new --replicas 1000", "replicas"), ("create new --replicas 0", "replicas"),
        ("create new --shards 0", "shards"), ("create new --policy newest", "newest"), ("create new --durability never", "never"),
        ("set shop --maxmemory 100T", "memory"), ("set shop --shards 2", "shards"), ("set new --replicas 2", "new"),
        ("delete new", "new"), ("delete default", "default"), ("url new", "new"), ("url shop", "user add"),
    ]:
        cluster.refused(cluster.admin, f"quorate redis {command}", cause)
    for command in ("create new", "set shop --replicas 2", "delete shop"):
        cluster.refused(cluster.dir / "shop-app", f"quorate redis {command}", "admin")
    listed = cluster.instances.listed()
    assert sorted(listed) == ["blog", "shop"] and (listed["shop"]["maxmemory"], listed["shop"]["replicas"]) == (32 * MIB, 3), listed


def the_login_chooses_the_instance_at_every_node(cluster: InstanceCluster, urls: Urls) -> None:
    keep(cluster, urls, "whose")()
    token = Proof.of(cluster.dir / "shop-app").token
    assert urls.shop.startswith(f"rediss://shop-app.shop:{token}@{HOST}:")
    both = cluster.add_user("both", "redis@shop", "redis@blog")
    for node in NODES:
        for protocol in (2, 3):
            logins = [(f"rediss://:{token}@{HOST}:1", "shop"), *((both[it], it) for it in both), (cluster.admin_url("blog"), "blog"), (cluster.admin_url(None), "default")]
            assert [cluster.client(url, node, protocol=protocol).get("whose").decode() for url, _ in logins] == [name for _, name in logins]
    printed = cluster.quorate("user", "add", "reader", "--grant", "redis@shop")
    assert f"rediss://reader.shop:{Proof.of(cluster.dir / 'reader').token}@" in printed, printed


def a_connection_stays_in_its_instance(cluster: InstanceCluster, urls: Urls) -> None:
    """A later login may be refused or followed, but it never gives one user's rights in the other's instance."""
    keep(cluster, urls, "whose")
    for first, second in (("shop", "blog"), ("shop", "default"), ("default", "shop")):
        client, login, expected = cluster.client(urls.all()[first], single_connection_client=True), urlsplit(urls.all()[second]), first
        assert client.get("whose") == first.encode()
        with contextlib.suppress(redis.ResponseError, redis.AuthenticationError):
            client.auth(login.password, login.username or None)
            expected = second
        assert client.get("whose") == expected.encode(), (first, second)


def databases_are_separate(cluster: InstanceCluster, urls: Urls) -> None:
    clients = {name: cluster.client(url, db=7) for name, url in urls.all().items()}
    for name, client in clients.items():
        assert client.set(name, 1)
    assert [client.keys() for client in clients.values()] == [[name.encode()] for name in clients]
    assert clients["blog"].flushall() and clients["default"].swapdb(7, 8)
    assert [client.dbsize() for client in clients.values()] == [1, 0, 0]
    assert cluster.client(urls.default, db=8).get("default") == b"1"


def channels_are_separate(cluster: InstanceCluster, urls: Urls) -> None:
    subscribers = {name: cluster.client(url, 4).pubsub() for name, url in urls.all().items()}
    for subscriber in subscribers.values():
        subscriber.psubscribe("*")
        assert receive(subscriber) == 1
    for text in ("first", "last"):
        for name, url in urls.all().items():
            cluster.client(url, 2).publish("news", f"{text} of {name}")
    for name, subscriber in subscribers.items():
        assert [receive(subscriber).decode() for _ in range(2)] == [f"first of {name}", f"last of {name}"]
        subscriber.close()


def scripts_and_settings_are_separate(cluster: InstanceCluster, urls: Urls) -> None:
    shop, blog, default = (cluster.client(cluster.admin_url(it)) for it in ("shop", "blog", None))
    digest = shop.script_load("return 'shop'")
    shop.function_load("#!lua name=library\nredis.register_function('answer', function() return 42 end)")
    assert shop.config_set("notify-keyspace-events", "KEA") and blog.script_flush() and default.function_flush()
    assert [it.script_exists(digest) + [len(it.function_list())] for it in (shop, blog, default)] == [[True, 1], [False, 0], [False, 0]]
    assert [bool(it.config_get("notify-keyspace-events")["notify-keyspace-events"]) for it in (shop, blog, default)] == [True, False, False]
    assert [it.config_get("maxmemory-policy")["maxmemory-policy"] for it in (shop, blog, default)] == ["noeviction", "allkeys-lru", "noeviction"]
    assert [cluster.client(urls.shop, node).evalsha(digest, 0) for node in NODES] == [b"shop"] * len(NODES)
    assert shop.config_set("notify-keyspace-events", "")


def a_busy_script_and_killed_processes_stay_in_their_instance(cluster: InstanceCluster, urls: Urls) -> None:
    check, admin = keep(cluster, urls, "before the script"), cluster.client(cluster.admin_url("shop"))
    others = [cluster.client(url, node, single_connection_client=True) for url in (urls.blog, urls.default) for node in NODES]
    own = cluster.client(urls.shop, single_connection_client=True)
    assert all(it.incr("visits") for it in (*others, own)) and admin.config_set("busy-reply-threshold", 100)

    with ThreadPoolExecutor() as threads:
        script = threads.submit(refusal, cluster.client(urls.shop).eval, "while true do end", 0)
        wait_until_busy(admin)
        assert all(it.incr("visits") for it in others)
        assert admin.script_kill() and "killed" in script.result()
    pids = [it["pid"] for it in cluster.replicas("blog")]
    assert cluster.kill_processes("shop") == 3
    assert all(it.incr("visits") for it in others) and all(map(alive, pids))
    check()
    assert own.incr("visits") == 2


def set_changes_a_running_instance(cluster: InstanceCluster, _: Urls) -> None:
    client, value = cluster.client(cluster.create("small", "--maxmemory", "2M", "--replicas", "2")), bytes(100_000)

    def fill() -> None:
        for number in range(60):
            client.set(number, value)

    assert "maxmemory" in refusal(fill) and 15 <= client.dbsize() <= 22
    # The instance's own settings cannot exceed what is reserved for it.
    with contextlib.suppress(redis.ResponseError):
        cluster.client(cluster.admin_url("small")).config_set("maxmemory", "1gb")
    assert "maxmemory" in refusal(fill)
    cluster.quorate("redis", "set", "small", "--maxmemory", "4M", "--replicas", "3")
    eventually("more room", lambda: client.set("more", value))
    assert "maxmemory" in refusal(fill) and 35 <= client.dbsize() <= 43
    cluster.instances.settled("small", lambda it: (it["maxmemory"], it["replicas"]) == (4 * MIB, 3))
    cluster.quorate("redis", "set", "small", "--policy", "allkeys-lru", "--replicas", "2")
    eventually("eviction", lambda: client.set("evicting", value))
    fill()
    # As in Redis, keys of the same second are equally old, so any one may be evicted.
    assert client.dbsize() <= 43 and value in client.mget(range(55, 60))
    cluster.instances.settled("small", lambda it: (it["policy"], it["replicas"]) == ("allkeys-lru", 2))
    wait_until("the end of the third replica", lambda: len(cluster.replicas("small")) == 2, 120)
    cluster.quorate("redis", "delete", "small")


def sentinel_names_each_instance(cluster: InstanceCluster, urls: Urls) -> None:
    def names_the_head(sentinel: Any, instance: Any) -> bool:
        return bool(sentinel.discover_master(instance["name"]) == (HOST, REDIS + instance["shards"][0]["primary"] - 1))

    keep(cluster, urls, "whose")
    for name, url in urls.all().items():
        login = urlsplit(url)
        options: dict[str, Any] = {"username": login.username or None, "password": login.password, "ssl": True, "ssl_ca_certs": cluster.ca, "socket_timeout": 120}
        for node in NODES:
            sentinel: Any = redis.Sentinel([(HOST, SENTINEL + node - 1)], sentinel_kwargs=options, **options)
            master = "mymaster" if name == "default" else name
            assert sentinel.master_for(master).get("whose") == sentinel.slave_for(master).get("whose") == name.encode()
            if name != "default":
                cluster.instances.settled(name, functools.partial(names_the_head, sentinel))


def instances_are_used_and_made_while_host_1_is_down(cluster: InstanceCluster, urls: Urls) -> None:
    check, survivor = keep(cluster, urls, "before the kill"), cluster.client(urls.shop, 2, single_connection_client=True)
    assert survivor.incr("survivor") == 1
    cluster.kill(1)
    try:
        assert survivor.incr("survivor") == 2
        check()
        assert cluster.client(cluster.create("late", "--maxmemory", "8M")).incr("n") == 1
    finally:
        cluster.start(1)
    check()
    eventually("the new instance at n1", lambda: cluster.client(cluster.admin_url("late"), 1).get("n") == b"1")
    cluster.quorate("redis", "delete", "late")


def instances_survive_a_kill_of_all_nodes(cluster: InstanceCluster, urls: Urls) -> None:
    check = keep(cluster, urls, "before the outage")
    # The instance with `everysec` may lose the writes of two seconds.
    time.sleep(3)
    assert cluster.client(urls.shop).set("last", "write")
    for node in NODES:
        cluster.kill(node)
    cluster.stop_all()
    cluster.start_all()
    check()
    assert cluster.client(urls.shop).get("last") == b"write"
    assert cluster.client(cluster.admin_url("blog")).config_get("maxmemory*").items() >= {"maxmemory": str(16 * MIB), "maxmemory-policy": "allkeys-lru"}.items()


def a_deleted_instance_leaves_nothing_to_its_successor(cluster: InstanceCluster, _: Urls) -> None:
    url, secret = cluster.create("brief", "--maxmemory", "8M"), b"a value that only the deleted instance has"
    client = cluster.client(url, single_connection_client=True)
    assert client.set("secret", secret) and (digest := client.script_load("return 1"))
    placed = cluster.instances.settled("brief")["shards"][0]["placed"]
    pids = [it["pid"] for it in cluster.replicas("brief")]

    def files() -> list[Path]:
        found = []
        for path in cluster.dir.glob("n*/data/**/*"):
            with contextlib.suppress(OSError):
                found += [path] * ("redis" in str(path.relative_to(cluster.dir)) and secret in path.read_bytes())
        return found

    wait_until("the value in each replica's files", lambda: len({it.relative_to(cluster.dir).parts[0] for it in files()}) == 3)
    # This node misses both the deletion and the creation.
    cluster.kill(absent := max(placed))
    try:
        cluster.quorate("redis", "delete", "brief")
        assert "brief" not in cluster.instances.listed()
        wait_until("the end of its processes", lambda: not any(map(alive, pids)), 120)
        with contextlib.suppress(redis.RedisError):
            assert not client.get("secret"), "an open connection still reads"
        cluster.instances.create("brief", "--maxmemory", "8M")
    finally:
        cluster.start(absent)
    for node in NODES:
        successor = cluster.client(cluster.admin_url("brief"), node)
        eventually(f"the successor at n{node}", successor.ping)
        assert (successor.dbsize(), successor.script_exists(digest)) == (0, [False])
    wait_until("the deletion of its files", lambda: not files(), 120, 0.5)
    cluster.quorate("redis", "delete", "brief")


def without_users_create_prints_a_url_that_works(binary: str) -> None:
    with QuorateCluster(binary) as cluster:
        instances = Instances(lambda *words: quorate(binary, *words, "--dir", cluster.data))
        addresses, (writes, reads) = [node["redis"] for node in cluster.members().values()], dataset("kept_")
        send(addresses[0], writes)
        replies, url = send(addresses[0], reads), instances.create("shop")["url"]
        login = urlsplit(url)
        assert (login.scheme, login.username) == ("redis", "shop") and connect(url).dbsize() == 0 and connect(url).set("own", 1)
        assert instances.quorate("redis", "url", "shop").strip() == url
        printed = next(word for word in instances.quorate("redis", "create", "blog").split() if word.startswith("redis://"))
        assert connect(printed).dbsize() == 0
        for address in addresses:
            assert connect(at_port(url, int(address.rsplit(":", 1)[1]))).get("own") == b"1"
            for wrong in ("wrong", urlsplit(printed).password):
                assert "invalid username-password" in refusal(connect(f"redis://shop:{wrong}@{address}").get, "own")
            # A client without a login gets `default`, as before.
            assert send(address, reads) == replies and not connect(f"redis://{address}").exists("own")
        # A login that is pipelined with the commands after it chooses the instance for all of them.
        auth = f"AUTH shop {login.password}"
        send(addresses[1], [auth, *writes])
        assert send(addresses[2], [auth, *reads]) == b"+OK\r\n" + replies
        send(addresses[0], [auth, "FLUSHALL"])
        send(addresses[0], ["ACL SETUSER ann on >secret ~* +@all"])
        assert send(addresses[1], ["AUTH ann secret", *reads]) == b"+OK\r\n" + replies
        assert json.dumps(cluster.status()).count(str(login.password)) == cluster.said().count(str(login.password)) == 0


def write_in_a_burst(url: str, clients: int) -> list[bytes]:
    """Lets each client send its login and a large value at once. Returns their replies."""
    login = urlsplit(url)
    requests = f"AUTH {login.username} {login.password}\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\n{'x' * 50_000}\r\n".encode()
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_connection((login.hostname, login.port or REDIS), 300)) for _ in range(clients)]
        for it in sockets:
            it.sendall(requests)
        return [it.makefile("rb").read(10) for it in sockets]


def a_small_instance_slows_busy_clients_down(binary: str) -> None:
    """Each load has several times more input on its way than the buffers hold."""
    with QuorateCluster(binary) as cluster:
        instances = Instances(lambda *words: quorate(binary, *words, "--dir", cluster.data))
        for name, flags in (("plain", ()), ("sharded", ("--shards", "2"))):
            url = instances.create(name, "--maxmemory", "16M", "--policy", "allkeys-lru", *flags)["url"]
            for clients, pipeline, value_bytes in ((100, 1, 100_000), (10, 1, 1_000_000), (200, 8, 10_000), (500, 32, 1_000)):
                load = f"-q -t set -r 5000 -c {clients} -P {pipeline} -d {value_bytes} -n {2 * clients * pipeline}"
                done = subprocess.run(["redis-benchmark", "-u", url, *load.split()], capture_output=True, text=True, timeout=300, check=False)
                assert done.returncode == 0 and "Error" not in done.stderr, (name, load, done.stderr)
            replies = set(write_in_a_burst(url, 500))
            assert replies == {b"+OK\r\n+OK\r\n"}, (name, replies)


CASES: list[Callable[[InstanceCluster, Urls], None]] = [
    the_list_and_the_status_describe_an_instance, mistakes_are_refused_with_their_reason, the_login_chooses_the_instance_at_every_node,
    a_connection_stays_in_its_instance, databases_are_separate, channels_are_separate, scripts_and_settings_are_separate,
    a_busy_script_and_killed_processes_stay_in_their_instance, set_changes_a_running_instance, sentinel_names_each_instance,
    instances_are_used_and_made_while_host_1_is_down, a_deleted_instance_leaves_nothing_to_its_successor, instances_survive_a_kill_of_all_nodes,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="a part of a function's name")
    args, record = parser.parse_args(), Record()
    namespaces.enter()

    def run(case: Callable[..., None], *arguments: object) -> None:
        if not args.cases or any(it in case.__name__ for it in args.cases):
            record.case(case.__name__.replace("_", " "), case, *arguments)

    with InstanceCluster(args.quorate, "--workers", "1") as cluster:
        shop = cluster.create("shop", "--maxmemory", "32M")
        blog = cluster.create("blog", "--maxmemory", "16M", "--policy", "allkeys-lru", "--durability", "everysec")
        urls = Urls(shop, blog, f"rediss://:{Proof.of(cluster.add('plain', 'redis')).token}@{HOST}:{REDIS}")
        for case in CASES:
            run(case, cluster, urls)
        if record.failed:
            print(cluster.logs())
    run(without_users_create_prints_a_url_that_works, args.quorate)
    run(a_small_instance_slows_busy_clients_down, args.quorate)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
