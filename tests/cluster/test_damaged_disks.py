"""A voter's disk rots, loses a file or fails a sync. The node notices it, and gets its data back from the others."""

import subprocess

import pytest

from tests.harness import MIB, Cluster, eventually, expect_error, faults, step, tools
from tests.workloads import ZooKeeperLoad

from .groups import follower, wait_for_same_znodes

DAMAGED = 74


def flip_a_bit(file):
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 4
    file.write_bytes(content)
    return file.name


def delete(file):
    file.unlink()
    return "snapshot-1-*.snap"


def check_repair(node, spoil):
    cluster, verify = node.cluster, f"quorate log verify {node.data_dir}"
    with faults.killed(node):
        name = spoil(max(node.data_dir.glob("log/snapshot-1-*.snap"), key=lambda it: it.stat().st_mtime))
        cluster.admin.fails(verify, name, "start the node while the others serve", code=DAMAGED)
    cluster.wait_until_healthy()
    wait_for_same_znodes(cluster)
    assert name in node.log.read() and "does not lead until another member has sent the lost data" in node.log.read()
    eventually(lambda: cluster.admin.shell(verify))


def test_a_damaged_or_lost_snapshot_comes_back_from_the_others():
    with Cluster(config={"snapshot_log_bytes": 65536}) as cluster:
        # After so many writes, the log begins with a snapshot.
        writes = 0
        while writes < 13_000:
            writes += cluster.admin.json("bench zk --reads 0 --keys 4 --size 100 --clients 50 --warmup 0 --duration 1")["operations"]
        wait_for_same_znodes(cluster)
        for node, spoil in zip(cluster.others(cluster.leader()), (flip_a_bit, delete), strict=True):
            with step(spoil.__name__):
                check_repair(node, spoil)


def test_a_garbled_sector_with_the_last_acknowledged_writes_is_noticed():
    # Comparisons would add entries behind the writes.
    with Cluster(compare_digests=False) as cluster:
        with cluster.admin.zookeeper() as session:
            for number in range(60):
                session.create(f"/sector{number}")
        wait_for_same_znodes(cluster)
        with faults.killed(node := follower(cluster)):
            with max(node.data_dir.glob("log/*.log")).open("r+b") as segment:
                segment.seek(segment.read(4 * MIB).index(b"/sector57") // 4096 * 4096)
                segment.write(b"\xa5" * 4096)
            cluster.admin.fails(f"quorate log verify {node.data_dir}", code=DAMAGED)
        cluster.wait_until_healthy()
        wait_for_same_znodes(cluster)
        assert "found damaged data" in node.log.read()


@pytest.mark.needs(tools.STRACE)
def test_a_failed_sync_stops_the_node_and_loses_nothing(cluster):
    """No later sync would tell whether the data are on the disk."""
    expect_error("the disk failed")
    with ZooKeeperLoad(cluster) as load:
        node = cluster.leader()
        tracer = subprocess.Popen(f"strace -f -qq -o {cluster.dir}/trace -p {node.pid} -e trace=fdatasync -e inject=fdatasync:error=EIO:when=1".split())
        assert node.wait_for_exit() != 0
        tracer.wait()
        assert "the disk failed" in node.log.read()
        node.start()
    load.read_back(node=node)
    wait_for_same_znodes(cluster)
