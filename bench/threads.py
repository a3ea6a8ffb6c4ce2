#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures what the groups' threads cost, and how evenly they share a node's work.

The first table compares write rates with those of an older build, in alternating rounds on three nodes.
The second shows each thread's share of the CPU time of the busiest node, while ZooKeeper, etcd and S3 are all under load.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from tests.harness import Nodes, verdict

from . import setups

LOADS = {
    "ZooKeeper write, 1 client": "zk --clients 1",
    "ZooKeeper write, 100 clients": "zk --clients 100",
    "ZooKeeper write, 24 clients x 32": "zk --clients 24 --in-flight 32",
    "etcd put, 1 client": "kv --clients 1",
    "etcd put, 100 clients": "kv --clients 100",
}
TOGETHER = ["zk --clients 100", "kv --clients 100", "s3 --clients 30"]


def start(generator: str, cluster: Nodes, load: str, seconds: int) -> subprocess.Popen[str]:
    return cluster.admin.spawn(f"{Path(generator).absolute()} bench {load} --seconds {seconds} --warmup 1 --json", stderr=None)


def finish(load: subprocess.Popen[str], seconds: int) -> float:
    """Operations per second."""
    return float(json.loads(load.communicate(timeout=seconds + 60)[0])["operations"] / seconds)


def rates(options: argparse.Namespace, binary: str) -> list[float]:
    with setups.up(binary) as cluster:
        return [finish(start(options.quorate, cluster, load, options.seconds), options.seconds) for load in LOADS.values()]


def cpu_ns(pid: int) -> Counter[str]:
    """The CPU time of each thread, by its name and id."""
    threads = Path(f"/proc/{pid}/task").iterdir()
    return Counter({f"{(it / 'comm').read_text().strip()} ({it.name})": int((it / "schedstat").read_text().split()[0]) for it in threads})


def shares(options: argparse.Namespace) -> Counter[str]:
    with setups.up(options.quorate) as cluster:
        loads = [start(options.quorate, cluster, load, 3 + 2 * options.seconds) for load in TOGETHER]
        time.sleep(3)
        before = {node: cpu_ns(node.pid) for node in cluster}
        time.sleep(2 * options.seconds)
        used = [cpu_ns(node.pid) - before[node] for node in before]
        if not all(finish(load, 3 + 2 * options.seconds) for load in loads):
            sys.exit("a load has done nothing")
        return max(used, key=Counter.total)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--before", help="an older build of the same profile; without it, only the shares are measured")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2)
    options = parser.parse_args()
    if options.before:
        rounds = [[rates(options, binary) for binary in (options.before, options.quorate)] for _ in range(options.rounds)]
        print("| load | before, per s | this build, per s | ratio |\n| --- | --: | --: | --: |")
        for row, name in enumerate(LOADS):
            medians = [statistics.median(pair[side][row] for pair in rounds) for side in (0, 1)]
            ratio = statistics.median(new[row] / old[row] for old, new in rounds)
            print(f"| {name} |", *(f"{rate:,.0f} |" for rate in medians), f"**{ratio:.2f}** |")
    used = shares(options)
    print("\n| thread | share of the node's CPU time |\n| --- | --: |")
    for name, time_ns in used.most_common(6):
        print(f"| {name.rpartition(' ')[0]} | {time_ns / used.total():.0%} |")


if __name__ == "__main__":
    with verdict.judged():
        main()
