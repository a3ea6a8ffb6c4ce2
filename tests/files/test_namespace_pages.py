"""The namespace's page files are damaged, lost, recovered from one survivor, and fill their disk."""

import contextlib
import shutil

import pytest

from tests.harness import MIB, Cluster, Refused, digests, expect_error, faults, run, step, wait_until

from .chunks import wait_for_replicas
from .namespace import Notes, page_files, size_of, wait_until_caught_up

pytestmark = pytest.mark.first
# A whole snapshot of these tests' namespaces is many times larger.
CHECKPOINT_BYTES_MAX = 64_000
SMALL_LOGS = {"segment_bytes": MIB, "log_reserve_bytes": MIB // 4, "disk_free_bytes_min": MIB, "snapshot_log_bytes": MIB // 8, "files.reserve_bytes": 0}


def snapshot_bytes(node):
    return size_of(sorted(node.data_dir.glob("log/snapshot-5-*.snap"), key=lambda it: int(it.name.split("-")[2]))[-1:])


def has_checkpoint(node):
    return 0 < snapshot_bytes(node) <= CHECKPOINT_BYTES_MAX < size_of(page_files(node))


def wait_for_checkpoints(cluster):
    wait_until_caught_up(cluster)
    wait_until("a checkpoint on every node", lambda: all(map(has_checkpoint, cluster)))


def failures(node):
    return node.groups()["files"]["failures"]


def crash(cluster, *nodes):
    cluster.kill(*nodes)
    cluster.start()


def flip_bytes(node):
    """Damages every sector, because only the node knows which pages are in use."""
    for path in page_files(node):
        with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
            content = bytearray(file.read())
            content[300::512] = bytes(it ^ 4 for it in content[300::512])
            file.seek(0)
            file.write(content)


def delete_pages(node):
    shutil.rmtree(node.data_dir / "namespace")


def expect_repair(notes, node):
    """The replica fails and is never wrong. Afterwards it can start from its own disk again."""
    notes.verify(node)
    wait_until(f"the failure of {node}'s replica", lambda: failures(node))
    notes.grow(10)
    wait_for_checkpoints(node.cluster)
    crash(node.cluster, node)
    wait_until_caught_up(node.cluster)
    notes.verify(node)
    assert not failures(node)


@pytest.mark.slow
def test_damaged_and_deleted_pages_are_repaired_and_one_survivor_keeps_all_files():
    expect_error("check this host's disk", "the replica has failed.*group=g5")
    with Cluster(config=SMALL_LOGS) as cluster:
        wait_for_replicas(cluster)
        notes = Notes(cluster)
        wait_for_checkpoints(cluster)
        for damage in (flip_bytes, delete_pages):
            with step(f"{damage.__name__} at a follower"):
                with faults.killed(follower := cluster.others(cluster.leader("files"))[-1]):
                    damage(follower)
                expect_repair(notes, follower)
        with step("flip_bytes at the leader"):
            # The restart empties the caches. A leader that has read all its pages before the damage meets it at its next start.
            crash(cluster)
            flip_bytes(leader := cluster.leader("files"))
            notes.verify(leader)
            if not failures(leader):
                crash(cluster, leader)
            expect_repair(notes, leader)
        with step("a survivor also keeps the files that are only in its log"):
            notes.grow(5)
            wait_for_checkpoints(cluster)
            wait_for_replicas(cluster)
            cluster.kill()
            for lost in cluster.others(cluster[1]):
                cluster.forget(lost)
            cluster.quorate(f"recover --config {cluster[1].config_file} --give-up 2,3")
            cluster.start()
            notes.verify(cluster[1])
            new = cluster.join()
            wait_until_caught_up(cluster)
            notes.grow(10)
            notes.verify(new)


@pytest.mark.slow
def test_growth_is_refused_before_the_disk_is_full_and_deleting_makes_room_again():
    def grows():
        try:
            notes.grow(200)
        except Refused as refusal:
            assert refusal.status == 507 and "namespace_bytes_max" in str(refusal)
            return False
        return True

    disk_bytes = 48 * MIB
    with Cluster(disks=True, config=SMALL_LOGS | {digests.INTERVAL_KEY: 5000}) as cluster:
        wait_for_replicas(cluster)
        notes = Notes(cluster, 7_500)
        # `init` writes a segment of the default size, so the disks can shrink only once the log has released it.
        for node in cluster:
            while shutil.disk_usage(node.dir).used > disk_bytes:
                assert len(notes.keys) * notes.note_bytes < disk_bytes // 2, "the first segment stays"
                notes.grow(100)
            run("mount", "-o", f"remount,size={disk_bytes}", node.dir)
        while grows():
            assert len(notes.keys) * notes.note_bytes < disk_bytes, "nothing was refused"
        assert all(node.status()["room"] == "enough" and not failures(node) for node in cluster)

        # The objects that stay are spread over all page files.
        doomed, s3 = sorted(notes.keys - set(sorted(notes.keys)[::20])), cluster.admin.s3(2, retries={"total_max_attempts": 10})
        for first in range(0, len(doomed), 1000):
            assert not s3.delete_objects(Bucket="notes", Delete={"Objects": [{"Key": it} for it in doomed[first : first + 1000]]}).get("Errors")
        notes.keys -= set(doomed)
        wait_until("room to grow", grows)
        notes.verify(cluster[3])
        assert not any(map(failures, cluster))
