"""The namespace's page files are damaged, lost, recovered from one survivor, fill their disk, and replace an older format."""

import contextlib
import random
import shutil
import time
from functools import partial

import pytest

from tests.harness import MIB, PATIENCE_S, QUORATE, Cluster, Refused, digests, expect_error, faults, run, step, wait_until
from tests.upgrade.builds import old_cluster, release_with_level

from .chunks import wait_for_replicas
from .namespace import OBJECT_LOAD, Notes, object_load, page_files, size_of, wait_until_caught_up

pytestmark = pytest.mark.first
BEFORE_PAGES, PAGES_LEVEL = release_with_level(4), 10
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


def wait_for_a_write_of_pages(cluster):
    began = time.time()
    while time.time() < began + 3:
        with contextlib.suppress(FileNotFoundError):
            if any(it.stat().st_mtime > began for node in cluster for it in page_files(node)):
                return
        time.sleep(0.002)


@pytest.mark.long
@pytest.mark.needs(BEFORE_PAGES, OBJECT_LOAD)
def test_an_old_namespace_and_its_backup_move_into_page_files(scaled, tmp_path):
    def verify(cluster):
        wait_until_caught_up(cluster)
        for node in cluster:
            notes.verify(node)
            object_load(cluster, "list", objects, at=node)
        object_load(cluster, "get", objects)

    def has_snapshot_after(index, node):
        object_load(cluster, "put", objects, f"-sample {objects // 10}")
        return (node.groups()["files"]["snapshot"] or 0) > index

    objects = scaled(50_000)
    with old_cluster(BEFORE_PAGES, config=SMALL_LOGS) as cluster:
        wait_for_replicas(cluster)
        notes = Notes(cluster)
        cluster.admin.s3().create_bucket(Bucket="objects")
        object_load(cluster, "put", objects)
        cluster.quorate(f"backup --repository {tmp_path}/old --unencrypted-secrets")
        with step("an old backup opens whole"), Cluster(init=f"--from {tmp_path}/old", config=SMALL_LOGS, healthy=False) as restored:
            restored.quorate(f"restore --repository {tmp_path}/old --finish")
            wait_for_checkpoints(restored)
            crash(restored)
            verify(restored)
        with step("snapshots stay whole beside an old node"):
            for node in cluster.others(cluster[3]):
                with faults.killed(node):
                    node.binary = QUORATE
                wait_until_caught_up(cluster)
            upgraded_at = cluster[1].groups()["files"]["last"]
            for node in cluster.others(cluster[3]):
                wait_until("a snapshot by the new build", partial(has_snapshot_after, upgraded_at, node), 300)
                assert node.status()["cluster_level"] < PAGES_LEVEL and snapshot_bytes(node) > CHECKPOINT_BYTES_MAX
            verify(cluster)
        with step("kills during the conversion lose nothing"):
            with faults.killed(cluster[3]):
                cluster[3].binary = QUORATE
            # `wait_until` would pause for so long that the first kill could miss the conversion.
            end = time.monotonic() + PATIENCE_S
            while cluster[1].status()["cluster_level"] < PAGES_LEVEL:
                assert time.monotonic() < end, "the level stays"
                time.sleep(0.01)
            # Each round ends soon after a node has written pages, and later than the round before.
            for number in range(12):
                cluster.kill()
                print("killed with checkpoints on", list(filter(has_checkpoint, cluster)))
                for node in cluster:
                    node.spawn()
                wait_for_a_write_of_pages(cluster)
                time.sleep(random.uniform(0, 0.001 * 2**number))
            notes.grow(10)
            wait_for_checkpoints(cluster)
            assert not any(map(failures, cluster))
            crash(cluster)
            verify(cluster)
