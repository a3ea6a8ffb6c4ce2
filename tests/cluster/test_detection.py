"""Failure detection: a hanging disk stops no writes, and full load causes no election. Run a compiler beside the load to test a busy machine."""

import pytest

from tests.harness import Cluster, background, faults

pytestmark = pytest.mark.timed


def test_writes_continue_while_the_disk_of_the_leader_hangs():
    with Cluster(disks=True) as cluster, faults.hanging_disk(leader := cluster.leader("kv"), leader.data_dir / "log"):
        syncs = leader.status()["fdatasyncs"]
        seen = cluster.admin.json("bench failover --kv --duration 2")
        assert leader.status()["fdatasyncs"] - syncs <= 2 < seen["acknowledged"] and not seen["lost"]
    print(f"{seen['acknowledged']} writes, longest gap {seen['longest_gap_ms']:.0f} ms")


def test_an_hour_of_full_load_causes_no_election(scaled):
    def count(event):
        return sum(node.log.read().count(event) for node in cluster)

    with Cluster(config={"etcd.history_ms": 20_000}, on_disk=True, compare_digests=False) as cluster:
        before, operations, seconds = count("became leader"), 0, scaled(3600)
        for passed in range(0, seconds, 60):
            flags = f"--clients 100 --reads 50 --duration {min(60, seconds - passed)} --warmup 0"
            loads = [background(cluster.admin.json, f"bench {service} {flags}") for service in ("kv", "zk")]
            operations += sum(load.result()["operations"] for load in loads)
        print(f"{operations:,} operations, {count('has stopped responding')} suspicions")
        assert operations and before and count("became leader") == before
