"""Jobs run on workers in three racks. The voters have no slots and store no chunks."""

import random
import shlex
import time

import pytest

from tests.cluster.groups import lead
from tests.harness import Cluster, faults, step, wait_until

from .job import EAGER, Job, add_ann, records, wait_until_clean

RACKS = 3
INPUT = records(6000)


def start(cluster, workers):
    """Adds the workers, stores the input, and returns its owner."""
    token = cluster.invite(f"--role worker --uses {workers}")
    for id in range(4, 4 + workers):
        cluster.join("worker", f"--rack r{id % RACKS}", token=token, wait=False)
    cluster.wait_for_members()
    cluster.wait_until_healthy()
    ann = add_ann(cluster, INPUT)

    def locations():
        return [it["hosts"] for node in cluster.voters for it in ann.webhdfs(node).ask("GETFILEBLOCKLOCATIONS", "/user/ann/in")["BlockLocation"]]

    # The masters learn where a new chunk is from the next heartbeats.
    wait_until("the input's locations", lambda: all(len(hosts) == 3 for hosts in locations()))
    return ann


@pytest.fixture
def cluster():
    def prepare(node):
        node.configure({"jobs.slots": int(node.is_worker), "files.chunkserver": node.is_worker})

    with Cluster(config=EAGER, prepare=prepare, healthy=False) as cluster:
        yield cluster


def sort(ann, command, maps, reduces):
    """Starts a sort whose tasks run this shell command first."""
    task = shlex.quote(f"{command}; cat")
    return Job(ann, f"--mapper {task} --reducer {task} --split-size {len(INPUT) // maps} --reduces {reduces} --no-backups")


def check_that_all_workers_take_part(cluster, ann):
    racks = {node.id % RACKS for node in cluster.workers if any(node.data_dir.rglob("*.chunk"))}
    (gate := ann.home / "gate").touch()
    job = sort(ann, f"while [ -e {gate} ]; do sleep 0.1; done", 2 * len(cluster.workers), 3)
    wait_until("a map on every worker", lambda: {it["node"] for it in job.attempts("map")} == {it.id for it in cluster.workers})
    lead(cluster[2])
    with faults.killed(cluster[2]):
        gate.unlink()
        counters = job.check_sort(INPUT)["counters"]["Job Counters"]
    assert not job.repeated_attempts()
    maps = job.attempts("map")
    local, far = sum(it["is_local"] for it in maps), sum(it["node"] % RACKS not in racks for it in maps)
    expected = {"Data-local map tasks": local, "Rack-local map tasks": len(maps) - local - far, "Other local map tasks": far}
    assert counters == {name: count for name, count in expected.items() if count}


def fail_workers_and_a_rack(cluster, ann, rounds):
    jobs = []
    for number, fault in enumerate(faults.in_turn(rounds)):
        if not jobs or jobs[-1].get()["state"] != "running":
            jobs.append(sort(ann, "sleep 1", 2 * len(cluster.workers), len(cluster.workers)))
            jobs[-1].wait_for("map", state="won")
        if number == rounds // 2:
            rack = [node for node in cluster.workers if node.id % RACKS == 0]
            for node, loss in zip(rack, faults.in_turn(len(rack)), strict=True):
                faults.lasting(loss, node)
        with fault(random.choice([node for node in cluster.workers if node.is_well])):
            time.sleep(0.5)
    for job in jobs:
        job.check_sort(INPUT)
    assert any(job.attempts(state="lost") for job in jobs)


@pytest.mark.parametrize(("workers", "rounds"), [(6, 3), pytest.param(30, 200, marks=pytest.mark.long)])
@pytest.mark.slow
def test_sorts_use_all_workers_and_outlast_their_failures(cluster, scaled, workers, rounds):
    ann = start(cluster, max(6, scaled(workers)))
    with step("a sort uses all workers and outlasts the leader"):
        check_that_all_workers_take_part(cluster, ann)
    with step("a worker names a voter"):
        worker, voter = cluster.workers[0].address("admin"), cluster[1].address("admin")
        reply = ann.request("GET", "/jobs", at=worker)
        assert reply.status == 421 and f"n1 at {voter}" in reply.json()["error"]
        assert ann.but(variables={"QUORATE_JOBS": f"{worker},{voter}"}).json("mr list")
        ann.fails(f"QUORATE_JOBS={worker} quorate mr list", "is a worker")
    with step("a log comes from its worker"):
        job = sort(ann, "echo hello >&2", 1, 1)
        job.check_sort(INPUT)
        assert job.log() == b"hello\n"
    wait_until_clean(cluster)
    with step("workers fail, and a rack is lost"):
        fail_workers_and_a_rack(cluster, ann, scaled(rounds))


@pytest.mark.timed
def test_tasks_that_only_wait_end_sooner_on_more_workers(cluster):
    ann = start(cluster, 16)
    on_16 = sort(ann, "sleep 4", 48, 16).check_sort(INPUT)["elapsed_ms"]
    for node in cluster.workers[4:]:
        node.configure({"jobs.slots": 0})
        node.restart()
    cluster.wait_until_healthy()
    on_4 = sort(ann, "sleep 4", 48, 16).check_sort(INPUT)["elapsed_ms"]
    print(f"{on_16} ms on 16 workers, {on_4} ms on 4: {on_4 / on_16:.2f} times as fast")
    assert on_4 > 2 * on_16
