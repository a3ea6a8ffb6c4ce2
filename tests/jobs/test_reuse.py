"""The maps of a built-in job share processes. No other task does, and no attempt inherits another's files or log."""

import contextlib
import os
import signal

import pytest

from tests.harness import MIB, Cluster, wait_until

from .job import EAGER, Job, add_ann, records, task_processes, wait_until_clean, work_files

INPUT = records(4_000)
MAPS = 40
SPLITS = f"--split-size {len(INPUT) // MAPS} --reduces 2"


@pytest.fixture(scope="module")
def ann():
    with Cluster(1, config=EAGER) as cluster:
        yield add_ann(cluster, INPUT)


def folders_of_each_process(node, job):
    """Follows a job, and returns the attempts' folders that were seen beside each task process."""
    seen = {}
    while job.get()["state"] not in ("succeeded", "failed"):
        before, folders, after = task_processes(node), work_files(node, "*/*-map-*/work"), task_processes(node)
        for process in set(before) & set(after):
            seen.setdefault(process, set()).update(folders)
    return seen


def test_one_process_runs_many_built_in_maps(ann):
    def has_seen_a_process_with_many_maps():
        job = Job(ann, f"sort {SPLITS}")
        seen = folders_of_each_process(ann.cluster[1], job)
        assert job.check_sort(INPUT)["maps"]["total"] == MAPS and not job.repeated_attempts()
        return any(len(folders) > 3 for folders in seen.values())

    # A fast job can end after a few looks at its processes.
    wait_until("a process with many maps", has_seen_a_process_with_many_maps)
    wait_until_clean(ann.cluster)


def test_each_map_with_a_program_has_a_new_process_and_folder(ann):
    job = Job(ann, f"--mapper 'sh -c \"echo $PPID $(ls | wc -l); touch left\"' --split-size {len(INPUT) // 5} --reduces 0")
    pids, files = zip(*map(bytes.split, job.parts()), strict=True)
    assert len(set(pids)) == 5 and set(files) == {b"0"}


def test_a_job_survives_the_death_of_a_shared_process(ann):
    job = Job(ann, f"sort {SPLITS}")
    job.wait_for("map", state="won")
    for process in wait_until("a task", lambda: task_processes(ann.cluster[1])):
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(process.name), signal.SIGKILL)
    job.check_sort(INPUT)
    wait_until_clean(ann.cluster)


def test_the_memory_that_a_map_has_freed_does_not_count_against_the_next():
    """Each map fills its sort buffer, which is half of the limit, spills it and frees it."""
    input = records(540_000)
    with Cluster(1, config=EAGER | {"jobs.task_memory_bytes": 32 * MIB, "jobs.worker_memory_bytes": 64 * MIB}) as cluster:
        job = Job(add_ann(cluster, input), f"sort --split-size {len(input) // 3} --reduces 2 --attempts 1")
        assert job.check_sort(input)["maps"]["total"] == 3
