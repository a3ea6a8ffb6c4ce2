"""Space comes back after deletions, and the operator hears before it runs out."""

import random

import pytest

from tests.harness import MIB, Cluster, eventually, faults, step, wait_until

from .chunks import chunk_files, wait_for_replicas


def causes(cluster, name):
    return " ".join(it["cause"] for it in cluster.status()["health"]["findings"] if it["name"] == name)


def test_buckets_and_disks_that_fill_are_named_and_a_drain_needs_room():
    def use_small_disk(node):
        faults.mount_disk(node.cluster, node.dir / "disk", "40M")
        node.configure({"files.directories": [str(node.dir / "disk")], "files.reserve_bytes": 0, "files.chunk_bytes": MIB})

    with Cluster(1, 3, prepare=use_small_disk, config={"files.replication": 3}) as cluster:
        wait_for_replicas(cluster)
        s3 = cluster.add_user("ann", "s3:photos").s3()
        s3.create_bucket(Bucket="photos")
        cluster.quorate("fs quota /photos --space 150M")
        s3.put_object(Bucket="photos", Key="first", Body=random.randbytes(MIB))
        wait_until("the bucket's size", lambda: cluster[1].metrics().get('quorate_s3_bucket_bytes{bucket="photos"}') == MIB)
        assert not causes(cluster, "nearly_full")
        with step("a drain that has room is allowed"):
            cluster.quorate("node drain 4 --no-wait; quorate node drain 4 --cancel")
        for number in range(43):
            s3.put_object(Bucket="photos", Key=str(number), Body=random.randbytes(MIB))
        wait_until("a finding about the quota", lambda: "bucket photos" in causes(cluster, "nearly_full"))
        wait_until("a finding about the disks", lambda: "of its room for chunks" in causes(cluster, "nearly_full"))
        for command in "node drain 4", "fs drain 4":
            eventually(lambda command=command: cluster.admin.fails(f"quorate {command} --no-wait", "draining node 4 needs"))


def test_voters_in_one_rack_are_named_once_other_racks_could_take_them():
    with Cluster(prepare=lambda node: node.configure({"rack": {4: "b", 5: "c"}.get(node.id, "a")})) as cluster:
        cluster.join("worker")
        assert not causes(cluster, "voters_share_rack")
        cluster.join("worker")
        wait_until("a finding", lambda: "are in rack a" in causes(cluster, "voters_share_rack"))


@pytest.mark.long
def test_a_deleted_small_object_leaves_the_disks_within_the_deadline():
    def holds(text):
        return any(text in path.read_bytes() for node in cluster for path in chunk_files(node))

    with Cluster() as cluster:
        cluster.quorate("config set files.erase_within_ms 60s")
        s3 = cluster.add_user("ann", "s3:customers").s3()
        s3.create_bucket(Bucket="customers")
        for number in range(20):
            s3.put_object(Bucket="customers", Key=str(number), Body=b"customer %d;" % number * 100)
        assert holds(b"customer 7;")
        s3.delete_object(Bucket="customers", Key="7")
        wait_until("its erasure", lambda: not eventually(lambda: [holds(b"customer 7;")], FileNotFoundError)[0], 60)
        assert s3.get_object(Bucket="customers", Key="8")["Body"].read() == b"customer 8;" * 100
        assert "erasure_overdue" not in cluster.findings()
