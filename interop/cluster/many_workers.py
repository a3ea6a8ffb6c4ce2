"""Three voters and many workers, under faults and under growing metadata.

    many_workers.py --quorate target/release/quorate --workers 30 --kills 100 --entries 1000000

Files are uploaded, sorts run and Redis clients count, while random workers are killed and restarted. Every tenth time, a
voter dies too. Then the workers of one rack are lost for good. Nothing acknowledged may be lost, every sort must be right,
and redundancy must return by itself.
"""

import argparse
import getpass
import json
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "files"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "jobs"))
from cluster import QuorateCluster, Record, wait_until
from file_cluster import MIB, UNKNOWN, WebHdfs
from job_cluster import records
from workload import Workload

CONFIG = "[files]\ndead_after_ms = 10000\n[redis]\nreplace_after_seconds = 10\n"
VOTERS = [1, 2, 3]
SORTED_LINES = 40_000


class Grown:
    """`quorate up` with workers in three racks. `processes` holds the nodes that run."""

    def __init__(self, cluster: QuorateCluster) -> None:
        self.cluster, self.nodes = cluster, cluster.members()
        self.ids = sorted(self.nodes)
        self.processes = set(self.ids)
        self.workers = [i for i in self.ids if self.nodes[i]["role"] == "worker"]

    def client(self, i: int | None = None) -> WebHdfs:
        return WebHdfs(self.nodes[i or min(self.processes)]["webhdfs"])

    def redis(self, i: int) -> redis.Redis:
        host, port = self.nodes[i]["redis"].split(":")
        return redis.Redis(host, int(port), socket_timeout=60, retry=Retry(NoBackoff(), 0), protocol=2)

    def kill(self, i: int) -> None:
        self.processes.remove(i)
        self.cluster.kill(i)

    def start(self, i: int) -> None:
        self.cluster.start(i)
        self.processes.add(i)

    def addresses(self, port: str) -> str:
        return ",".join(self.nodes[i][port] for i in VOTERS)

    def quorate(self, *arguments: str) -> str:
        done = subprocess.run([self.cluster.binary, *arguments], capture_output=True, text=True, timeout=1800, check=False)
        assert done.returncode == 0, f"quorate {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return done.stdout


@contextmanager
def grown(binary: str, workers: int, more: str = "") -> Iterator[Grown]:
    with NamedTemporaryFile("w", suffix=".toml") as config:
        print(CONFIG + more, file=config, flush=True)
        with QuorateCluster(binary, config=config.name, ports_for=3 + workers, more=["--workers", str(workers), "--racks", "3"]) as cluster:
            yield Grown(cluster)


class Counter:
    """Increments a key through random nodes, and reads it back through others."""

    def __init__(self, nodes: Grown, key: str) -> None:
        self.nodes, self.key, self.value, self.unknown, self.done = nodes, key, 0, 0, 0

    def step(self) -> None:
        writer, reader = random.choices(sorted(self.nodes.processes), k=2)
        try:
            with self.nodes.redis(writer) as client:
                for _ in range(10):
                    self.unknown += 1
                    value = int(client.incr(self.key))
                    self.done, self.unknown = self.done + 1, self.unknown - 1
                    assert self.value < value, f"n{writer} answered {value} after {self.value}"
                    self.check(value)
            with self.nodes.redis(reader) as client:
                self.check(int(client.get(self.key) or 0))
        except redis.RedisError:
            pass
        time.sleep(0.05)

    def check(self, value: int) -> None:
        assert max(self.value, self.done) <= value <= self.done + self.unknown, f"{self.key} is {value}: {vars(self)}"
        self.value = value


class Sorter:
    """Sorts the same file again and again, and checks each output."""

    def __init__(self, nodes: Grown) -> None:
        self.nodes, self.done = nodes, 0
        self.lines = sorted(records(SORTED_LINES).splitlines())
        nodes.client().put("/unsorted", records(SORTED_LINES))

    def step(self) -> None:
        output = f"/sorted/{self.done}"
        places = ["--admin", self.nodes.addresses("admin"), "--servers", self.nodes.addresses("webhdfs")]
        self.nodes.quorate("mr", "run", "sort", "--input", "/unsorted", "--output", output, "--split-size", "200000", "--reduces", "8", *places)
        parts = wait_until("the sort's output", lambda: self.read(output), 120)
        assert b"".join(parts).splitlines() == self.lines, f"{output} is wrong"
        self.done += 1

    def read(self, folder: str) -> list[bytes]:
        try:
            files = self.nodes.client()
            return [files.get(f"{folder}/{it['pathSuffix']}") for it in files.ask("LISTSTATUS", folder)["FileStatus"]]
        except UNKNOWN:
            return []


@contextmanager
def repeating(*steps: Callable[[], None]) -> Iterator[Callable[[], None]]:
    """Repeats each step in a thread. Yields a function that raises the first failure."""
    stopping = threading.Event()

    def repeat(step: Callable[[], None]) -> None:
        while not stopping.is_set():
            step()

    def raise_failures() -> None:
        for future in filter(Future.done, running):
            future.result()

    with ThreadPoolExecutor(len(steps)) as pool:
        running = [pool.submit(repeat, step) for step in steps]
        try:
            yield raise_failures
        finally:
            stopping.set()
    raise_failures()


def is_redundant(nodes: Grown) -> bool:
    """Whether every chunk and the Redis chain have three replicas on running nodes."""
    try:
        health, problems = nodes.client().ask("GETHEALTH"), nodes.client().ask("FSCK")["problems"]
    except UNKNOWN:
        return False
    live = {server["node"] for server in health["servers"] if server["state"] != "dead"}
    chain = json.loads(nodes.quorate("view", "show", "redis", "--admin", nodes.addresses("admin"), "--json"))["serving"]
    return live == nodes.processes and not health["underReplicated"] and not problems and len(nodes.processes & set(chain)) == 3


def faults(args: argparse.Namespace) -> str:
    with grown(args.quorate, args.workers) as nodes:
        counters, sorter = [Counter(nodes, f"counter{i}") for i in range(3)], Sorter(nodes)
        with Workload(nodes) as files, repeating(sorter.step, *(it.step for it in counters)) as raise_failures:
            for turn in range(1, args.kills + 1):
                victims = [random.choice(nodes.workers)] + [random.choice(VOTERS)] * (turn % 10 == 0 or turn == args.kills)
                for victim in victims:
                    nodes.kill(victim)
                files.wait_for_progress()
                for victim in reversed(victims):
                    nodes.start(victim)
                raise_failures()
            wait_until("redundancy after the restarts", lambda: is_redundant(nodes), 300, 0.5)
            rack, began = [i for i in nodes.workers if nodes.nodes[i]["rack"] == "r2"], time.monotonic()
            for victim in rack:
                nodes.kill(victim)
            files.wait_for_progress()
        wait_until("redundancy without the rack", lambda: is_redundant(nodes), 300, 0.5)
        repaired_s = time.monotonic() - began
        files.verify()
        assert all(b"".join(sorter.read(f"/sorted/{i}")).splitlines() == sorter.lines for i in range(sorter.done))
        for counter in counters:
            with nodes.redis(max(nodes.processes)) as client:
                counter.check(int(client.get(counter.key) or 0))
        increments, unknown = sum(it.done for it in counters), sum(it.unknown for it in counters)
        assert sorter.done and increments
        assert "none in rack r2" in subprocess.getoutput(f"{nodes.cluster.binary} status --dir {nodes.cluster.data}")
        return f"{files}; {sorter.done} sorts; {increments} increments, {unknown} unknown; redundant {repaired_s:.0f} s after losing {len(rack)} workers"


def create_empty_files(nodes: Grown, count: int) -> None:
    """Each node gets an equal part, with 100 files in a directory."""

    def create(address: str) -> int:
        files = f"/empty/{address.split(':')[1]}/[1-{count // len(nodes.ids) // 100}]/[1-100]"
        url = f"http://{address}/webhdfs/v1{files}?op=CREATE&data=true&overwrite=true&user.name={getpass.getuser()}"
        command = ["curl", "-sXPUT", "--no-progress-meter", "--parallel", "--parallel-immediate", "-w", "%{http_code}\\n", url]
        return subprocess.check_output(command, text=True, timeout=3600).split().count("201")

    with ThreadPoolExecutor(len(nodes.ids)) as pool:
        created = sum(pool.map(create, [node["webhdfs"] for node in nodes.cluster.members().values()]))
    assert created == count, f"{created} of {count} files were created"


def footprints(nodes: Grown, ids: list[int]) -> tuple[int, int]:
    """The largest resident memory and data directory among these nodes."""
    status: dict[int, Any] = nodes.cluster.status()
    files = [[it for it in Path(nodes.cluster.data, f"n{i}").rglob("*") if it.name != "node.log"] for i in ids]
    return max(status[i]["resident_bytes"] for i in ids), max(sum(it.stat().st_size for it in own) for own in files)


def growth(args: argparse.Namespace) -> str:
    with grown(args.quorate, 2, "[budget]\nnodes_per_host = 1") as nodes:
        # The workers' buffers and threads exist before the first measurement.
        create_empty_files(nodes, min(args.entries, 5_000))
        before, voter_before = footprints(nodes, nodes.workers), footprints(nodes, VOTERS)
        for service, port in (("zk", "zookeeper"), ("kv", "etcd")):
            nodes.quorate("bench", "create", service, "--count", str(args.entries), "--servers", nodes.addresses(port))
        create_empty_files(nodes, args.entries)
        after, voter_after = footprints(nodes, nodes.workers), footprints(nodes, VOTERS)
        # The small files with the time and the scrub's position may appear meanwhile.
        assert after[0] < before[0] + 2 * MIB and after[1] <= before[1] + 512, (before, after)
        return (
            f"{args.entries} of each: a worker has {before[0] / MIB:.1f} and then {after[0] / MIB:.1f} MiB resident, and {before[1]} and then "
            f"{after[1]} bytes on disk; a voter {voter_before[0] / MIB:.0f} and then {voter_after[0] / MIB:.0f} MiB"
        )


def main() -> int:
    cases = {"faults": faults, "growth": growth}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--workers", type=int, default=6)
    parser.add_argument("--kills", type=int, default=3)
    parser.add_argument("--entries", type=int, default=2_000, help="the number of znodes, of keys and of empty files; a multiple of 500")
    parser.add_argument("cases", nargs="*", default=list(cases))
    args, results = parser.parse_args(), Record()
    for name in args.cases:
        results.case(name, cases[name], args)
    return int(results.close())


if __name__ == "__main__":
    sys.exit(main())
