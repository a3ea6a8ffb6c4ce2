"""The child process in which a node runs Redis, on capped nodes whose other services are in use. On a busy machine, views and leaders would change."""

import contextlib
import os
import random
import signal
import statistics
import time
from itertools import pairwise
from pathlib import Path

import pytest
import redis

from tests.harness import MIB, expect_error, processes, wait_until
from tests.limits.caps import capped, meter
from tests.workloads import EtcdLoad, FilesLoad, Loads, ZooKeeperLoad

from .chains import FATAL, KILLED, connect, receive, replica_pid, start_chain, subscribe, wait_for_chain
from .loads import ChainLoad, repeating

pytestmark = pytest.mark.timed

# A node removes its replica at once only if the other members have been present for two leases.
PRESENT_S = 2.2
# Matching this pattern against keys of the letter `a` takes 200 steps for each byte.
SLOW_PATTERN = "*" + "a" * 200 + "b"
# Longer than a lease, than the timeouts of clients' commands, and than members' connections may be silent.
SLOW_S = 6


@pytest.fixture
def cluster():
    with capped() as cluster:
        start_chain(cluster)
        yield cluster


@contextlib.contextmanager
def writes_at(node, pauses):
    """Writes without a break, and records the longest time between two replies. Only the write that a killed head was running may fail."""
    client, times = connect(node), []

    def write():
        try:
            client.incr("steady")
        except redis.ResponseError as error:
            assert FATAL in str(error)
        times.append(time.monotonic())

    with repeating(write, pause_s=0, rounds=20):
        first = len(times) - 1
        yield
    pauses.append(max(after - before for before, after in pairwise(times[first:])))


def print_pauses(pauses):
    print(f"writes paused {statistics.median(pauses):.3f} s, at most {max(pauses):.3f} s")


def wait_for_end(pid):
    wait_until(f"the end of process {pid}", lambda: not processes.is_alive(pid))


def leaders(cluster):
    return {(node.id, name): (group["term"], group["leader"]) for node in cluster for name, group in node.groups().items()}


def view(node):
    return {key: node.status()["views"][0][key] for key in ("epoch", "serving")}


def restart_with(node, config):
    node.configure(config)
    node.restart()
    wait_for_chain(node.cluster)


def fill(client, megabytes):
    for batch in range(megabytes):
        client.mset({f"filler:{batch}:{key}": b"x" * 10_000 for key in range(100)})


def test_the_process_is_known_and_limited(cluster):
    pid, status = replica_pid(cluster[1]), cluster[1].status()
    assert Path(f"/proc/{pid}/cmdline").read_bytes() == b"quorate\0redis-replica\0"
    assert connect(cluster[1]).info()["process_id"] == pid != status["pid"]
    assert 0 < status["redis"]["resident_bytes"] < status["resident_bytes"] and status["redis"]["writes_refused"] is None
    limit = next(line for line in Path(f"/proc/{pid}/limits").read_text().splitlines() if "data size" in line).split()
    assert int(limit[3]) == status["redis"]["memory_limit_bytes"] < int(limit[4])


@pytest.mark.parametrize("kills", [pytest.param(3, marks=pytest.mark.release), 100])
def test_kills_disturb_no_other_service(cluster, scaled, kills):
    expect_error(KILLED)
    listing_jobs = repeating(lambda: [node.get("/jobs") for node in cluster], pause_s=0.2)
    with ChainLoad(cluster) as load, Loads(cluster, [ZooKeeperLoad, EtcdLoad, FilesLoad], timeout_s=20) as bystanders, listing_jobs:
        before, pauses = leaders(cluster), []
        for _ in range(scaled(kills)):
            time.sleep(PRESENT_S)
            victim, other = random.sample(cluster.voters, 2)
            pid = replica_pid(victim)
            with writes_at(other, pauses):
                processes.kill(pid)
            # The port stays open, so the client is not refused.
            assert connect(victim).info()["process_id"] != pid
            assert "SIGKILL" in victim.status()["redis"]["last_end"]
            wait_for_chain(cluster)
            load.wait_for_progress()
        assert leaders(cluster) == before
    assert not bystanders.errors
    print_pauses(pauses)


def test_a_stopping_node_hardly_pauses_writes(cluster, scaled):
    pauses = []
    for _ in range(scaled(20)):
        victim, other = random.sample(wait_for_chain(cluster), 2)
        with writes_at(other, pauses):
            victim.stop()
        victim.start()
    assert not any("did not stop gracefully" in node.log.read() for node in cluster)
    print_pauses(pauses)


def test_the_process_ends_with_its_node(cluster):
    """SIGINT and SIGTERM go to both processes, as from a terminal or a service manager. The child may end before the node has seen its own signal."""
    expect_error("restarting it.*it was asked to stop")
    node = cluster[1]
    for to_child, to_node in ((signal.SIGSTOP, signal.SIGKILL), (signal.SIGINT, signal.SIGINT), (signal.SIGTERM, signal.SIGTERM)):
        pid = replica_pid(node)
        os.kill(pid, to_child)
        node.signal(to_node)
        assert node.wait_for_exit(30) == (-signal.SIGKILL if to_node == signal.SIGKILL else 0)
        assert to_node == signal.SIGKILL or not processes.is_alive(pid)
        wait_for_end(pid)
        node.start()
        wait_for_chain(cluster)


def test_a_stopped_process_counts_as_dead(cluster):
    head, other, _ = wait_for_chain(cluster)
    with writes_at(other, []):
        os.kill(replica_pid(head), signal.SIGSTOP)
    assert head.id not in view(other)["serving"]
    os.kill(replica_pid(head), signal.SIGCONT)
    wait_for_chain(cluster)


def test_a_stopped_node_counts_as_dead_although_its_redis_process_runs(cluster):
    head, other, _ = wait_for_chain(cluster)
    reader = connect(head, single_connection_client=True)
    reader.set("fresh", "old")
    head.signal(signal.SIGSTOP)
    wait_until("the removal", lambda: head.id not in view(other)["serving"])
    connect(other).set("fresh", "new")
    # The read may fail, but must not be stale.
    with contextlib.suppress(redis.RedisError):
        try:
            reader.connection.send_command("GET", "fresh")
            reader.connection.can_read(0.5)
        finally:
            head.signal(signal.SIGCONT)
        assert reader.connection.read_response() == b"new"
    wait_for_chain(cluster)


def test_a_process_that_keeps_dying_is_reported_and_turns_clients_away(cluster):
    node, identity = cluster[1], cluster[1].data_dir / "redis/identity.json"
    expect_error(KILLED, r"identity\.json")
    intact = identity.read_bytes()
    identity.write_text("damaged")
    processes.kill(replica_pid(node))
    wait_until("a long delay", lambda: "delay_ms=1600" in node.log.read())
    wait_until("the cause in the status", lambda: "identity.json" in (node.status()["redis"]["writes_refused"] or ""))
    with pytest.raises(redis.ConnectionError):
        connect(node).ping()
    identity.write_bytes(intact)
    wait_for_chain(cluster)


def make_keys_slow(client, seconds):
    """Adds long keys until KEYS with `SLOW_PATTERN` takes this long."""
    count, wanted = 0, 1
    while True:
        for number in range(count, wanted):
            client.set(f"{number}".ljust(50_000, "a"), 1)
        began = time.monotonic()
        assert client.keys(SLOW_PATTERN) == []
        if (took := time.monotonic() - began) >= seconds:
            return
        count, wanted = wanted, int(wanted * min(1.2 * seconds / took, 10)) + 1


def test_a_slow_command_changes_no_view(cluster):
    _, middle, tail = wait_for_chain(cluster)
    client, subscribers = connect(middle), [subscribe(connect(node), "news") for node in cluster]
    before = leaders(cluster), list(map(view, cluster))
    with writes_at(tail, []):
        make_keys_slow(client, SLOW_S)
    client.publish("news", "still here")
    assert list(map(receive, subscribers)) == [b"still here"] * 3
    assert (leaders(cluster), list(map(view, cluster))) == before


def test_a_command_that_ends_the_head_is_not_retried(cluster):
    expect_error("max_busy_seconds", "will not be retried", "restarting it.*it was asked to stop")
    restart_with(cluster[1], {"redis.max_busy_seconds": 1})
    # A restarted replica joins at the tail, so the others must restart for n1 to become the head.
    while (head := wait_for_chain(cluster)[0]) is not cluster[1]:
        os.kill(pid := replica_pid(head), signal.SIGTERM)
        wait_for_end(pid)
    pids, client = list(map(replica_pid, cluster)), connect(cluster[2])
    make_keys_slow(client, 4)
    count, error = client.pipeline().incr("fatal").keys(SLOW_PATTERN).execute(raise_on_error=False)
    assert count == 1 and FATAL in str(error)
    wait_for_end(pids[0])
    wait_for_chain(cluster)
    assert client.get("fatal") == b"1" and list(map(replica_pid, cluster))[1:] == pids[1:]
    assert "max_busy_seconds" in head.status()["redis"]["last_end"] and "will not be retried" in head.log.read()


def test_clients_that_never_read_are_disconnected(cluster):
    node = cluster[1]
    client, pid, subscribers = connect(node), replica_pid(node), [subscribe(connect(node), "flood") for _ in range(20)]
    assert any(client.publish("flood", b"x" * (MIB // 4)) == 0 for _ in range(2_000))
    wait_until("the refusals being counted", lambda: meter(node, "redis", "output")["refusals"] == len(subscribers))
    assert replica_pid(node) == pid and "too much unread output" in node.log.read()


def test_data_beyond_the_share_still_loads(cluster):
    fill(connect(cluster[2]), 55)
    restart_with(cluster[1], {"budget.redis.memory_bytes": 10_000_000})
    assert connect(cluster[1]).dbsize() == connect(cluster[2]).dbsize() == 5_500
    assert connect(cluster[1]).flushall() and cluster[1].status()["redis"]["restarts"] == 0


def test_the_largest_requests_and_replies_fit_the_process(cluster):
    client, pids, limit = connect(wait_for_chain(cluster)[1]), list(map(replica_pid, cluster)), meter(cluster[1], "redis", "input")["limit"]
    fill(client, 50)
    for _ in range(3):
        client.set("large", value := random.randbytes(limit * 7 // 8 - 1024))
        assert client.get("large") == value
    client.flushall()
    assert list(map(replica_pid, cluster)) == pids


def test_freed_memory_returns_to_the_system(cluster):
    def resident():
        return max(node.status()["redis"]["resident_bytes"] for node in cluster)

    fill(connect(cluster[1]), 50)
    full = resident()
    connect(cluster[1]).flushall()
    wait_until("memory being returned", lambda: resident() < full - 25 * MIB, 90)
