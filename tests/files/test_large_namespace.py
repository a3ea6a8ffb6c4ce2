"""A namespace of many times its cache serves requests, is copied to a new voter and is backed up, while clients keep writing."""

import contextlib
import json
import os
import shutil
import threading
from statistics import median

import pytest

from tests.harness import MIB, Cluster, background, faults, step
from tests.limits.caps import MB, resident_bytes, sampling

from .chunks import meter, wait_for_replicas
from .namespace import OBJECT_LOAD, object_load, page_files, timeout_for, wait_until_caught_up

pytestmark = pytest.mark.needs(OBJECT_LOAD)
SMALL_CACHE = {"budget.files.memory_bytes": 72 * MIB}
# A copy outlasts sixteen of these segments.
SMALL_SEGMENTS = {"segment_bytes": MIB, "log_reserve_bytes": MIB // 4}
FITTING_OBJECTS = 50_000


@contextlib.contextmanager
def filled(objects, config):
    with Cluster(config=config, on_disk=True, compare_digests=objects < FITTING_OBJECTS) as cluster:
        wait_for_replicas(cluster)
        cluster.admin.s3().create_bucket(Bucket="objects")
        object_load(cluster, "put", objects, at=cluster.leader("files"))
        yield cluster


def evict(cluster):
    """Takes the clean pages out of the kernel's cache, as a host without free memory does."""
    for path in (it for node in cluster for it in page_files(node)):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@contextlib.contextmanager
def writers(cluster, objects, rate):
    """They overwrite objects through the first two nodes. Yields their rate in each period of five seconds."""
    rates, has_ended = [], threading.Event()

    def write():
        while not has_ended.is_set():
            rates.append(object_load(cluster, "put", objects, f"-seconds 5 -rate {rate} -servers {cluster[1].address('s3')},{cluster[2].address('s3')}")["rate"])

    writing = background(write)
    try:
        yield rates
    finally:
        has_ended.set()
    writing.result()


def test_reads_and_writes_are_right_when_every_page_comes_from_the_disk():
    objects = 3_000
    with filled(objects, SMALL_SEGMENTS | {"snapshot_log_bytes": MIB // 8}) as cluster:
        for verb in ("get", "list", "put"):
            cluster.kill()
            cluster.start()
            with sampling(lambda: evict(cluster), 0.01):
                object_load(cluster, verb, objects, "-sample 300" if verb != "list" else "")
            assert sum(node.metrics()["quorate_fs_page_reads_total"] for node in cluster)


def compare_rates(large, objects):
    """Prints the rates, and returns that of overwrites in the large namespace."""
    rates = {}
    with filled(FITTING_OBJECTS, SMALL_CACHE) as small:
        for _ in range(3):
            for name, cluster, count in (("fits", small, FITTING_OBJECTS), ("large", large, objects), ("cold", large, objects)):
                with sampling(lambda: evict(large)) if name == "cold" else contextlib.nullcontext():
                    for verb in ("get", "put"):
                        rates.setdefault((verb, name), []).append(object_load(cluster, verb, count, "-seconds 4")["rate"])
                # Reading them again brings the pages back into the kernel's cache.
                for path in (it for node in large for it in page_files(node) if name == "cold"):
                    with contextlib.suppress(FileNotFoundError):
                        path.read_bytes()
    print(f"namespace {meter(large[1], 'namespace') / MB:.0f} MB, cache {large[1].metrics()['quorate_fs_page_cache_bytes'] / MB:.0f} MB")
    for (verb, name), seen in sorted(rates.items()):
        print(verb, name, seen, f"{median(it / fits for it, fits in zip(seen, rates[verb, 'fits'], strict=True)):.2f}")
    return median(rates["put", "large"])


@pytest.mark.long
def test_a_new_voter_and_a_backup_end_under_steady_writes(scaled, tmp_path):
    objects, repository = scaled(2_000_000), f"--repository {tmp_path}/backups"
    timeout = timeout_for(objects)
    with filled(objects, SMALL_CACHE) as cluster:
        half_rate = round(compare_rates(cluster, objects) / 2)
        faults.lasting(faults.cut, lost := cluster[3])
        cluster.forget(lost)
        shutil.rmtree(lost.dir)
        for node in cluster:
            node.configure(SMALL_SEGMENTS)
            node.restart()
        cluster.leader("system")
        with writers(cluster, objects, half_rate) as rates:
            with step("a new voter"), sampling(lambda: max(resident_bytes(it) for it in cluster if it.is_running)) as resident:
                new = cluster.join(flags=f"--replace {lost.id}", wait=False)
                wait_until_caught_up(cluster, timeout)
            with step("a backup"):
                cluster.quorate(f"backup {repository} --unencrypted-secrets", timeout=timeout)
        print(f"writers at {half_rate} a second reached {rates}; the largest node had {max(resident) / MB:.0f} MB")
        assert max(resident) < 400 * MB
        object_load(cluster, "get", objects, "-sample 10000", new)
        # Each overwrite has left a gap, and so another range.
        assert all(it.stat().st_size < 4 * MIB for it in tmp_path.glob("backups/backups/*/copy-1"))
        cluster.quorate(f"backup verify {repository}", timeout=timeout)
        listed = json.loads(cluster.quorate(f"backup ls {repository} /objects/album-007 --json", timeout=timeout))
        assert len(listed) == len(range(7, objects, 256)) and all(it["is_whole"] for it in listed)
