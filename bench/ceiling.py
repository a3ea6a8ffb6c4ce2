#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures the CPU time per operation on the thread of the leader's group, with and without connection threads.

The inverse is the most that a node could serve if its other threads had cores of their own. All clients connect to the leader.
That thread is pinned to one core, and everything else runs on the others.
"""

import argparse
import json
import os
import statistics
import subprocess
from pathlib import Path

from tests.harness import Nodes, verdict

from . import setups

LOADS = {
    "etcd get, 300 clients": "kv --clients 300 --reads 100",
    "etcd put, 300 clients": "kv --clients 300",
    "ZooKeeper read, 300 clients": "zk --clients 300 --reads 100",
    "ZooKeeper write, 300 clients": "zk --clients 300",
    "ZooKeeper read, 24 clients x 32": "zk --clients 24 --in-flight 32 --reads 100",
    "ZooKeeper write, 24 clients x 32": "zk --clients 24 --in-flight 32",
}
CORES = os.sched_getaffinity(0)


def group_thread(pid: int, service: str) -> int:
    names = Path(f"/proc/{pid}/task").glob("*/comm")
    return next(int(name.parent.name) for name in names if name.read_text() == f"{service} group\n")


def cpu_ns(pid: int, thread: int) -> int:
    return int(Path(f"/proc/{pid}/task/{thread}/schedstat").read_text().split()[0])


def measure(cluster: Nodes, generator: str, load: str, seconds: int) -> float:
    """Microseconds per operation, including the load's setup."""
    name, port = ("kv", "etcd") if load.startswith("kv") else ("coordination", "zookeeper")
    leader = cluster.leader(name)
    thread = group_thread(leader.pid, port)
    os.sched_setaffinity(thread, {max(CORES)})
    before = cpu_ns(leader.pid, thread)
    flags = f"bench {load} --servers {leader.address(port)} --keys 100 --duration {seconds} --warmup 0 --json"
    operations = json.loads(subprocess.check_output([generator, *flags.split()]))["operations"]
    used = cpu_ns(leader.pid, thread) - before
    os.sched_setaffinity(thread, os.sched_getaffinity(0))
    return float(used / 1000 / operations)


def measure_all(options: argparse.Namespace, threads: int) -> list[float]:
    with setups.up(options.quorate, config={"connection_threads": threads}) as cluster:
        return [measure(cluster, options.quorate, load, options.seconds) for load in LOADS.values()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=2)
    options = parser.parse_args()
    os.sched_setaffinity(0, CORES - {max(CORES)})
    rounds = [[measure_all(options, threads) for threads in (0, len(CORES) // 2)] for _ in range(options.rounds)]
    print("| ceiling, operations/s | one thread | with connection threads |\n| --- | --: | --: |")
    for row, name in enumerate(LOADS):
        costs = [statistics.median(pair[side][row] for pair in rounds) for side in (0, 1)]
        print(f"| {name} |", *(f"{round(1e6 / cost, -3):,.0f} |" for cost in costs))


if __name__ == "__main__":
    with verdict.judged():
        main()
