"""Clients of ZooKeeper, Redis and the admin port on slow links. Together they need more memory than their budgets have, and all must finish."""

import contextlib
import json
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from tests.harness import Cluster, eventually, wait_until
from tests.zookeeper import wire
from tests.zookeeper.wire import buffer, create, flag, integer, long, text

from .caps import FEW_DIGESTS, MB
from .floods.flood import narrow_socket

VALUE = random.Random(1).randbytes(MB)
CONFIG = FEW_DIGESTS | {"budget.zookeeper.memory_bytes": 70 * MB, "budget.redis.memory_bytes": 170 * MB}


@pytest.fixture(scope="module")
def user():
    with Cluster(1, config=CONFIG) as cluster:
        yield cluster.add_user("slow", "zookeeper:/slow", "redis:slow:*", "etcd:key", "jobs", "files:/slow")


class Link:
    """A connection at a steady rate."""

    def __init__(self, user, service, rate, node=None):
        self.socket, self.rate = narrow_socket(user, service, node or user.cluster[1], 1 << 16, 1400), rate

    def close(self):
        self.socket.close()

    def send(self, data):
        step = self.rate // 10
        for offset in range(0, len(data), step):
            time.sleep(0.1 if offset else 0)
            self.socket.sendall(data[offset : offset + step])

    def receive(self, length):
        data = bytearray()
        while len(data) < length:
            piece = self.socket.recv(min(length - len(data), self.rate // 10))
            assert piece, f"disconnected after {bytes(data[:100])!r}"
            data += piece
            time.sleep(len(piece) / self.rate)
        return bytes(data)


def together(clients, client):
    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(client, range(clients)))


@contextlib.contextmanager
def session(user, rate, timeout_ms=40_000):
    """Opens a ZooKeeper session, which sends no pings."""
    with contextlib.closing(Link(user, "zookeeper", rate)) as link:

        def exchange(packet):
            link.send(buffer(packet))
            return link.receive(int.from_bytes(link.receive(4)))

        def ask(opcode, record):
            reply = exchange(integer(1) + integer(opcode) + record)
            assert reply[12:16] == integer(0), reply
            return reply[16:]

        exchange(integer(0) + long(0) + integer(timeout_ms) + long(0) + buffer(bytes(16)))
        yield ask


def test_zookeeper_clients_write_for_longer_than_their_session_timeout(user):
    def client(number):
        with session(user, 200_000, 4_000) as ask:
            ask(wire.CREATE, create(f"/slow/{number}", VALUE))

    together(8, client)


@pytest.mark.long
def test_zookeeper_clients_read_large_znodes(user):
    def client(_):
        with session(user, 100_000) as ask:
            assert ask(wire.GET_DATA, text("/slow/large") + flag(False)).startswith(buffer(VALUE))

    with user.zookeeper() as writer:
        writer.create("/slow/large", VALUE)
    together(16, client)


def assert_redis_reply(user, node, rate, command, expected):
    with contextlib.closing(Link(user, "redis", rate, node)) as link:
        for words, reply in ((("AUTH", user.name, user.token), b"+OK\r\n"), (command, expected)):
            link.send(b"".join(redis.Connection().pack_command(*words)))
            assert link.receive(len(reply)) == reply


def test_redis_clients_write_large_values(user):
    together(20, lambda number: assert_redis_reply(user, None, 500_000, ("SET", f"slow:{number}", VALUE), b"+OK\r\n"))


def read_slowly(user, node):
    user.redis(node).set("slow:large", value := 4 * VALUE)
    together(15, lambda _: assert_redis_reply(user, node, 2_000_000, ("GET", "slow:large"), b"$%d\r\n%s\r\n" % (len(value), value)))


def test_redis_clients_read_large_values(user):
    read_slowly(user, user.cluster[1])


def test_redis_clients_read_large_values_at_a_gateway():
    with Cluster(workers=1, config=CONFIG) as cluster:
        user = cluster.add_user("slow", "redis:slow:*")
        eventually(lambda: user.redis().set("slow:first", 1), redis.RedisError)
        wait_until("three replicas", lambda: sum(node.status()["redis"]["state"] == "serving" for node in cluster) == 3)
        read_slowly(user, next(node for node in cluster if node.status()["redis"]["state"] != "serving"))


@pytest.mark.long
def test_requests_to_etcd_and_jobs_may_take_more_than_a_minute(user):
    put = {"key": "a2V5", "value": "AAAA" * 16_500}
    job = {"token": "slow", "user": "slow", "output": "/slow/output", "splits": [{"input": "x" * 660}] * 100}
    requests = [("etcd", "/v3/kv/put", json.dumps(put)), ("admin", "/jobs", json.dumps(job))]

    def client(number):
        service, path, body = requests[number]
        with contextlib.closing(Link(user, service, 1_000)) as link:
            link.send(f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            assert (reply := link.receive(12)) == b"HTTP/1.1 200", reply + link.socket.recv(1_000)

    together(len(requests), client)
