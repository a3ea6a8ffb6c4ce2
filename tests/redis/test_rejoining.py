"""Replicas return to the chain: after a failure, beside a full disk, and after a fatal entry was skipped."""

import json
import shutil
import time
from collections import Counter

import pytest

from tests.harness import MIB, Cluster, faults, processes, step, wait_until

from .chains import connect, start_chain, wait_for_chain
from .dataset import send

RESUMES, COPIES = "fetches only the rest", "receives a copy"
SMALL_LOGS = {"snapshot_log_bytes": MIB, "segment_bytes": 4 * MIB}
KEYS = 10_000
# The replicas keep their logs this long for a member that has left.
ABSENCE_MAX_S = 60


def fill(node, keys):
    for at in range(0, len(keys), 1_000):
        send(node, [f"SET key:{key} {key:0100}" for key in keys[at : at + 1_000]])


def take_snapshot(node):
    """Overwrites one key until the node has taken a snapshot with all earlier writes."""
    client, applied = connect(node), node.status()["redis"]["applied"]
    for _ in range(20_000):
        client.set("ballast", bytes(MIB // 4))
        if any(int(path.name.split("-")[2]) > applied for path in node.data_dir.glob("redis/log/snapshot-*.snap")):
            return
    raise AssertionError(f"{node} takes no snapshot")


def is_serving(node):
    return node.status()["redis"]["state"] == "serving"


@pytest.mark.slow
def test_a_replica_that_returns_fetches_only_what_it_has_missed():
    with Cluster(config=SMALL_LOGS) as cluster:
        fill(start_chain(cluster)[0], range(keys := KEYS))
        for fault in (faults.cut, faults.killed, faults.stopped):
            head, middle, tail = wait_for_chain(cluster)
            # A head that is cut off may execute entries that the chain never gets, and then needs a copy.
            victim, other = (middle, head) if fault is faults.cut else (head, middle)
            with step(fault.__name__):
                with fault(victim):
                    fill(other, range(keys, keys := keys + 1_000))
                    take_snapshot(tail)
                    start = len(victim.log.read())
                wait_for_chain(cluster)
                logged = victim.log.read()[start:]
                assert RESUMES in logged and COPIES not in logged
                assert connect(victim).dbsize() == keys + 1
                reason = "because it is shutting down" if fault is faults.stopped else f"{victim} is removed because"
                assert any(reason in node.log.read() for node in cluster)


@pytest.mark.release
def test_a_replica_with_a_full_disk_gives_a_copy_leaves_and_returns():
    """The tail's disk is full, and the only other replica besides the head needs a copy."""
    with Cluster(config=SMALL_LOGS, disks=True) as cluster:
        head, newcomer, full = start_chain(cluster)
        fill(head, range(KEYS))
        with faults.full_disk(full):
            with faults.stopped(newcomer):
                shutil.rmtree(newcomer.data_dir / "redis")
                start = len(newcomer.log.read())
            wait_until("the newcomer's return", lambda: is_serving(newcomer))
            wait_until("its place behind the full replica", lambda: head.status()["views"][0]["serving"] == [head.id, full.id, newcomer.id])
            assert COPIES in newcomer.log.read()[start:]
            for _ in range(160):
                connect(head).set("large", bytes(933_000))
            assert "leaves because its disk is full" in full.log.read()
            # A replica that kept trying to join would flood the logs meanwhile.
            time.sleep(15)
            lines = Counter(line.split(maxsplit=1)[-1] for node in cluster for line in node.log.read().splitlines() if line)
            assert max(lines.values()) < 20, lines.most_common(3)
        assert wait_for_chain(cluster) == [head, newcomer, full]
        assert connect(full).dbsize() == KEYS + 1


def contents(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir()}


@pytest.mark.slow
def test_a_skipped_operation_is_gone_from_every_replica(cluster):
    head = start_chain(cluster)[0]
    fill(head, range(100))
    send(head, ["SET before 1", "SET poison 1", "SET after 1"])
    send(head, ["SET later 1"])
    cluster.kill()
    listed = map(json.loads, cluster.quorate(f"log entries {cluster[1].data_dir} --json").splitlines())
    entry, number = [(it["entry"], number) for it in listed for number, text in enumerate(it["operations"], 1) if "poison" in text][-1]
    # A node that has survived the entry may be left out. It must then get a copy.
    repaired = cluster.others(cluster[3])
    for node in repaired:
        original, skip = contents(node.data_dir / "redis/log"), f"log skip {node.data_dir} {entry} --operation {number}"
        assert "skipped operation" in cluster.quorate(skip) and "already skipped" in cluster.quorate(skip)
        assert original == contents(node.data_dir / "redis.original-1/log")
        cluster.quorate(f"log verify {node.data_dir}")
    cluster.start(*repaired)
    wait_until("two replicas serving", lambda: all(map(is_serving, repaired)))
    cluster.start()
    wait_for_chain(cluster)
    for node in cluster:
        assert connect(node).mget("before", "poison", "after", "later") == [b"1", None, b"1", b"1"] and connect(node).incr("counter") == node.id


def time_start(node, is_ready, line=""):
    """Starts a node, which must log the line. Returns the seconds until it is ready."""
    start, began = len(node.log.read()), time.monotonic()
    node.start()
    wait_until(f"the replica of {node}", lambda: is_ready(node))
    assert line in node.log.read()[start:]
    return time.monotonic() - began


@pytest.mark.long
def test_a_large_replica_needs_a_copy_only_after_a_long_absence(scaled):
    """Also prints how long each return takes, and the peak memory while a copy replaces the state."""
    keys = scaled(1_000_000)
    with Cluster(config=SMALL_LOGS, compare_digests=False) as cluster:
        head, middle, victim = start_chain(cluster)
        fill(head, range(keys))
        take_snapshot(victim)
        victim.kill()
        with faults.cut(victim):
            loading_s = time_start(victim, lambda it: it.status()["redis"]["keys"] >= keys)
            loaded = max(map(processes.memory_bytes, victim.pids()))
            victim.kill()
        fill(head, range(KEYS))
        resuming_s = time_start(victim, is_serving, RESUMES)
        victim.kill()
        fill(head, range(KEYS))
        take_snapshot(middle)
        time.sleep(ABSENCE_MAX_S + 2)
        copying_s = time_start(victim, is_serving, COPIES)
        peak = max(processes.memory_bytes(pid, "VmHWM") for pid in victim.pids())
    print(f"loads its snapshot in {loading_s:.2f} s; back in {resuming_s:.2f} s (target {loading_s + 1:.2f} s), with a copy in {copying_s:.2f} s")
    print(f"peak {peak // MIB} MiB, {peak / loaded:.2f} times the {loaded // MIB} MiB of the loaded data (target 1.3)")
