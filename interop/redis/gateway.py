"""Tests the Redis clients of a node that holds no replica, while the replicas behind it are killed.

    gateway.py --quorate target/release/quorate [--kills 20]

No client reconnects or retries. The script ends with `N passed, M failed`.
"""

import argparse
import os
import signal
import socket
import ssl
import sys
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
from dataset import QuorateCluster, Record, dataset, quorate, send, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

REPLICAS = 3
PIPELINE = 10
# The answer to the one command that a head was running when it was killed.
FATAL = "ended while it ran this command"


def replicas(cluster: QuorateCluster) -> dict[int, int]:
    """The serving replicas and their processes."""
    sections = {i: node.get("redis", {}) for i, node in cluster.status().items()}
    return {i: section["pid"] for i, section in sections.items() if section.get("state") == "serving" and section.get("pid")}


def find_gateway(cluster: QuorateCluster) -> int:
    """Starts the chain from the last node, and returns a node without a replica."""
    socket.create_connection(address(cluster, cluster.ids[-1])).close()
    wait_until("a whole chain", lambda: len(replicas(cluster)) == REPLICAS, 60, 0.2)
    return int(max(set(cluster.ids) - set(replicas(cluster))))


def address(cluster: QuorateCluster, node: int, port: str = "redis") -> tuple[str, int]:
    host, number = cluster.members()[node][port].rsplit(":", 1)
    return host, int(number)


def connect(cluster: QuorateCluster, node: int, timeout: float = 60, **options: Any) -> Any:
    return redis.Redis(*address(cluster, node), socket_timeout=timeout, retry=Retry(NoBackoff(), 0), **options)


def all_types_and_large_values_pass(cluster: QuorateCluster, gateway: int) -> None:
    (writes, reads), nodes = dataset("relayed_"), cluster.members()
    send(nodes[gateway]["redis"], writes)
    assert send(nodes[gateway]["redis"], reads) == send(nodes[min(replicas(cluster))]["redis"], reads)
    client, value = connect(cluster, gateway), os.urandom(3 << 20)
    assert client.set("large", value) and client.pipeline(False).get("large").getdel("large").execute() == [value] * 2
    assert client.client_info()["laddr"] == nodes[gateway]["redis"]
    sentinel = redis.Sentinel([address(cluster, gateway, "sentinel")], socket_timeout=60)
    assert sentinel.discover_master("mymaster") in [address(cluster, i) for i in replicas(cluster)]


class Load:
    """Counts, publishes and subscribes, and checks each reply."""

    def __init__(self, cluster: QuorateCluster, gateway: int) -> None:
        self.connect: Callable[..., Any] = lambda **options: connect(cluster, gateway, **options)
        self.stop, self.rounds = threading.Event(), [0] * 4

    def count(self, slot: int, is_transaction: bool) -> None:
        client, key, expected = self.connect(db=slot, protocol=2 + slot, client_name=f"counter{slot}"), "counter", 0
        while not self.stop.is_set():
            pipeline = client.pipeline(is_transaction).get(key)
            for _ in range(PIPELINE):
                pipeline.incr(key)
            first, *replies = pipeline.execute(raise_on_error=False)
            assert int(first or 0) == expected if not is_fatal(first) else True, (first, expected)
            counted = [reply for reply in replies if not is_fatal(reply)]
            assert counted == list(range(expected + 1, expected + 1 + len(counted))), (replies, expected)
            expected += len(counted)
            self.rounds[slot] += 1
        assert (int(client.get(key)), client.client_getname()) in [(expected, f"counter{slot}"), (expected, f"counter{slot}".encode())]

    def publish(self, slot: int) -> None:
        client = self.connect()
        subscriber = client.pubsub()
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        while not self.stop.is_set():
            numbers, pipeline = range(self.rounds[slot] * PIPELINE, (self.rounds[slot] + 1) * PIPELINE), client.pipeline(False)
            for number in numbers:
                pipeline.publish("news", number)
            sent = [number for number, reply in zip(numbers, pipeline.execute(raise_on_error=False)) if not is_fatal(reply)]
            assert [int(subscriber.get_message(timeout=60)["data"]) for _ in sent] == sent
            self.rounds[slot] += 1

    def block(self, slot: int) -> None:
        self.rounds[slot] = -1
        assert self.connect(timeout=3_600).blpop("jobs")[1] == b"last"


def is_fatal(reply: object) -> bool:
    return isinstance(reply, redis.ResponseError) and FATAL in str(reply)


def connections_survive_kills(cluster: QuorateCluster, gateway: int, kills: int) -> str:
    load, probe = Load(cluster, gateway), connect(cluster, gateway)
    with ThreadPoolExecutor(4) as pool:
        clients = [pool.submit(load.count, 0, False), pool.submit(load.count, 1, True), pool.submit(load.publish, 2), pool.submit(load.block, 3)]

        def settle() -> None:
            wait_until("a whole chain", lambda: len(replicas(cluster)) == REPLICAS, 60, 0.2)
            enough = [rounds + 3 for rounds in load.rounds[:3]]
            wait_until("progress", lambda: any(it.done() for it in clients) or all(map(int.__ge__, load.rounds, enough)), 60)
            assert not any(it.done() and not it.result() for it in clients)

        try:
            settle()
            for kill in range(kills):
                pid = probe.info()["process_id"]
                node = next(i for i, process in replicas(cluster).items() if process == pid)
                if kill % 3 == 0:
                    os.kill(pid, signal.SIGKILL)
                elif kill % 3 == 1:
                    cluster.kill(node)
                    cluster.start(node)
                else:
                    os.kill(pid, signal.SIGSTOP)
                    try:
                        assert probe.info()["process_id"] != pid
                    finally:
                        os.kill(pid, signal.SIGCONT)
                settle()
        finally:
            load.stop.set()
            probe.rpush("jobs", "last")
        for client in clients:
            client.result()
    return f"{sum(load.rounds[:2]) * PIPELINE} increments, {load.rounds[2] * PIPELINE} messages"


def tls_and_passwords_guard_a_gateway(binary: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        place = Path(folder)
        quorate(binary, "certs", "--dir", place)
        (place / "password").write_text("secret")
        tls = f'certificate = "{place}/n1.pem", key = "{place}/n1.key", ca = "{place}/ca.pem", client_certificate = "need"'
        (place / "config.toml").write_text(f'[redis]\npassword_file = "{place}/password"\ntls = {{ {tls} }}\n')
        with QuorateCluster(binary, config=str(place / "config.toml"), ports_for=4, more=["--workers", "1"]) as cluster:
            gateway, trust = find_gateway(cluster), {"ssl": True, "ssl_ca_certs": f"{place}/ca.pem"}
            certified: dict[str, Any] = {**trust, "ssl_certfile": f"{place}/client.pem", "ssl_keyfile": f"{place}/client.key"}
            assert connect(cluster, gateway, password="secret", **certified).incr("n") == 1
            for options in (certified, {**certified, "password": "wrong"}, {**trust, "password": "secret"}, {"password": "secret"}):
                try:
                    connect(cluster, gateway, **options).incr("n")
                except (redis.ConnectionError, ssl.SSLError):
                    continue
                raise AssertionError(f"a client with {options} was served")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--kills", type=int, default=3, help="in turn, the replica's process is killed, its node is killed, and the process is stopped")
    args, record = parser.parse_args(), Record()
    with QuorateCluster(args.quorate, ports_for=4, more=["--workers", "1"]) as cluster:
        gateway = find_gateway(cluster)
        record.case("all types and large values pass", all_types_and_large_values_pass, cluster, gateway)
        record.case("connections survive kills", connections_survive_kills, cluster, gateway, args.kills)
    record.case("TLS and passwords guard a gateway", tls_and_passwords_guard_a_gateway, args.quorate)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
