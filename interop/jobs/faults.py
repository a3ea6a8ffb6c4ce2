"""Sorts on real processes while workers and leaders die, and map output is lost or damaged (MR-3, MR-4, MR-5).

    faults.py --quorate BINARY [--rounds N]

Reducers wait for a file, so each fault falls into its phase however fast the machine is. `fault_costs.py` measures times.
"""

import argparse
import os
import random
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from job_cluster import JobNodes, Record, namespaces, records, wait_until

COUNT = 6000
INPUT = records(COUNT)


def gate(nodes: JobNodes) -> Path:
    return Path(nodes.dir) / "gate"


@contextmanager
def sort(nodes: JobNodes, held: str = "reduce") -> Iterator[int]:
    """Holds a job in one phase during the block. Then lets it end, and checks its output and counters."""
    gate(nodes).touch()
    commands = {"map": "cat", "reduce": "cat", held: nodes.script(f"while [ -e {gate(nodes)} ]; do sleep 0.05; done; cat")}
    job = nodes.submit("--mapper", commands["map"], "--reducer", commands["reduce"], "--input", "/in", "--split-size", "100000", "--reduces", "4", "--no-backups")
    try:
        if held == "reduce":
            wait_until("the end of the maps", lambda: (maps := nodes.get(f"/jobs/{job}")["maps"])["done"] == maps["total"], 120)
        nodes.reach(job, held, node=2)
        wait_until("a task on node 2", lambda: len(nodes.task_processes(2)) > 2)
        yield job
    finally:
        gate(nodes).unlink(missing_ok=True)
    status = nodes.wait(job)
    parts = [part.splitlines() for part in nodes.parts(status)]
    assert len(parts) == 4 and all(part == sorted(part) for part in parts)
    assert sorted(line for part in parts for line in part) == sorted(INPUT.splitlines())
    counters = status["counters"]["Map-Reduce Framework"]
    assert counters["Map input records"] == counters["Reduce output records"] == COUNT, counters


def killed_worker(nodes: JobNodes) -> None:
    with sort(nodes) as job:
        nodes.kill(2)
        wait_until("the end of the dead node's tasks", lambda: not nodes.task_processes(2))
    nodes.start_all([2])
    assert nodes.attempts(job, "map", node=2, state="output_lost") and nodes.attempts(job, "reduce", node=2, state="lost")


def paused_worker(nodes: JobNodes) -> None:
    with sort(nodes) as job:
        nodes.signal(2, signal.SIGSTOP)
        nodes.reach(job, "reduce", node=2, state="lost")
        gate(nodes).unlink()
        nodes.signal(2, signal.SIGCONT)
    assert not nodes.attempts(job, "map", is_local=False), "every node stores the input (MR-6)"


def killed_leader(nodes: JobNodes) -> None:
    for phase in ("map", "reduce"):
        with sort(nodes, phase) as job:
            nodes.lead(1)
            nodes.kill(1)
        nodes.start_all([1])
        assert all(it["id"].endswith(".0") for it in nodes.attempts(job)), nodes.attempts(job)


def spoiled_map_output(nodes: JobNodes) -> None:
    with sort(nodes) as job:
        deleted, damaged = (nodes.work_files(i, f"{job}/*.out")[0] for i in (2, 3))
        deleted.unlink()
        with damaged.open("r+b") as file:
            file.seek(-100, os.SEEK_END)
            file.write(bytes(8))
    assert {deleted.stem, damaged.stem} <= {it["id"] for it in nodes.attempts(job, state="output_lost")}


def blackout(nodes: JobNodes) -> None:
    with sort(nodes):
        for i in nodes.ids:
            nodes.kill(i)
        nodes.start_all()


def hung_task(nodes: JobNodes) -> None:
    mapper = nodes.script('case $PWD in *-map-0.0/*) sleep 600;; esac; cat')
    job = nodes.submit("--mapper", mapper, "--reduces", "0", "--input", "/in", "--split-size", "200000")
    assert b"".join(nodes.parts(nodes.wait(job))) == INPUT
    assert [(it["state"], it["is_backup"]) for it in nodes.attempts(job, "map-0.")] == [("stopped", False), ("won", True)]


def random_kill(nodes: JobNodes, seed: int) -> None:
    """Kills any node at any moment, up to and including the commit."""
    chance = random.Random(seed)
    victim = chance.choice(nodes.ids)
    with sort(nodes, chance.choice(["map", "reduce"])):
        gate(nodes).unlink()
        time.sleep(chance.random() ** 2 / 2)
        nodes.kill(victim)
        nodes.start_all([victim])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=0, help="further jobs with a kill at a random moment")
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with JobNodes(args.quorate, [0, 1, 1], "task_nice = 0") as nodes:
        nodes.start_all()
        nodes.wait_healthy()
        nodes.client().put("/in", INPUT)
        for case in (spoiled_map_output, hung_task, killed_leader, killed_worker, paused_worker, blackout):
            record.case(case.__name__.replace("_", " "), case, nodes)
            nodes.wait_healthy()
        for seed in range(args.rounds):
            record.case(f"random kill {seed}", random_kill, nodes, seed)
            nodes.wait_healthy()
        record.case("workers keep nothing", nodes.wait_clean)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
