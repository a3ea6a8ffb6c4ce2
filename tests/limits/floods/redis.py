"""Floods of Redis: data, huge replies, huge input, watched keys, subscriptions and idle connections."""

import contextlib
import ssl
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import redis

from tests.harness import MIB, Nodes
from tests.limits.caps import MEMORY_BYTES

from .flood import flood, idle_connections

# Twice what a node has, in values of 2 MiB.
TIMES = 2 * MEMORY_BYTES // (2 * MIB)
OUT_OF_MEMORY = r"OOM .*(maxmemory|memory_bytes)"
TOO_LARGE = r"the reply would exceed"


class Connection:
    """A connection that returns error replies as they were sent, which redis-py does not."""

    def __init__(self, cluster: Nodes, clean_up: ExitStack) -> None:
        self.socket = clean_up.enter_context(cluster.admin.socket("redis", 2))
        self.input = clean_up.enter_context(self.socket.makefile("rb"))
        if cluster.admin.token:
            assert not self.call("AUTH", cluster.admin.name, cluster.admin.token)

    def send(self, *words: bytes | str | int) -> None:
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        self.socket.sendall(b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in encoded))

    def error(self) -> str:
        """Reads one reply, and returns the first error in it."""
        line = self.input.readline()
        assert line, "the connection was closed without a refusal"
        kind, rest = line[:1], line[1:-2]
        if kind == b"$" and int(rest) >= 0:
            self.input.read(int(rest) + 2)
        errors = [self.error() for _ in range(int(rest))] if kind == b"*" else [rest.decode() if kind == b"-" else ""]
        return next(filter(None, errors), "")

    def call(self, *words: bytes | str | int) -> str:
        self.send(*words)
        return self.error()

    def until_refused(self, command: Callable[[int], tuple[Any, ...]], times: int) -> str:
        return next(filter(None, (self.call(*command(number)) for number in range(times))), "never refused")


def with_values(cluster: Nodes, clean_up: ExitStack) -> Connection:
    """A connection to a database that has a string and a hash field of 2 MiB, and is emptied afterwards."""

    def empty() -> None:
        with cluster.admin.redis() as client:
            client.flushall()

    clean_up.callback(empty)
    connection = Connection(cluster, clean_up)
    assert not connection.call("SET", "big", b"x" * 2 * MIB) + connection.call("HSET", "hash", "big", b"x" * 2 * MIB)
    return connection


@flood("redis", "data", names=r"OOM command not allowed when used memory > 'maxmemory'", short=True)
def data(cluster: Nodes, clean_up: ExitStack) -> str:
    connection = with_values(cluster, clean_up)
    # A tenant cannot lift the limit.
    with cluster.admin.redis() as client, contextlib.suppress(redis.ResponseError):
        client.config_set("maxmemory", 0)
    return connection.until_refused(lambda number: ("SET", f"cache:{number}", b"x" * 500_000), 2_000)


@flood("redis", "small keys", names=r"OOM command not allowed when used memory > 'maxmemory'")
def small_keys(cluster: Nodes, clean_up: ExitStack) -> str:
    def many(number: int) -> tuple[str, ...]:
        return "MSET", *(word for key in range(2_000) for word in (f"key:{number}:{key}", "value"))

    return with_values(cluster, clean_up).until_refused(many, 10_000)


@flood("redis", "MGET", names=TOO_LARGE)
def large_reply(cluster: Nodes, clean_up: ExitStack) -> str:
    return with_values(cluster, clean_up).call("MGET", *["big"] * TIMES)


@flood("redis", "MGET in a script", names=TOO_LARGE, short=True)
def large_reply_in_script(cluster: Nodes, clean_up: ExitStack) -> str:
    return with_values(cluster, clean_up).call("EVAL", "return #redis.call('mget', unpack(KEYS))", TIMES, *["big"] * TIMES)


@flood("redis", "HMGET in MULTI", names=TOO_LARGE)
def large_reply_in_transaction(cluster: Nodes, clean_up: ExitStack) -> str:
    connection = with_values(cluster, clean_up)
    assert not connection.call("MULTI") + connection.call("SET", "written", 1) + connection.call("HMGET", "hash", *["big"] * TIMES)
    return connection.call("EXEC")


@flood("redis", "SORT ... STORE", names=f"{TOO_LARGE}|{OUT_OF_MEMORY}")
def large_sort(cluster: Nodes, clean_up: ExitStack) -> str:
    connection = with_values(cluster, clean_up)
    assert not connection.call("RPUSH", "names", *["ig"] * TIMES)
    return connection.call("SORT", "names", "BY", "nosort", "GET", "b*", "STORE", "sorted")


@flood("redis", "input", names=f"a request is limited to|{OUT_OF_MEMORY}")
def large_input(cluster: Nodes, clean_up: ExitStack) -> str:
    connection = Connection(cluster, clean_up)
    # The node may refuse, and close the connection, before it has read everything.
    with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
        connection.socket.sendall(b"*3\r\n$3\r\nSET\r\n$4\r\nhuge\r\n$%d\r\n" % (400 * MIB))
        for _ in range(400):
            connection.socket.sendall(b"x" * MIB)
        connection.socket.sendall(b"\r\n")
    return connection.error()


@flood("redis", "WATCH", names=OUT_OF_MEMORY)
def watches(cluster: Nodes, clean_up: ExitStack) -> str:
    return Connection(cluster, clean_up).until_refused(lambda number: ("WATCH", *(f"{number}:{key}".ljust(10_000) for key in range(20))), 5_000)


@flood("redis", "SUBSCRIBE", names=OUT_OF_MEMORY)
def subscriptions(cluster: Nodes, clean_up: ExitStack) -> str:
    return Connection(cluster, clean_up).until_refused(lambda number: ("SUBSCRIBE", str(number).ljust(50_000)), 20_000)


@flood("redis", "idle connections", names="ERR max number of clients reached", short=True, plain=True)
def idle_clients(cluster: Nodes, clean_up: ExitStack) -> str:
    last = [idle_connections(node, "redis", clean_up)[-1] for node in cluster][-1]
    return last.recv(1_000).decode()
