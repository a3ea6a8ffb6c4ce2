"""Sorts run while workers and leaders fail, and map output is lost or damaged.

Tasks wait for the removal of a file, so each fault falls into its phase however fast the machine is. test_fault_costs.py measures times.
"""

import os
import random
import shlex
import signal
import time
from contextlib import ExitStack, contextmanager

import pytest

from tests.cluster.groups import lead
from tests.harness import Cluster, faults, step, wait_until

from .job import EAGER, Job, add_ann, records, slots, task_processes, wait_until_clean, work_files

INPUT = records(6000)


@pytest.fixture
def cluster():
    with Cluster(config=EAGER, prepare=slots(0, 1, 1)) as cluster:
        yield cluster
        wait_until_clean(cluster)


@pytest.fixture
def ann(cluster):
    return add_ann(cluster, INPUT)


def release(ann):
    (ann.home / "gate").unlink(missing_ok=True)


@contextmanager
def sort(ann, held="reduce"):
    """Holds a job in one phase during the block. Then lets it end, and checks its output and counters."""
    ann.cluster.wait_until_healthy()
    (ann.home / "gate").touch()
    commands = {"map": "cat", "reduce": "cat", held: shlex.quote(f"while [ -e {ann.home}/gate ]; do sleep 0.1; done; cat")}
    job = Job(ann, f"--mapper {commands['map']} --reducer {commands['reduce']} --split-size 100000 --reduces 4 --no-backups")
    if held == "reduce":
        wait_until("the end of the maps", lambda: (maps := job.get()["maps"])["done"] == maps["total"])
    job.wait_for(held, node=2)
    wait_until("a task on n2", lambda: len(task_processes(ann.cluster[2])) > 2)
    yield job
    release(ann)
    job.check_sort(INPUT)


def test_the_tasks_of_a_killed_worker_end_and_run_elsewhere(cluster, ann):
    """MR-4"""
    with sort(ann) as job:
        cluster[2].signal(signal.SIGKILL)
        cluster[2].wait_for_exit()
        wait_until("the end of the dead node's tasks", lambda: not task_processes(cluster[2]))
    assert job.attempts("map", node=2, state="output_lost") and job.attempts("reduce", node=2, state="lost")
    cluster.start()


@pytest.mark.slow
def test_the_tasks_of_a_voter_whose_disk_hangs_run_elsewhere():
    """Its replica of the files falls behind, so its tasks would wait for it, while it still hears of the few changes of jobs."""
    with Cluster(config=EAGER, prepare=slots(0, 1, 1), disks=True) as cluster:
        ann = add_ann(cluster, INPUT)
        with ExitStack() as fault, sort(ann) as job:
            fault.enter_context(faults.hanging_disk(cluster[2]))
            with ann.webhdfs(1) as files:
                for number in range(500):
                    files.call("PUT", f"/user/ann/{number}", "MKDIRS")
        assert job.attempts("reduce", node=2, state="lost")
        with step("it works again with its disk, and a stall of 4 s costs nothing"), sort(ann) as job, faults.hanging_disk(cluster[2]):
            with ann.webhdfs(1) as files:
                files.call("PUT", "/user/ann/stalled", "MKDIRS")
            time.sleep(4)
        assert not job.attempts("reduce", state="lost")


@pytest.mark.parametrize("fault", [faults.frozen, faults.cut])
def test_a_silent_worker_returns_with_attempts_that_were_given_up(cluster, ann, fault):
    """MR-3, MR-4, MR-6"""
    with sort(ann) as job, fault(cluster[2]):
        job.wait_for("reduce", node=2, state="lost")
        release(ann)
    assert not job.attempts("map", is_local=False), "every node stores the input (MR-6)"


@pytest.mark.parametrize(("phase", "fault"), [
    ("map", faults.killed),
    ("reduce", faults.cut),
    pytest.param("map", faults.cut, marks=pytest.mark.long),
    pytest.param("reduce", faults.killed, marks=pytest.mark.long),
])
def test_no_task_runs_again_when_the_leader_fails(cluster, ann, phase, fault):
    """MR-5"""
    with sort(ann, phase) as job:
        lead(cluster[1])
        faults.lasting(fault, cluster[1])
    assert not job.repeated_attempts(), job.attempts()


def test_a_map_runs_again_if_its_output_is_spoiled_or_if_it_hangs(cluster, ann):
    """MR-3"""
    with step("deleted and damaged output"):
        with sort(ann) as job:
            deleted, damaged = (work_files(cluster[id], f"{job.id}/*.out")[0] for id in (2, 3))
            deleted.unlink()
            with damaged.open("r+b") as file:
                file.seek(-100, os.SEEK_END)
                file.write(bytes(8))
        assert {deleted.stem, damaged.stem} <= {it["id"] for it in job.attempts(state="output_lost")}
    with step("a backup task wins"):
        mapper = shlex.quote("case $PWD in *-map-0.0/*) sleep 600;; esac; cat")
        job = Job(ann, f"--mapper {mapper} --reduces 0 --split-size 200000")
        assert b"".join(job.parts()) == INPUT
        assert [(it["state"], it["is_backup"]) for it in job.attempts("map-0.")] == [("stopped", False), ("won", True)]


def test_a_job_outlasts_a_blackout(cluster, ann):
    with sort(ann), faults.killed(*cluster):
        pass


@pytest.mark.long
def test_any_node_may_fail_at_any_moment_up_to_the_commit(cluster, ann, scaled):
    for fault in faults.in_turn(scaled(100)):
        with sort(ann, random.choice(["map", "reduce"])):
            release(ann)
            time.sleep(random.random() ** 2 / 2)
            with fault(random.choice(cluster.voters)):
                time.sleep(0 if fault is faults.killed else random.uniform(0, 6))
