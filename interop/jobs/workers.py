"""Runs jobs on workers, which hold no Raft state. The three voters have no slots and store no chunks.

    workers.py --quorate BINARY [--workers N] [--kills N] [--speed-up]

`--speed-up` also times a job whose tasks only wait, on 16 workers and on 4.
"""

import argparse
import json
import random
import sys
import time
from pathlib import Path

from job_cluster import JobNodes, Json, Record, namespaces, records, wait_until

# isort: split
from nodes import Nodes

VOTERS = [1, 2, 3]
RACKS = 3
COUNT = 6000
INPUT = records(COUNT)


class WorkerNodes(JobNodes):
    def __init__(self, binary: str, workers: int) -> None:
        super().__init__(binary, [0] * len(VOTERS) + [1] * workers, "task_nice = 0")
        self.masters, self.workers, self.entry, self.common_keys = VOTERS, self.ids[len(VOTERS) :], 1, self.keys
        self.chunkservers = list(self.workers)
        self.per_member = lambda i: "worker = true\n" * (i not in VOTERS)

    def write_config(self, i: int, members: list[int], join: bool = False) -> None:
        self.keys = f'rack = "r{i % RACKS}"\n{self.common_keys}'
        super().write_config(i, sorted({*VOTERS, i}), join)

    def wait_serving(self, ids: list[int], seconds: float = 60) -> None:
        Nodes.wait_serving(self, [i for i in ids if i in VOTERS], seconds)

    def sort(self, command: str, maps: int, reduces: int) -> int:
        """Starts a sort whose tasks run this shell command first."""
        task = self.script(f"{command}; cat")
        return self.submit("--mapper", task, "--reducer", task, "--input", "/in", "--split-size", str(len(INPUT) // maps), "--reduces", str(reduces), "--no-backups")

    def check(self, job: int) -> Json:
        status = self.wait(job)
        parts = [part.splitlines() for part in self.parts(status)]
        assert all(part == sorted(part) for part in parts)
        assert sorted(line for part in parts for line in part) == sorted(INPUT.splitlines())
        assert status["counters"]["Map-Reduce Framework"]["Reduce output records"] == COUNT, status
        return status


def gated(nodes: WorkerNodes) -> tuple[Path, int]:
    """Starts a sort with two maps for each worker. Returns once all workers wait for the gate's removal."""
    gate = Path(nodes.dir) / "gate"
    gate.touch()
    job = nodes.sort(f"while [ -e {gate} ]; do sleep 0.1; done", 2 * len(nodes.workers), 3)
    wait_until("a map on every worker", lambda: {it["node"] for it in nodes.attempts(job, "map")} == set(nodes.workers), 120)
    return gate, job


def a_sort_uses_all_workers_and_outlasts_the_leader(nodes: WorkerNodes) -> None:
    racks = {i % RACKS for i in nodes.workers if nodes.chunk_files(i)}
    gate, job = gated(nodes)
    nodes.lead(2)
    nodes.kill(2)
    gate.unlink()
    counters = nodes.check(job)["counters"]["Job Counters"]
    nodes.start_all([2])
    maps = nodes.attempts(job, "map")
    assert all(it["id"].endswith(".0") for it in nodes.attempts(job)), nodes.attempts(job)
    local, far = sum(it["is_local"] for it in maps), sum(it["node"] % RACKS not in racks for it in maps)
    expected = {"Data-local map tasks": local, "Rack-local map tasks": len(maps) - local - far, "Other local map tasks": far}
    assert counters == {name: count for name, count in expected.items() if count}, counters


def a_worker_names_a_voter(nodes: WorkerNodes) -> None:
    nodes.entry = worker = nodes.workers[0]
    status, body = nodes.request("GET", "/jobs")
    nodes.entry = 1
    assert status == 421 and f"n1 at {nodes.admin(1)}" in json.loads(body)["error"], (status, body)
    assert json.loads(nodes.quorate("mr", "list", "--json", "--admin", f"{nodes.admin(worker)},{nodes.admin(1)}"))
    assert "is a worker" in nodes.quorate("mr", "list", "--admin", nodes.admin(worker), expect=range(1, 100))


def a_log_comes_from_its_worker(nodes: WorkerNodes) -> None:
    job = nodes.sort("echo hello >&2", 1, 1)
    nodes.check(job)
    assert nodes.request("GET", f"/jobs/{job}/logs/{job}-map-0.0") == (200, b"hello\n")


def speed_up(nodes: WorkerNodes) -> str:
    times = {}
    for count in (16, 4):
        for i in nodes.workers:
            nodes.kill(i)
            nodes.slots = [int(node in nodes.workers[:count]) for node in nodes.ids]
            nodes.write_config(i, VOTERS)
            nodes.start(i)
        nodes.wait_healthy()
        times[count] = nodes.check(nodes.sort("sleep 4", 48, 16))["elapsed_ms"]
    return f"{times[16]} ms on 16 workers, {times[4]} ms on 4: {times[4] / times[16]:.2f} times as fast"


def a_sort_outlasts_kills_and_the_loss_of_a_rack(nodes: WorkerNodes, kills: int) -> str:
    choose, alive = random.Random(kills).choice, list(nodes.workers)
    jobs: list[int] = []
    for kill in range(kills):
        if not jobs or nodes.get(f"/jobs/{jobs[-1]}")["state"] != "running":
            jobs.append(nodes.sort("sleep 1", 2 * len(nodes.workers), len(nodes.workers)))
            nodes.reach(jobs[-1], "map", state="won")
        if kill == kills // 2:
            for i in [i for i in alive if i % RACKS == 0]:
                nodes.kill(i)
                alive.remove(i)
        nodes.kill(victim := choose(alive))
        nodes.start(victim)
        time.sleep(0.5)
    statuses = [nodes.check(job) for job in jobs]
    states = [it["state"] for job in jobs for it in nodes.attempts(job)]
    assert "lost" in states
    failures = {it["failure"]["message"] for status in statuses for it in status["failed"]}
    return f"{len(jobs)} jobs; {states.count('lost')} attempts lost, {states.count('failed')} failed {failures or ''}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--workers", type=int, default=6)
    parser.add_argument("--kills", type=int, default=3)
    parser.add_argument("--speed-up", action="store_true")
    args = parser.parse_args()
    namespaces.enter()
    record = Record()

    def start(nodes: WorkerNodes) -> None:
        nodes.start_all()
        nodes.wait_healthy()
        nodes.client().put("/in", INPUT)
        # The masters learn where a new chunk is from the next heartbeats.
        wait_until("the input's locations", lambda: all(len(it["hosts"]) == 3 for i in VOTERS for it in nodes.client(i).ask("GETFILEBLOCKLOCATIONS", "/in")["BlockLocation"]))

    with WorkerNodes(args.quorate, args.workers) as nodes:
        start(nodes)
        for case in (a_sort_uses_all_workers_and_outlasts_the_leader, a_worker_names_a_voter, a_log_comes_from_its_worker):
            record.case(case.__name__.replace("_", " "), case, nodes)
        record.case("workers keep nothing", nodes.wait_clean)
        record.case("a sort outlasts kills and the loss of a rack", a_sort_outlasts_kills_and_the_loss_of_a_rack, nodes, args.kills)
    if args.speed_up:
        with WorkerNodes(args.quorate, 16) as nodes:
            start(nodes)
            record.case("tasks that wait", speed_up, nodes)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
