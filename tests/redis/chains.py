"""Finds and waits for the first chain of the instance `default`, and for the shards of instances."""

import itertools
import re
from collections.abc import Callable
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.retry import Retry

from tests.harness import PATIENCE_S, Node, Nodes, User, eventually, processes, wait_until

ROLES = ("head", "middle", "tail")
# The answer to the one command that a head was running when it was killed.
FATAL = "ended while it ran this command"
# What a node logs when a test kills its Redis process.
KILLED = r"process has ended; restarting it.*\(SIGKILL\)|process ended during a command"


def connect(node: Node, instance: str = "", **options: Any) -> Any:
    """The administrator's client."""
    return node.cluster.admin.redis(node, instance, **options)


def from_url(url: str) -> Any:
    """A client that never sends a command twice."""
    return redis.Redis.from_url(url, socket_timeout=PATIENCE_S, socket_connect_timeout=PATIENCE_S, retry=Retry(NoBackoff(), 0))


def url_of(user: User, instance: str = "", at: Node | None = None) -> str:
    return "rediss://{username}:{password}@{host}:{port}".format_map(user.redis_options(at, instance))


def endpoint(node: Node, service: str = "redis") -> tuple[str, int]:
    return node.host.address, node.port(service)


def sentinel(user: User, nodes: list[Node], instance: str = "") -> Any:
    options = {key: value for key, value in user.redis_options(nodes[0], instance).items() if key not in ("host", "port")}
    options["socket_timeout"] = PATIENCE_S
    client: Any = redis.Sentinel
    return client([endpoint(node, "sentinel") for node in nodes], sentinel_kwargs=options, **options)


def subscribe(client: Any, channel: str) -> Any:
    subscriber = client.pubsub()
    subscriber.owner = client  # A client that is garbage collected closes its subscribers.
    (subscriber.psubscribe if "*" in channel else subscriber.subscribe)(channel)
    assert receive(subscriber) == 1
    return subscriber


def receive(subscriber: Any) -> Any:
    return wait_until("a message", lambda: subscriber.get_message(timeout=1))["data"]


def refusal(request: Callable[..., object], *arguments: object) -> str:
    """The error reply that a request must get, with its code. A dropped connection is none."""
    try:
        reply = request(*arguments)
    except (redis.ResponseError, redis.AuthenticationError) as error:
        return f"{getattr(error, 'status_code', None) or ''} {error}".strip()
    raise AssertionError(f"{arguments} was answered with {reply!r}")


def retry(request: Callable[..., Any], *arguments: object) -> Any:
    """Repeats a request until it gets no error."""
    return eventually(lambda: request(*arguments), redis.RedisError)


def wait_until_busy(client: Any, key: str = "probe") -> None:
    """Asks with a read, because a write that arrives before a script is overdue waits for it."""
    wait_until("a busy instance", lambda: "BUSY" in eventually(lambda: refusal(client.get, key)))


def replica_pid(node: Node) -> int:
    return int(wait_until(f"a Redis process on {node}", lambda: node.status()["redis"]["pid"]))


def has_files(node: Node) -> bool:
    return any(node.data_dir.glob("redis*"))


def wait_for_chain(cluster: Nodes, length: int = 3, is_expected: Callable[[list[int]], object] = lambda _: True) -> list[Node]:
    """Waits until the nodes without a fault agree on one view, in which exactly the placed nodes serve. Returns them from head to tail.

    `is_expected` gets their sorted ids.
    """

    def chain() -> list[Node]:
        statuses = {node.id: node.status() for node in cluster if node.is_well}
        sections = {id: it["redis"] for id, it in statuses.items()}
        serving = sorted(id for id, it in sections.items() if it["state"] == "serving")
        views = [view for it in statuses.values() for view in it["views"] if view["name"] == "redis"]
        lists = [it["serving"] for it in views] + [it.get("placed") or serving for it in sections.values()]
        assert views and len(serving) == length and is_expected(serving) and all(sorted(it) == serving for it in lists), (serving, lists)
        assert len({it["epoch"] for it in views} | {sections[id]["epoch"] for id in serving}) == 1, (views, sections)
        return [cluster[id] for id in views[0]["serving"]]

    return eventually(chain)


def start_chain(cluster: Nodes, length: int = 3) -> list[Node]:
    """The instance `default` starts with its first client."""
    with cluster.admin.redis() as client:
        retry(client.dbsize)
    return wait_for_chain(cluster, length)


def find_gateway(cluster: Nodes) -> Node:
    """Starts the chain from the last node, and returns a node without a replica."""
    with connect(cluster.nodes[-1]) as client:
        retry(client.dbsize)
    chain = wait_for_chain(cluster)
    return [node for node in cluster if node not in chain][-1]


def create_instance(cluster: Nodes, name: str, flags: str = "--maxmemory 16M") -> User:
    """Returns its user `NAME-app`, whose client is `user.redis(node, name)`."""
    cluster.quorate(f"redis create {name} {flags}")
    return cluster.add_user(f"{name}-app", f"redis@{name}")


def instances(cluster: Nodes) -> dict[str, Any]:
    return {it["name"]: it for it in cluster.admin.json("redis list")}


def settled(cluster: Nodes, name: str, is_expected: Callable[[Any], object] = lambda _: True) -> Any:
    """Waits until every shard has all its replicas and no other, and the instance is as expected. Returns its entry in the list."""

    def entry() -> Any:
        instance = instances(cluster)[name]
        assert all(sorted(it["serving"]) == sorted(it["placed"]) and len(it["placed"]) == instance["replicas"] for it in instance["shards"]), instance
        assert is_expected(instance), instance
        return instance

    return eventually(entry, AssertionError, KeyError)


def has_distinct_primaries(instance: Any) -> bool:
    return len({shard["primary"] for shard in instance["shards"]}) == len(instance["shards"])


def replicas(cluster: Nodes, name: str) -> list[Any]:
    """What the nodes without a fault say of their replicas of an instance, each with the id of its `node`."""
    return [it | {"node": node.id} for node in cluster if node.is_well for it in node.status()["redis"].get("instances", []) if it["instance"] == name]


def check_undisturbed(cluster: Nodes, name: str) -> None:
    """No process of the instance may have been restarted, except for a head that has stepped down to balance the nodes."""
    for it in replicas(cluster, name):
        assert it["restarts"] <= len(re.findall(f'the head steps down.*chain="{name}-', cluster[it["node"]].log.read())), it


def kill_replicas(cluster: Nodes, name: str) -> int:
    """Kills all processes of an instance at once, and returns their number."""
    pids = [it["pid"] for it in replicas(cluster, name)]
    processes.kill(*pids)
    return len(pids)


def tag_of(shard: Any) -> str:
    """A hash tag that puts a key into this shard."""
    first, last = shard["slots"]
    return next(f"{{{number}}}" for number in itertools.count() if first <= key_slot(str(number).encode()) <= last)
