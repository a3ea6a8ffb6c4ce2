"""Three voters are far apart: 100 Mbit/s and a round trip of 80 ms. Each test prints the share of the link that its transfer has used."""

import contextlib
import queue
import random
import shutil
import socket
import threading
import time
import tomllib

import pytest

from tests.harness import MIB, PATIENCE_S, Cluster, background, faults, wait_until
from tests.redis.chains import start_chain

pytestmark = pytest.mark.timed
LINK_BYTES_PER_S, DELAY_S = 100e6 / 8, 0.04
# How much a link buffers before the sender must wait.
QUEUE_S = 0.1
ZNODE_BYTES, WRITES_PER_S = 3000, 1500


def carry(source, sink):
    """One direction of a link."""

    def deliver():
        with contextlib.suppress(OSError):
            for due, packet in iter(packets.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(packet)
            sink.shutdown(socket.SHUT_RDWR)

    packets, free_at = queue.SimpleQueue(), 0.0
    background(deliver)
    with contextlib.suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(64 << 10):
            free_at = max(free_at, time.monotonic()) + len(data) / LINK_BYTES_PER_S
            packets.put((free_at + DELAY_S, data))
            time.sleep(max(0, free_at - QUEUE_S - time.monotonic()))
    packets.put(None)


def put_behind_relay(node):
    def serve(near):
        with near, contextlib.suppress(ConnectionError), socket.create_connection((host, hidden_port)) as far:
            back = background(carry, far, near)
            carry(near, far)
            back.result()

    def accept():
        with listener, contextlib.suppress(OSError):
            while True:
                background(serve, listener.accept()[0])

    host, hidden_port = node.host.address, node.port("member") + 3
    own = [it["id"] for it in tomllib.loads(node.config_file.read_text())["members"]].index(node.id)
    node.configure({f"members.{own}.member_listen": f"{host}:{hidden_port}"})
    listener = socket.create_server((host, node.port("member")))
    node.cluster.cleanup.callback(listener.shutdown, socket.SHUT_RDWR)
    background(accept)


@pytest.fixture
def cluster():
    with Cluster(hosts=False, config={"snapshot_log_bytes": 8 * MIB}, prepare=put_behind_relay, compare_digests=False) as cluster:
        yield cluster


def start_and_receive_snapshot(node, folder, size_min):
    node.spawn()
    wait_until("the first chunk", lambda: list(folder.glob("*.unfinished")), 30)
    began = time.time()
    [snapshot] = wait_until("the last chunk", lambda: [stat for it in folder.glob("*.snap") if (stat := it.stat()).st_size > size_min])
    print(f"the transfer has used about {snapshot.st_size / (snapshot.st_mtime - began) / LINK_BYTES_PER_S:.0%} of the link")


def test_a_redis_replica_without_files_gets_a_copy(cluster, scaled):
    def wait_for_replicas(*ids):
        wait_until(f"the replicas {ids}", lambda: {id for view in cluster[1].status()["views"] for id in view["serving"]} == set(ids))

    megabytes, node, client = max(scaled(100), 10), cluster[3], cluster.admin.redis(1)
    start_chain(cluster)
    client.set("first", 1)
    with faults.frozen(node):
        wait_for_replicas(1, 2)
        node.kill()
    shutil.rmtree(node.data_dir / "redis")
    for megabyte in range(megabytes):
        client.mset({f"{megabyte}:{number}": random.randbytes(10_000) for number in range(100)})
    start_and_receive_snapshot(node, node.data_dir / "redis/log", MIB)
    wait_for_replicas(1, 2, 3)
    assert cluster.admin.redis(node).dbsize() == 100 * megabytes + 1


def test_a_follower_catches_up_under_load_with_one_snapshot_and_no_election(cluster, scaled):
    def send(request, chosen):
        for reply in [request(path, bytes(ZNODE_BYTES)) for path in chosen]:
            reply.get(timeout=PATIENCE_S)

    def write():
        while not is_done.is_set():
            next_at = time.monotonic() + 0.2
            send(session.set_async, random.choices(paths, k=WRITES_PER_S // 5))
            is_done.wait(next_at - time.monotonic())

    def has_caught_up():
        group = leader.groups()["coordination"]
        assert all(it["feed"] != "snapshot" for it in group["followers"]) or time.monotonic() < installed_by, "it needs a second snapshot"
        return group["commit"] - follower.groups()["coordination"]["applied"] <= WRITES_PER_S

    # With fewer znodes, the leader would still have all entries.
    size, leader, is_done = max(scaled(100), 40) * 10**6, cluster.leader(), threading.Event()
    follower, term = cluster.others(leader)[0], leader.groups()["coordination"]["term"]
    paths = [f"/k{number}" for number in range(size // ZNODE_BYTES)]
    follower.kill()
    with cluster.admin.zookeeper(leader) as session:
        for first in range(0, len(paths), 2000):
            send(session.create_async, paths[first : first + 2000])
        writer = background(write)
        try:
            wait_until("a snapshot of all znodes", lambda: any(it.stat().st_size > size for it in leader.data_dir.glob("log/*.snap")))
            start_and_receive_snapshot(follower, follower.data_dir / "log", size)
            installed_by = time.monotonic() + 3
            wait_until("the follower's catching up", has_caught_up)
        finally:
            is_done.set()
            writer.result()
    assert leader.groups()["coordination"]["term"] == term
