#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures how a cluster scales with its workers, as in Figure 3 of the GFS paper.

    bench/workers.py --quorate target/release/quorate --out docs/performance

Each node runs in its own network namespace, and a token bucket (`tc tbf`) caps each direction of its cable. The cap is so
low that a small machine's CPU is not the limit. The clients are not capped. Three voters store no chunks and run no tasks.
Writes `workers.json` and `workers.svg`.
"""

import argparse
import json
import os
import random
import subprocess
import time
import urllib.parse
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.harness import MIB, Nodes, eventually, run, verdict
from tests.harness.http import Http, Reply
from tests.harness.network import Host

from . import setups
from .guests import cpu_seconds
from .production import wait_for_replicas
from .workers_plot import plot

CHUNK_BYTES = MIB
# Each worker holds this many replicas of chunks before the measurements.
CHUNKS_PER_WORKER = 48
READERS_PER_WORKER = 4
TASKS, TASK_S = 64, 2
RECORD_BYTES = 64 << 10
# The share of a full Ethernet frame that is payload of TCP.
PAYLOAD = 1448 / 1514
# Without TLS, the admin port listens only on its host's loopback.
ADMIN = "127.0.0.1:8080"
CONFIG = {"segment_bytes": 4 * MIB, "log_reserve_bytes": MIB, "budget.nodes_per_host": 20,
          "files.allow_anonymous": True, "files.chunk_bytes": CHUNK_BYTES, "files.dead_after_ms": 5000}


def move_to_hosts(cluster: Nodes) -> None:
    for node in cluster:
        node.host, node.port_offset = Host.create(f"10.77.0.{node.id}"), 0
        cluster.cleanup.callback(node.host.remove)
    for node in cluster:
        members = [it | {"admin": ADMIN} for it in setups.members(node, "member", "zookeeper", "etcd")]
        node.configure({"members": members, "files.listen": node.address("webhdfs"), "files.chunkserver": node.is_worker, "jobs.slots": int(node.is_worker)})


def start(cluster: Nodes) -> None:
    for node in cluster:
        if not node.is_running:
            node.spawn()
    for node in cluster:
        with node.host.enter():
            eventually(lambda: cluster.admin.request("GET", "/health", at=ADMIN).ok())
    wait_for_replicas(cluster)


def cap(cluster: Nodes, mbit: int) -> None:
    for node in cluster:
        for place, device in (([], node.host.name), (["-n", node.host.name], "eth0")):
            run("tc", *place, "qdisc", "replace", "dev", device, "root", "tbf", "rate", f"{mbit}mbit", "burst", "64k", "latency", "100ms")


class Client:
    """Asks a voter, and follows its redirect, as Hadoop's clients do."""

    def __init__(self, cluster: Nodes) -> None:
        self.voter = random.choice(cluster.voters).address("webhdfs")
        self.connections: dict[str, Http] = {}

    def request(self, method: str, address: str, target: str, body: bytes | None) -> Reply:
        return self.connections.setdefault(address, Http(address, timeout=120)).request(method, target, body)

    def transfer(self, method: str, target: str, body: bytes | None = None) -> int:
        redirect = self.request(method, self.voter, f"/webhdfs/v1{target}&user.name=test", None)
        to = urllib.parse.urlsplit(redirect.headers["Location"])
        reply = self.request(method, to.netloc, f"{to.path}?{to.query}", body)
        assert reply.status < 300 or reply.status == 503, reply.body
        return len(body or reply.body) if reply.status < 300 else 0


def total_rate(clients: int, seconds: float, make_step: Callable[[int], Callable[[], int]]) -> float:
    """The megabytes a second that the clients move together, after a warm-up. A transfer counts for its part inside the window."""
    begin = time.monotonic() + seconds / 3
    end = begin + seconds

    def run(number: int) -> float:
        step, total = make_step(number), 0.0
        while (started := time.monotonic()) < end:
            size, ended = step(), time.monotonic()
            total += size * max(min(ended, end) - max(started, begin), 0) / (ended - started)
        return total

    with ThreadPoolExecutor(clients) as pool:
        return sum(pool.map(run, range(clients))) / seconds / 1e6


def moment_of(condition: Callable[[], bool]) -> float:
    """Polls at a steady pace, because the growing pauses of `wait_until` would distort a measurement."""
    end = time.monotonic() + 300
    while not condition():
        assert time.monotonic() < end, "the repair does not begin or end"
        time.sleep(0.05)
    return time.monotonic()


def repair_seconds(cluster: Nodes) -> tuple[float, int]:
    """Kills the worker whose chunks are nearest to the intended number. Times the repair from the moment it counts as dead."""
    chunks = {node: len(list(node.data_dir.glob("files/chunks/*.chunk"))) for node in cluster.workers}
    victim, voter = min(chunks, key=lambda node: abs(chunks[node] - CHUNKS_PER_WORKER)), cluster.admin.webhdfs(1)
    victim.kill()

    def is_dead() -> bool:
        health = voter.ask("GETHEALTH")
        return health["underReplicated"] > 0 and any(it["state"] == "dead" for it in health["servers"])

    began = moment_of(is_dead)
    seconds = moment_of(lambda: not voter.ask("GETHEALTH")["underReplicated"]) - began
    start(cluster)
    return seconds, chunks[victim]


def job_seconds(cluster: Nodes) -> float:
    for task in range(TASKS):
        cluster.admin.webhdfs(cluster.workers[task % len(cluster.workers)]).put(f"/tasks/{task}", b"line\n")
    places = "--input /tasks --output /waited"
    ports = ["env", f"QUORATE_JOBS={ADMIN}", f"QUORATE_FILES={cluster[1].address('webhdfs')}"]
    began = time.monotonic()
    with cluster[1].host.enter():
        run(*ports, cluster.binary, "mr", "run", "--mapper", f"sh -c 'sleep {TASK_S}; cat'", "--reduces", 0, "--split-size", 5, "--no-backups", *places.split())
    return time.monotonic() - began


def measure(args: argparse.Namespace, workers: int) -> dict[str, float]:
    data, files, readers = os.urandom(CHUNK_BYTES), workers * CHUNKS_PER_WORKER // 3, workers * READERS_PER_WORKER

    def reader(_: int) -> Callable[[], int]:
        client = Client(cluster)
        return lambda: client.transfer("GET", f"/data/{random.randrange(files)}?op=OPEN")

    def writer(number: int) -> Callable[[], int]:
        client = Client(cluster)
        return lambda: client.transfer("PUT", f"/written/{number}/{random.getrandbits(48)}?op=CREATE", data)

    def appender(number: int) -> Callable[[], int]:
        client = cluster.admin.webhdfs(cluster.workers[number])
        return lambda: len(client.call("POST", "/records", "RECORDAPPEND", data[:RECORD_BYTES])) and RECORD_BYTES

    with setups.by_hand(args.quorate, workers, config=CONFIG) as cluster:
        move_to_hosts(cluster)
        start(cluster)
        cluster.admin.webhdfs().put("/records", b"")
        for number in range(files):
            cluster.admin.webhdfs(cluster.workers[number % workers]).put(f"/data/{number}", data)
        wait_for_replicas(cluster)
        cap(cluster, args.mbit)
        link = args.mbit / 8 * PAYLOAD
        seen = {"workers": workers, "read_limit": workers * link, "write_limit": workers * link / 3, "append_limit": workers * link / 3}
        seen["read"] = total_rate(readers, args.seconds, reader)
        seen["repair_s"], seen["repair_chunks"] = repair_seconds(cluster)
        seen["write"] = total_rate(workers, args.seconds, writer)
        seen["append"] = total_rate(workers, args.seconds / 2, appender)
        seen["job_s"] = job_seconds(cluster)
        return seen


def beside_idle_workers(args: argparse.Namespace, workers: int) -> dict[str, float]:
    """Redis writes at a voter, and the cost of idle nodes once files and Redis have been used. Nothing is capped."""
    with setups.up(args.quorate, workers=workers, on_disk=False) as cluster:
        cluster.admin.webhdfs().put("/used", b"text")
        command = ["redis-benchmark", "-p", str(cluster[1].port("redis")), "-t", "set", "-r", "10000", "--csv", "-n"]
        subprocess.run([*command, "20000"], check=True, capture_output=True, timeout=120)
        time.sleep(8)
        before = {node: cpu_seconds(node.pid) for node in cluster}
        time.sleep(args.seconds)
        percent = {node: (cpu_seconds(node.pid) - before[node]) / args.seconds * 100 for node in cluster}
        resident = [node.status()["resident_bytes"] for node in cluster.workers]
        rates = [float(subprocess.check_output([*command, "100000"], text=True, timeout=120).splitlines()[1].split(",")[1].strip('"')) for _ in range(3)]
        return {
            "workers": workers,
            "redis_sets": sorted(rates)[1],
            "voter_cpu_percent": max(percent[node] for node in cluster.voters),
            "worker_cpu_percent": max((percent[node] for node in cluster.workers), default=0),
            "worker_mib": max(resident, default=0) / MIB,
        }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--out", type=Path, help="the folder for the figures and the plot")
    parser.add_argument("--workers", type=int, nargs="*", default=[4, 8, 12, 16])
    parser.add_argument("--idle-workers", type=int, nargs="*", default=[0, 30, 0, 30])
    parser.add_argument("--mbit", type=int, default=16, help="the cap of each node, in each direction")
    parser.add_argument("--seconds", type=float, default=15)
    args = parser.parse_args()
    results: dict[str, list[dict[str, float]]] = {"capped": [], "idle": []}
    for kind, workers in [("capped", n) for n in args.workers] + [("idle", n) for n in args.idle_workers]:
        seen = measure(args, workers) if kind == "capped" else beside_idle_workers(args, workers)
        results[kind].append({name: round(value, 2) for name, value in seen.items()})
        print(results[kind][-1], flush=True)
    if args.out:
        (args.out / "workers.json").write_text(json.dumps({"mbit": args.mbit, **results}, indent=1) + "\n")
        (args.out / "workers.svg").write_text(plot(results["capped"]))


if __name__ == "__main__":
    with setups.namespaces(), verdict.judged():
        main()
