"""Damaged replicas are found by readers, by `fsck` and by the scrub, and are repaired (GFS-3, GFS-4)."""

import os
import random
import time
from functools import partial

import pytest

from tests.harness import MIB, Cluster, Refused, Unknown, eventually, faults, wait_until

from .chunks import HEADER_BYTES, chunk_files, flip, wait_for_replicas

DAMAGED = "quorate_fs_damaged_replicas_total"


def expect_new_copy(path, inode, data):
    is_replaced = path.stat().st_ino != inode and path.read_bytes()[HEADER_BYTES:] == data
    assert is_replaced, path


def test_a_flipped_bit_is_found_never_served_and_repaired():
    """GFS-3"""
    # The magic, the chunk id, unused bytes, both tail slots, a checksum; the first, a middle and the last byte of data.
    positions = [0, 19, 100, 515, 1030, 4100, 8000, HEADER_BYTES, MIB // 2, HEADER_BYTES + MIB - 1]
    with Cluster(config={"files.chunk_bytes": MIB, "files.scrub_pause_ms": 1000, "files.scrub_bytes_per_second": 64 * MIB}) as cluster:
        wait_for_replicas(cluster)
        admin, data = cluster.admin, random.randbytes(len(positions) * MIB)
        admin.webhdfs().put("/file", data)
        for node, is_read in [(cluster[1], True), (cluster[2], False)]:
            repairs = [partial(expect_new_copy, path, path.stat().st_ino, path.read_bytes()[HEADER_BYTES:]) for path in chunk_files(node)]
            for path, position in zip(chunk_files(node), positions, strict=True):
                flip(path, position)
            assert not is_read or admin.webhdfs(node).get("/file") == data
            for repair in repairs:
                eventually(repair)
        for node in cluster:
            flip(chunk_files(node)[4], MIB // 2)
        try:
            assert admin.webhdfs().get("/file") == data, "damaged bytes were served"
        except (Unknown, Refused):
            # A reply that has begun can only be cut off.
            wait_until("the file in fsck's list", lambda: admin.webhdfs().ask("FSCK")["missing"] == 1)


def new_replicas(cluster, path):
    def block():
        return cluster.admin.json(f"fs stat {path}")[0]["blocks"][0]

    wait_for_replicas(cluster)
    cluster.admin.webhdfs().put(path, bytes(MIB))
    wait_until("the reports of three replicas", lambda: len(block()["nodes"]) == 3)
    return [node.data_dir / f"files/chunks/{block()['chunk']:016x}.chunk" for node in cluster]


def test_fsck_reads_every_replica(cluster):
    intact, *others = new_replicas(cluster, "/checked")
    for replica in others:
        flip(replica)
    assert "fully" not in cluster.admin.fails("quorate fs fsck --read", "on n2 is damaged", "on n3 is damaged", code=1)
    wait_until("the repair", lambda: all(eventually(it.read_bytes)[HEADER_BYTES:] == intact.read_bytes()[HEADER_BYTES:] for it in others))
    others[1].unlink()
    wait_until("the repair of a deleted file that nobody reads", others[1].exists)
    eventually(lambda: cluster.quorate("fs fsck --read"))


def test_fsck_reads_old_versions(cluster):
    replica = new_replicas(cluster, "/versioned/k")[1]
    s3 = cluster.admin.s3()
    s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    s3.delete_object(Bucket="versioned", Key="k")
    flip(replica)
    cluster.admin.fails("quorate fs fsck --read /versioned", "on n2 is damaged", code=1)
    eventually(lambda: cluster.quorate("fs fsck --read"))


@pytest.mark.long
def test_get_saves_the_files_beside_a_damaged_one(cluster):
    cluster.quorate("fs put - /rescue/intact", input="fine")
    for replica in new_replicas(cluster, "/rescue/damaged"):
        flip(replica)
    cluster.admin.fails("quorate fs get /rescue rescue", "rescue/damaged", code=1)
    assert os.listdir(cluster.admin.home / "rescue") == ["intact"]
    cluster.quorate("fs rm -r --skip-trash /rescue")


@pytest.mark.long
def test_the_scrub_reaches_the_newest_chunk_although_no_run_is_long_enough_for_a_pass():
    with Cluster(voters=1, config={"files.chunk_bytes": MIB, "files.scrub_bytes_per_second": 2 * MIB}) as cluster:
        cluster.admin.webhdfs().put("/file", random.randbytes(12 * MIB))
        with faults.stopped(node := cluster[1]):
            flip(chunk_files(node)[-1], 100_000)
        for _ in range(6):
            wait_until("a third of a pass", lambda: node.metrics().get(DAMAGED) or node.metrics().get("quorate_fs_scrubbed_bytes_total", 0) >= 4 * MIB)
            if node.metrics()[DAMAGED]:
                break
            node.restart()
        assert node.metrics()[DAMAGED] and "Scrub: " in cluster.admin.run("quorate status").stdout


@pytest.mark.long
def test_the_scrub_returns_to_an_old_chunk_while_new_ones_appear_faster_than_it_reads():
    with Cluster(voters=1, config={"files.scrub_pause_ms": 1000, "files.scrub_bytes_per_second": MIB}) as cluster, cluster.admin.webhdfs() as files:
        files.put("/old", random.randbytes(MIB))
        (old,) = chunk_files(cluster[1])
        for count in range(150):
            files.put("/new", bytes(MIB))
            if count == 4:
                flip(old, 100_000)
            if (metrics := cluster[1].metrics())[DAMAGED]:
                break
            time.sleep(0.5)
        assert metrics[DAMAGED] and metrics["quorate_fs_scrub_passes_total"]
