"""Measures how a cluster scales with its workers, as in Figure 3 of the GFS paper.

    bench/workers.py --quorate target/release/quorate --out docs/performance

Each node runs in its own network namespace, and a token bucket (`tc tbf`) caps each direction of its cable. The cap is so
low that a small machine's CPU is not the limit. The clients are not capped. Three voters store no chunks and run no tasks.
Writes `workers.json` and `workers.svg`.
"""

import argparse
import http.client
import json
import os
import random
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop" / "files"))
from file_cluster import MIB, FileNodes, QuorateCluster, WebHdfs, namespaces, wait_until
from nodes import ADMIN
from workers_plot import plot

VOTERS = [1, 2, 3]
CHUNK_BYTES = MIB
# Each worker holds this many replicas of chunks before the measurements.
CHUNKS_PER_WORKER = 48
READERS_PER_WORKER = 4
TASKS, TASK_S = 64, 2
RECORD_BYTES = 64 << 10
# The share of a full Ethernet frame that is payload of TCP.
PAYLOAD = 1448 / 1514


class CappedNodes(FileNodes):
    """Each node is a host of `network`."""

    def __init__(self, binary: str, workers: int, network: namespaces.Network) -> None:
        super().__init__(binary, len(VOTERS), workers, f"allow_anonymous = true\nchunk_bytes = {CHUNK_BYTES}\ndead_after_ms = 5000")
        self.network = network
        self.keys += "\n[budget]\nnodes_per_host = 20"
        self.per_member = lambda i: "worker = true\n" * (i in self.chunkservers)
        self.wraps = {i: ["ip", "netns", "exec", f"host{i}"] for i in self.ids}

    def address(self, base: int, i: int) -> str:
        return f"{self.network.address(i)}:{base}"

    def admin(self, i: int) -> str:
        return f"127.0.0.1:{ADMIN}"

    def write_config(self, i: int, members: list[int], join: bool = False) -> None:
        super().write_config(i, sorted({*VOTERS, i}), join)
        with open(self.config(i), "a") as config:
            config.write(f"\n[jobs]\nslots = {int(i in self.chunkservers)}\n")

    def wait_serving(self, ids: list[int], seconds: float = 60) -> None:
        def serves(i: int) -> bool:
            with self.network.at(i):
                return subprocess.run(["curl", "-sfo", "/dev/null", f"http://{self.admin(i)}/health"], check=False).returncode == 0

        wait_until("all nodes serving", lambda: all(map(serves, ids)), seconds)

    def cap(self, mbit: int | None) -> None:
        for i in self.ids:
            for place, device in (([], f"cable{i}"), (["-n", f"host{i}"], "eth0")):
                bucket = ["tbf", "rate", f"{mbit}mbit", "burst", "64k", "latency", "100ms"] if mbit else ["pfifo"]
                subprocess.run(["tc", *place, "qdisc", "replace", "dev", device, "root", *bucket], check=True)


class Client:
    """Asks a voter, and follows its redirect, as Hadoop's clients do."""

    def __init__(self, nodes: CappedNodes) -> None:
        self.voter = nodes.webhdfs(random.choice(VOTERS))
        self.connections: dict[str, http.client.HTTPConnection] = {}

    def request(self, method: str, address: str, target: str, body: bytes | None) -> http.client.HTTPResponse:
        connection = self.connections.setdefault(address, http.client.HTTPConnection(address, timeout=120))
        connection.request(method, target, body)
        return connection.getresponse()

    def transfer(self, method: str, target: str, body: bytes | None = None) -> int:
        redirect = self.request(method, self.voter, f"/webhdfs/v1{target}&user.name=test", None)
        redirect.read()
        to = urllib.parse.urlsplit(redirect.headers["Location"])
        reply = self.request(method, to.netloc, f"{to.path}?{to.query}", body)
        content = reply.read()
        assert reply.status < 300 or reply.status == 503, content
        return len(body or content) if reply.status < 300 else 0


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


def repair_seconds(nodes: CappedNodes) -> tuple[float, int]:
    """Kills the worker whose chunks are nearest to the intended number. Times the repair from the moment it counts as dead."""
    victim = min(nodes.chunkservers, key=lambda i: abs(len(nodes.chunk_files(i)) - CHUNKS_PER_WORKER))
    chunks, voter = len(nodes.chunk_files(victim)), nodes.client(1)
    nodes.kill(victim)

    def is_dead() -> bool:
        health = voter.ask("GETHEALTH")
        return health["underReplicated"] > 0 and any(it["state"] == "dead" for it in health["servers"])

    wait_until("the worker's death", is_dead, 60, 0.05)
    began = time.monotonic()
    wait_until("the repair", lambda: not voter.ask("GETHEALTH")["underReplicated"], 300, 0.1)
    seconds = time.monotonic() - began
    nodes.start_all([victim])
    return seconds, chunks


def job_seconds(nodes: CappedNodes) -> float:
    for task in range(TASKS):
        nodes.client(nodes.chunkservers[task % len(nodes.chunkservers)]).put(f"/tasks/{task}", b"line\n")
    places = ["--admin", nodes.admin(1), "--servers", nodes.webhdfs(1), "--input", "/tasks", "--output", "/waited"]
    began = time.monotonic()
    with nodes.network.at(1):
        nodes.quorate("mr", "run", "--mapper", f"sh -c 'sleep {TASK_S}; cat'", "--reduces", "0", "--split-size", "5", "--no-backups", *places, timeout=600)
    return time.monotonic() - began


def measure(args: argparse.Namespace, workers: int, network: namespaces.Network) -> dict[str, float]:
    data, files, readers = os.urandom(CHUNK_BYTES), workers * CHUNKS_PER_WORKER // 3, workers * READERS_PER_WORKER

    def reader(_: int) -> Callable[[], int]:
        client = Client(nodes)
        return lambda: client.transfer("GET", f"/data/{random.randrange(files)}?op=OPEN")

    def writer(number: int) -> Callable[[], int]:
        client = Client(nodes)
        return lambda: client.transfer("PUT", f"/written/{number}/{random.getrandbits(48)}?op=CREATE", data)

    def appender(number: int) -> Callable[[], int]:
        client = WebHdfs(nodes.webhdfs(nodes.chunkservers[number]))
        return lambda: len(client.call("POST", "/records", "RECORDAPPEND", data[:RECORD_BYTES])) and RECORD_BYTES

    with CappedNodes(args.quorate, workers, network) as nodes:
        nodes.cap(None)
        nodes.start_all()
        nodes.client().put("/records", b"")
        nodes.wait_healthy()
        for number in range(files):
            nodes.client(nodes.chunkservers[number % workers]).put(f"/data/{number}", data)
        nodes.wait_healthy()
        nodes.cap(args.mbit)
        link = args.mbit / 8 * PAYLOAD
        seen = {"workers": workers, "read_limit": workers * link, "write_limit": workers * link / 3, "append_limit": workers * link / 3}
        seen["read"] = total_rate(readers, args.seconds, reader)
        seen["repair_s"], seen["repair_chunks"] = repair_seconds(nodes)
        nodes.wait_healthy()
        seen["write"] = total_rate(workers, args.seconds, writer)
        seen["append"] = total_rate(workers, args.seconds / 2, appender)
        seen["job_s"] = job_seconds(nodes)
        return seen


def cpu_seconds(pid: int) -> float:
    return sum(int(it.read_text().split()[0]) for it in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def beside_idle_workers(args: argparse.Namespace, workers: int) -> dict[str, float]:
    """Redis writes at a voter, and the cost of idle nodes once files and Redis have been used. Nothing is capped."""
    with QuorateCluster(args.quorate, ports_for=3 + workers, more=["--workers", str(workers)]) as cluster:
        nodes: dict[int, Any] = cluster.members()
        WebHdfs(nodes[1]["webhdfs"]).put("/used", b"text")
        command = ["redis-benchmark", "-p", nodes[1]["redis"].split(":")[1], "-t", "set", "-r", "10000", "--csv", "-n"]
        subprocess.run([*command, "20000"], check=True, capture_output=True, timeout=120)
        time.sleep(8)
        before = {i: cpu_seconds(node["pid"]) for i, node in nodes.items()}
        time.sleep(args.seconds)
        percent = {i: (cpu_seconds(node["pid"]) - before[i]) / args.seconds * 100 for i, node in nodes.items()}
        status, idle = cluster.status(), [i for i in nodes if i not in VOTERS]
        rates = [float(subprocess.check_output([*command, "100000"], text=True, timeout=120).splitlines()[1].split(",")[1].strip('"')) for _ in range(3)]
        return {
            "workers": workers,
            "redis_sets": sorted(rates)[1],
            "voter_cpu_percent": max(percent[i] for i in VOTERS),
            "worker_cpu_percent": max((percent[i] for i in idle), default=0),
            "worker_mib": max((status[i]["resident_bytes"] / MIB for i in idle), default=0),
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
    namespaces.enter()
    network = namespaces.Network(range(1, len(VOTERS) + max(args.workers, default=0) + 1))
    results: dict[str, list[dict[str, float]]] = {"capped": [], "idle": []}
    for kind, workers in [("capped", n) for n in args.workers] + [("idle", n) for n in args.idle_workers]:
        seen = measure(args, workers, network) if kind == "capped" else beside_idle_workers(args, workers)
        results[kind].append({name: round(value, 2) for name, value in seen.items()})
        print(results[kind][-1], flush=True)
    if args.out:
        (args.out / "workers.json").write_text(json.dumps({"mbit": args.mbit, **results}, indent=1) + "\n")
        (args.out / "workers.svg").write_text(plot(results["capped"]))


if __name__ == "__main__":
    main()
