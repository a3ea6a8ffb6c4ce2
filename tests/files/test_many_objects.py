"""Three voters with 1 GB each hold many objects through kills, a new voter, a backup and its restore, and then delete them.

The nodes have default settings. `object_load` checks every reply against a computed model, and clients of etcd must see no error outside the faults.
If FLOOD_CGROUP names a delegated cgroup with the memory controller, the caps include the page cache; otherwise they are rlimits.
Memory, rates and the restart are measured on the way, and written to target/many-objects-COUNT.json and .svg. Sizes are those of the largest node.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import time
from pathlib import Path

import pytest

from tests.harness import MIB, QUORATE, TARGET, Cluster, faults, processes, step, wait_until
from tests.limits.caps import MB, cgroup, sampling
from tests.workloads import EtcdLoad

from .chunks import meter, wait_for_replicas
from .many_objects_plot import plot
from .namespace import OBJECT_LOAD, object_load, page_files, size_of, timeout_for, wait_until_caught_up

MARKS = [100_000, 1_000_000, 3_000_000]
PAGE_FILE_BYTES = 16 * MIB


def cgroup_files(wrapper, *names):
    """Those that this version of cgroups has."""
    return [file for name in names if wrapper[-1].endswith("cgroup.procs") and (file := Path(wrapper[-1]).with_name(name)).exists()]


@contextlib.contextmanager
def cap(memory_bytes):
    """Yields the words that go before a command."""
    parent = os.environ.get("FLOOD_CGROUP")
    with cgroup(parent, memory_bytes) if parent else contextlib.nullcontext(["prlimit", f"--data={memory_bytes}", "--core=0"]) as wrapper:
        for file in cgroup_files(wrapper, "memory.swap.max", "memory.swappiness"):
            file.write_text("0")
        yield wrapper
        assert not any(re.search("oom_kill [1-9]", it.read_text()) for it in cgroup_files(wrapper, "memory.events", "memory.oom_control"))


def cap_node(node):
    node.binary, node.wrapper = QUORATE, node.cluster.cleanup.enter_context(cap(1000 * MB))


@pytest.fixture
def capped_command(tmp_path):
    """A `quorate` with 500 MB. Its temporary files are on disk, where they do not count against that."""
    with cap(500 * MB) as wrapper:
        (tmp_path / "quorate").write_text(f'#!/bin/sh\nTMPDIR={tmp_path} exec {shlex.join(wrapper)} {QUORATE} "$@"\n')
        (tmp_path / "quorate").chmod(0o755)
        yield tmp_path / "quorate"


@contextlib.contextmanager
def bystanders(cluster):
    with EtcdLoad(cluster, pause_s=1, timeout_s=30) as load:
        load.errors.clear()
        yield
    assert not load.errors


def anonymous_bytes(node):
    total = 0
    for pid in node.pids():
        with contextlib.suppress(OSError, IndexError):
            total += processes.memory_bytes(pid, "RssAnon")
    return total


def sizes(cluster):
    return {"pages_bytes": max(size_of(page_files(node)) for node in cluster), "meter_bytes": max(meter(node, "namespace") for node in cluster)}


def restart(cluster, objects):
    """Kills all nodes, and returns the seconds from their start to the first read. The kernel keeps its page cache."""
    cluster.kill()
    began = time.monotonic()
    for node in cluster:
        node.spawn()
    object_load(cluster, "get", objects, "-sample 1 -clients 1")
    took = time.monotonic() - began
    wait_until_caught_up(cluster, timeout_for(objects))
    return round(took, 2)


def grow_and_measure(cluster, loaded, objects, seconds):
    with bystanders(cluster), sampling(lambda: max(map(anonymous_bytes, cluster))) as memory:
        # A PUT costs the least CPU at the leader.
        print(object_load(cluster, "put", objects, f"-from {loaded} -clients {min(768, 1 + objects // 20)}", cluster.leader("files")))
        row = sizes(cluster) | {verb: object_load(cluster, verb, objects, f"-seconds {seconds}")["rate"] for verb in ("get", "list", "put")}
    peaks = [int(it.read_text()) for node in cluster for it in cgroup_files(node.wrapper, "memory.peak", "memory.max_usage_in_bytes")]
    row |= {"objects": objects, "anonymous_bytes": memory[-1], "anonymous_peak_bytes": max(memory), "cgroup_peak_bytes": max(peaks, default=0)}
    return row | {"restart_s": restart(cluster, objects)}


@pytest.mark.needs(OBJECT_LOAD)
@pytest.mark.parametrize(("count", "seconds"), [pytest.param(2000, 0.3, marks=pytest.mark.release), pytest.param(10_000_000, 4, marks=pytest.mark.long)])
def test_small_nodes_hold_many_objects(scaled, capped_command, tmp_path, count, seconds):
    objects, rows, repository = scaled(count), [], tmp_path / "backups"
    timeout, sample = timeout_for(objects), f"-sample {min(objects, 30_000)}"
    # Frequent digests would distort the measurement.
    options = {"binary": capped_command, "prepare": cap_node, "on_disk": True, "compare_digests": objects < MARKS[0]}
    with Cluster(**options) as cluster:
        wait_for_replicas(cluster)
        cluster.admin.s3().create_bucket(Bucket="objects")
        for mark in [*(it for it in MARKS if it < objects), objects]:
            with step(f"load {mark} objects, and kill all nodes"):
                rows.append(grow_and_measure(cluster, rows[-1]["objects"] if rows else 0, mark, seconds))
                (TARGET / f"many-objects-{objects}.json").write_text(json.dumps(rows, indent=1))
                (TARGET / f"many-objects-{objects}.svg").write_text(plot(rows))
        with step("list and sample"), bystanders(cluster):
            object_load(cluster, "list", objects)
            object_load(cluster, "get", objects, sample)

        faults.lasting(faults.cut, lost := cluster[3])
        cluster.forget(lost)
        shutil.rmtree(lost.dir)
        cluster.leader("system")
        with bystanders(cluster), step("replace a voter"):
            new = cluster.join(flags=f"--replace {lost.id}", wait=False)
            wait_until_caught_up(cluster, timeout)

        with bystanders(cluster):
            object_load(cluster, "get", objects, sample, new)
            object_load(cluster, "list", objects, f"-sample {5 + objects // 20_000}", new)
            with step("back up"):
                cluster.quorate(f"backup --repository {repository} --unencrypted-secrets", timeout=timeout)
            with step("restore and check"), Cluster(voters=0, **options) as restored:
                restored.init(f"--from {repository}")
                for _ in range(2):
                    restored.join(wait=False)
                wait_until_caught_up(restored, timeout)
                restored.quorate(f"restore --repository {repository} --finish", timeout=timeout)
                object_load(restored, "list", objects)
                object_load(restored, "get", objects, sample)
            shutil.rmtree(repository)
            with step("delete"):
                object_load(cluster, "delete", objects, at=cluster.leader("files"))
                assert all(cluster.admin.s3(node).list_objects_v2(Bucket="objects")["KeyCount"] == 0 for node in cluster)
            with step("the space comes back without further writes"):
                wait_until("the meter's fall", lambda: sizes(cluster)["meter_bytes"] <= rows[-1]["meter_bytes"] // 20 + 64_000, 180)
                # Files are deleted whole, so two may stay.
                wait_until("the deletion of page files", lambda: sizes(cluster)["pages_bytes"] <= rows[-1]["pages_bytes"] // 20 + 2 * PAGE_FILE_BYTES, 180)
                print(sizes(cluster))
