"""Three voters that are far apart: 100 Mbit/s and a round trip of 80 ms between any two.

    distance.py --quorate target/release/quorate [--megabytes 100]

A follower that was down needs the leader's snapshot. It must catch up with that one snapshot while clients keep writing, and
the transfer must cause no election. A Redis replica that has lost its files needs a copy. Prints the share of the link that each
transfer used.
"""

import argparse
import contextlib
import queue
import random
import shutil
import socket
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import REDIS_BASE, Record, wait_until
from kazoo.client import KazooClient
from nodes import MEMBER, Nodes
from redis import Redis

LINK_BYTES_PER_S = 100e6 / 8
DELAY_S = 0.04
# How much a link buffers before the sender must wait.
QUEUE_S = 0.1
ZNODE_BYTES = 3000
WRITES_PER_S = 1500
# Nodes listen this many ids away from the ports that their peers dial.
BEHIND_RELAY = 3


def spawn(work: Callable[..., None], *arguments: object) -> None:
    def until_closed() -> None:
        with contextlib.suppress(OSError):
            work(*arguments)

    threading.Thread(target=until_closed, daemon=True).start()


def carry(source: socket.socket, sink: socket.socket) -> None:
    """One direction of a link."""
    on_the_way: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def deliver() -> None:
        with sink:
            while (packet := on_the_way.get())[1]:
                time.sleep(max(0, packet[0] - time.monotonic()))
                sink.sendall(packet[1])
            sink.shutdown(socket.SHUT_RDWR)

    spawn(deliver)
    free_at = 0.0
    try:
        while data := source.recv(64 << 10):
            free_at = max(free_at, time.monotonic()) + len(data) / LINK_BYTES_PER_S
            on_the_way.put((free_at + DELAY_S, data))
            time.sleep(max(0, free_at - QUEUE_S - time.monotonic()))
    finally:
        on_the_way.put((0, b""))


def relay(listener: socket.socket, port: int) -> None:
    def connect(near: socket.socket) -> None:
        try:
            far = socket.create_connection(("127.0.0.1", port))
        except OSError:
            return near.close()
        for source, sink in (near, far), (far, near):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            spawn(carry, source, sink)

    while True:
        spawn(connect, listener.accept()[0])


def coordination(nodes: Nodes, i: int) -> Any:
    return next(group for group in nodes.status(i)["groups"] if group["name"] == "coordination")


def receive_snapshot(log: Path) -> float:
    """Waits until a snapshot has arrived in this folder, and returns the share of the link that it used."""
    wait_until("the first chunk", lambda: list(log.glob("*.unfinished")), 30, 0.01)
    began = time.monotonic()
    [snapshot] = wait_until("the last chunk", lambda: list(log.glob("*.snap")), 120, 0.01)
    return float(snapshot.stat().st_size / (time.monotonic() - began) / LINK_BYTES_PER_S)


def a_distant_follower_catches_up(nodes: Nodes, megabytes: int) -> str:
    leader = nodes.leader()
    follower = leader % 3 + 1
    term = coordination(nodes, leader)["term"]
    client = KazooClient(nodes.host(leader), timeout=30)
    client.start()
    nodes.kill(follower)
    paths = [f"/k{n}" for n in range(megabytes * 10**6 // ZNODE_BYTES)]
    for first in range(0, len(paths), 2000):
        for reply in [client.create_async(path, bytes(ZNODE_BYTES)) for path in paths[first:first + 2000]]:
            reply.get(60)

    is_done = threading.Event()

    def write() -> None:
        while not is_done.is_set():
            next_at = time.monotonic() + 0.2
            for reply in [client.set_async(path, bytes(ZNODE_BYTES)) for path in random.choices(paths, k=WRITES_PER_S // 5)]:
                reply.get(60)
            is_done.wait(next_at - time.monotonic())

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    log = Path(nodes.directory(leader), "log")
    wait_until("a snapshot of all znodes", lambda: any(it.stat().st_size > megabytes * 10**6 for it in log.glob("*.snap")), 120, 0.5)

    nodes.start(follower)
    share = receive_snapshot(Path(nodes.directory(follower), "log"))

    def has_caught_up() -> bool:
        assert writer.is_alive(), "a write has failed"
        states = {it["id"]: it for it in coordination(nodes, leader)["followers"]}
        assert states[follower]["feed"] != "snapshot" or time.monotonic() < installed_by, "it needs a second snapshot"
        return bool(coordination(nodes, leader)["commit"] - coordination(nodes, follower)["applied"] <= WRITES_PER_S)

    installed_by = time.monotonic() + 3
    wait_until("the follower's catching up", has_caught_up, 120, 0.3)
    is_done.set()
    writer.join()
    client.stop()
    assert coordination(nodes, leader)["term"] == term, "the transfer caused an election"
    return f"the snapshot used {share:.0%} of the link"


def a_distant_replica_gets_a_copy(nodes: Nodes, megabytes: int) -> str:
    def serving() -> set[int]:
        return {i for view in nodes.status(1)["views"] for i in view["serving"]}

    client = Redis.from_url(f"redis://{nodes.address(REDIS_BASE, 1)}", socket_timeout=60)
    client.set("first", 1)
    wait_until("three replicas", lambda: serving() == {1, 2, 3}, 60, 0.3)
    nodes.kill(3)
    wait_until("two replicas", lambda: serving() == {1, 2}, 60, 0.3)
    directory = Path(nodes.directory(3), "redis")
    shutil.rmtree(directory)
    for megabyte in range(megabytes):
        client.mset({f"{megabyte}:{n}": random.randbytes(10_000) for n in range(100)})
    nodes.start(3)
    share = receive_snapshot(directory / "log")
    wait_until("three replicas again", lambda: serving() == {1, 2, 3}, 60, 0.3)
    assert Redis.from_url(f"redis://{nodes.address(REDIS_BASE, 3)}", socket_timeout=60).dbsize() == 100 * megabytes + 1
    return f"the copy used {share:.0%} of the link"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--megabytes", type=int, default=100, help="the size of all znodes, and of all Redis keys")
    args = parser.parse_args()
    record = Record()
    nodes = Nodes(args.quorate, most=3 + BEHIND_RELAY, keys='snapshot_log_bytes = 8388608\n[redis]\nlisten = "{redis}"')
    nodes.per_member = lambda i: f'member_listen = "{nodes.address(MEMBER, i + BEHIND_RELAY)}"\n'
    with nodes:
        for i in nodes.ids:
            port = MEMBER + nodes.offset + i - 1
            spawn(relay, socket.create_server(("127.0.0.1", port)), port + BEHIND_RELAY)
        nodes.start_all()
        record.case("a distant Redis replica gets a copy", a_distant_replica_gets_a_copy, nodes, args.megabytes)
        record.case("a distant follower catches up under load", a_distant_follower_catches_up, nodes, args.megabytes)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
