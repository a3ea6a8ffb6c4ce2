"""`quorate upgrade` restarts one node after the other, and stops when that is not safe."""

import os
import shutil
import subprocess
from contextlib import ExitStack

import pytest

from tests.harness import QUORATE, Cluster, eventually, expect_error, faults

pytestmark = pytest.mark.long


def start_times(cluster):
    return {node: (status := node.status())["unix_ms"] - status["uptime_ms"] for node in cluster}


def restarted(cluster, before):
    """In the order of their restarts."""
    now = start_times(cluster)
    return sorted((node for node in cluster if now[node] > before[node] + 1000), key=now.get)


@pytest.mark.release
def test_each_node_restarts_with_the_new_binary_and_the_settings(tmp_path):
    with Cluster(workers=1, binary=shutil.copy(QUORATE, tmp_path)) as cluster:
        cluster.admin.shell("quorate kv put greeting hello; quorate config set files.replication 2 files.chunk_bytes 32M")
        before, leader = start_times(cluster), cluster.leader()
        # A package manager replaces the file in this way.
        os.replace(shutil.copy(QUORATE, tmp_path / "new"), cluster.binary)
        cluster.quorate("upgrade")
        order = restarted(cluster, before)
        assert (len(order), order[0], order[-1]) == (4, cluster[4], leader)
        assert all(cluster.binary.samefile(f"/proc/{node.pid}/exe") for node in cluster)
        assert "hello" in cluster.quorate("kv get greeting")
        assert cluster.quorate("config get files.chunk_bytes 2>&1") == "33554432\n"
        assert cluster.quorate("config get files.replication 2>&1") == "2\n"
        for node in cluster[1], cluster[4]:
            cluster.admin.webhdfs(node).put(f"/through-{node}", b"text")
            assert cluster.quorate(f"hadoop fs -stat %r /through-{node}") == "2\n"


def test_an_upgrade_stops_when_its_command_fails_or_restarts_nothing():
    with Cluster(workers=1) as cluster:
        before = start_times(cluster)
        cluster.admin.fails("quorate upgrade --only 1 --run true --timeout 5", "n1 has not restarted", code=1)
        upgrade = """quorate upgrade --only 3,4 --run 'echo "at $QUORATE_NODE_HOST $QUORATE_NODE_ID"; false'"""
        assert f"at {cluster[3].host.address} 3" not in cluster.admin.fails(upgrade, f"at {cluster[4].host.address} 4", code=2)
        assert not restarted(cluster, before)


@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_an_upgrade_stops_no_node_while_another_is_missing(fault):
    with Cluster(workers=1) as cluster:
        before = start_times(cluster)
        with fault(cluster[3]):
            cluster.admin.fails("quorate upgrade --timeout 10", "n3 does not answer", code=1)
            cluster.quorate("zk create /greeting hello")
        cluster.wait_until_healthy()
        assert restarted(cluster, before) == ([cluster[3]] if fault is faults.killed else [])


@pytest.mark.release
def test_the_command_learns_the_end_although_the_node_that_it_asked_is_replaced():
    """That node keeps answering with what it knew when it was cut off."""
    expect_error("rejected by a member.*was removed")
    with Cluster(workers=1) as cluster, ExitStack() as fault:
        with faults.killed(cluster[4]):
            command = cluster.admin.through(*cluster).spawn("quorate restart --only 2 --timeout 40", stderr=subprocess.PIPE)
            assert "n4 does not answer" in command.stderr.readline()
            fault.enter_context(faults.partitioned(cluster[1]))
            new = cluster.new_node()
            eventually(lambda: cluster.join("voter", "--replace 1", node=new, wait=False))
        _, errors = command.communicate(timeout=120)
        assert command.returncode == 1 and "cause: with fewer than three voters" in errors, errors
