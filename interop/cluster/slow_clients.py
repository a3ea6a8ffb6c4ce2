"""Clients of ZooKeeper, Redis and the admin port on slow links. Together they need more memory than their budgets have, and all must finish.

    slow_clients.py --quorate target/release/quorate [CASE...]
"""

import argparse
import contextlib
import json
import random
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

for folder in ("harness", "redis", "zookeeper"):
    sys.path.append(str(Path(__file__).resolve().parents[1] / folder))
import zkwire
from cluster import QuorateCluster, Record
from gateway import find_gateway
from zkwire import acl, buffer, flag, integer, long, text

VALUE = random.randbytes(1_000_000)
CONFIG = """
[budget.zookeeper]
memory_bytes = 70_000_000
[budget.redis]
memory_bytes = 170_000_000
"""


class Link:
    """A connection at a steady rate, with the small segments and buffers of a slow link."""

    def __init__(self, address: str, rate: int) -> None:
        host, port = address.rsplit(":", 1)
        self.socket, self.rate = socket.socket(), rate
        self.socket.settimeout(120)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        self.socket.connect((host, int(port)))

    def close(self) -> None:
        self.socket.close()

    def send(self, data: bytes) -> None:
        step = self.rate // 10
        for offset in range(0, len(data), step):
            time.sleep(0.1 if offset else 0)
            self.socket.sendall(data[offset : offset + step])

    def receive(self, length: int) -> bytes:
        data = bytearray()
        while len(data) < length:
            piece = self.socket.recv(min(length - len(data), self.rate // 10))
            assert piece, f"disconnected after {bytes(data[:100])!r}"
            data += piece
            time.sleep(len(piece) / self.rate)
        return bytes(data)


def together(clients: int, client: Callable[[int], None]) -> None:
    with ThreadPoolExecutor(clients) as pool:
        list(pool.map(client, range(clients)))


@contextlib.contextmanager
def session(node: Any, rate: int, timeout_ms: int = 40_000) -> Iterator[Callable[[int, bytes], bytes]]:
    """Opens a ZooKeeper session, which sends no pings."""
    with contextlib.closing(Link(node["zookeeper"], rate)) as link:

        def exchange(packet: bytes) -> bytes:
            link.send(buffer(packet))
            return link.receive(int.from_bytes(link.receive(4)))

        def ask(opcode: int, record: bytes) -> bytes:
            reply = exchange(integer(1) + integer(opcode) + record)
            assert reply[12:16] == integer(0), reply
            return reply[16:]

        exchange(integer(0) + long(0) + integer(timeout_ms) + long(0) + buffer(bytes(16)))
        yield ask


def create(path: str) -> bytes:
    return bytes(text(path) + buffer(VALUE) + acl([(31, "world", "anyone")]) + integer(0))


def zookeeper_writes(node: Any) -> None:
    """ZooKeeper: slow clients write large znodes, for longer than their session timeout"""

    def client(number: int) -> None:
        with session(node, 200_000, 4_000) as ask:
            ask(zkwire.CREATE, create(f"/written-{number}"))

    together(8, client)


def zookeeper_reads(node: Any) -> None:
    """ZooKeeper: slow clients read large znodes"""
    with session(node, 1 << 30) as ask:
        ask(zkwire.CREATE, create("/large"))

    def client(_: int) -> None:
        with session(node, 100_000) as ask:
            assert ask(zkwire.GET_DATA, text("/large") + flag(False)).startswith(buffer(VALUE))

    together(16, client)


def redis_set(link: Link, key: bytes, value: bytes) -> None:
    link.send(b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(key), key, len(value), value))
    assert (reply := link.receive(5)) == b"+OK\r\n", reply + link.socket.recv(200)


def redis_writes(node: Any) -> None:
    """Redis: slow clients write large values"""

    def client(number: int) -> None:
        with contextlib.closing(Link(node["redis"], 500_000)) as link:
            redis_set(link, b"written-%d" % number, VALUE)

    together(20, client)


def redis_reads(node: Any) -> None:
    """Redis: slow clients read large values"""
    value = 4 * VALUE
    with contextlib.closing(Link(node["redis"], 1 << 30)) as link:
        redis_set(link, b"large", value)
    expected = b"$%d\r\n%s\r\n" % (len(value), value)

    def client(_: int) -> None:
        with contextlib.closing(Link(node["redis"], 2_000_000)) as link:
            link.send(b"GET large\r\n")
            assert link.receive(len(expected)) == expected

    together(15, client)


def redis_reads_at_a_gateway(binary: str, config: str) -> None:
    with QuorateCluster(binary, config=config, ports_for=4, more=["--workers", "1"]) as cluster:
        redis_reads(cluster.members()[find_gateway(cluster)])


def minute_long_requests(node: Any) -> None:
    """etcd and jobs: requests at 1 kB/s take more than a minute"""
    put = {"key": "a2V5", "value": "AAAA" * 16_500}
    job = {"token": "slow", "user": "test", "output": "/slow", "splits": [{"input": "x" * 660}] * 100}
    requests = [(node["etcd"], "/v3/kv/put", put), (node["admin"], "/jobs", job)]

    def client(number: int) -> None:
        address, path, document = requests[number]
        body = json.dumps(document)
        with contextlib.closing(Link(address, 1_000)) as link:
            link.send(f"POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            assert (reply := link.receive(12)) == b"HTTP/1.1 200", reply + link.socket.recv(1_000)

    together(len(requests), client)


def main() -> int:
    cases = {case.__name__: case for case in [zookeeper_writes, zookeeper_reads, redis_writes, redis_reads, minute_long_requests]}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*", default=list(cases), help=", ".join(cases))
    options, record = parser.parse_args(), Record()
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        config.write(CONFIG)
        config.flush()
        with QuorateCluster(options.quorate, nodes=1, config=config.name) as cluster:
            for name in options.cases:
                record.case(cases[name].__doc__, cases[name], cluster.members()[1])
        if "redis_reads" in options.cases:
            record.case("Redis: the same at a gateway", redis_reads_at_a_gateway, options.quorate, config.name)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
