#!/usr/bin/env python3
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

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop/harness"))
from cluster import QuorateCluster

LOADS = {
    "ZooKeeper write, 1 client": "zk --clients 1",
    "ZooKeeper write, 100 clients": "zk --clients 100",
    "ZooKeeper write, 24 clients x 32": "zk --clients 24 --in-flight 32",
    "etcd put, 1 client": "kv --clients 1",
    "etcd put, 100 clients": "kv --clients 100",
}
TOGETHER = ["zk --clients 100", "kv --clients 100", "s3 --clients 30"]


def start(generator: str, cluster: QuorateCluster, load: str, seconds: int) -> subprocess.Popen[bytes]:
    flags = f"bench {load} --cluster {cluster.data} --seconds {seconds} --warmup 1 --json"
    with_keys = ["sh", "-c", '. "$0" && exec "$@"', f"{cluster.data}/s3.env"]
    return subprocess.Popen([*with_keys, generator, *flags.split()], stdout=subprocess.PIPE)


def finish(load: subprocess.Popen[bytes], seconds: int) -> float:
    """Operations per second."""
    return float(json.loads(load.communicate(timeout=seconds + 60)[0])["operations"] / seconds)


def rates(options: argparse.Namespace, binary: str) -> list[float]:
    with QuorateCluster(binary) as cluster:
        return [finish(start(options.quorate, cluster, load, options.seconds), options.seconds) for load in LOADS.values()]


def cpu_ns(pid: int) -> Counter[str]:
    """The CPU time of each thread, by its name and id."""
    threads = Path(f"/proc/{pid}/task").iterdir()
    return Counter({f"{(it / 'comm').read_text().strip()} ({it.name})": int((it / "schedstat").read_text().split()[0]) for it in threads})


def shares(options: argparse.Namespace) -> Counter[str]:
    with QuorateCluster(options.quorate) as cluster:
        loads = [start(options.quorate, cluster, load, 3 + 2 * options.seconds) for load in TOGETHER]
        time.sleep(3)
        before = {node: cpu_ns(cluster.pid(node)) for node in cluster.ids}
        time.sleep(2 * options.seconds)
        used = [cpu_ns(cluster.pid(node)) - before[node] for node in before]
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


main()
