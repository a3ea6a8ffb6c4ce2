#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""What fault tolerance costs a guest (VM-9). Prints the tables of docs/performance/costs.md.

    guests.py --quorate target/release/quorate [--size 1.0] [--rounds 5]

The baseline is the module as its compiler made it, under `quorate-guest solo --plain`. The measured process has one core to itself. The client,
the edge, the backup and the nodes share the others. Runs alternate, and each figure is a median.
"""

import argparse
import os
import re
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import astuple, dataclass, field
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from tests.guests.solo import build, solo
from tests.harness import Nodes, verdict, wait_until
from tests.harness.network import is_free

from . import setups
from .generators import run

CORES = sorted(os.sched_getaffinity(0))
MIB = 1 << 20
MODES = ("memory", "everysec", "always")
# Time for the backup to catch up, and for the primary to report.
SETTLE_SECONDS = 0.5


@dataclass
class Target:
    port: int
    pid: int
    nodes: list[int] = field(default_factory=list)
    log_bytes: Callable[[], int] = int


@dataclass
class Cost:
    """Per unit of work. `total_cpu` also counts the backup, the edges and the nodes."""

    seconds: float
    cpu: float
    total_cpu: float
    log_bytes: float


def cpu_seconds(pid: int) -> float:
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def requests(clients: int, pipeline: int, port: int, count: int) -> None:
    run("redis-benchmark", "-h", "127.0.0.1", "-p", port, "-q", "-t", "set", "-d", 100, "-r", 10000, "-n", count, "-c", clients, "-P", pipeline)


def exchange(port: int, messages: list[bytes]) -> int:
    """Sends the messages, and counts the bytes that come back before the guest closes."""
    with socket.create_connection(("127.0.0.1", port), 120) as client:
        for message in messages:
            client.sendall(message)
        client.shutdown(socket.SHUT_WR)
        return sum(iter(partial(client.recv_into, bytearray(MIB)), 0))


def compute(port: int, count: int) -> None:
    for _ in range(count):
        assert exchange(port, [b"c 5\n"]) > 1


def receive(port: int, count: int) -> None:
    assert exchange(port, [b"r %d\n" % MIB + bytes(MIB)] * count + [b"t 1\n"]) == 1


def transmit(port: int, count: int) -> None:
    assert exchange(port, [b"t 65536\n" * 16 * count]) == count * MIB


Work = Callable[[int, int], None]
WORKLOADS: dict[str, list[tuple[str, Work, int]]] = {
    "kv": [
        ("SET, 1 client", partial(requests, 1, 1), 16_000),
        ("SET, 8 clients", partial(requests, 8, 1), 48_000),
        ("SET, 64 clients", partial(requests, 64, 1), 64_000),
        ("SET, 1 client with a pipeline of 8", partial(requests, 1, 8), 96_000),
    ],
    "meter": [("sort and format 50,000 numbers", compute, 30), ("receive 1 MiB", receive, 200), ("transmit 1 MiB", transmit, 200)],
}


@contextmanager
def replicated(cluster: Nodes, name: str, durability: str) -> Iterator[Target]:
    """Clients connect to the node that has neither the primary nor the backup."""

    def reports() -> dict[str, Any]:
        (listed,) = (it for it in cluster.admin.json("guest list") if it["name"] == durability)
        return {report["role"]: report for report in listed["nodes"].values()}

    def log_bytes() -> int:
        now = reports()["primary"]
        assert now["epoch"] == primary["epoch"], "a failover disturbed the run"
        return int(now["log_bytes"])

    port = next(port for port in range(9100, 9900, 3) if all(map(is_free, range(port, port + 3))))
    cluster.quorate(f"guest run {durability} {build(name)} --port {port} --durability {durability}")
    spare, primary = wait_until("a spare", lambda: reports().get("spare")), reports()["primary"]
    yield Target(int(spare["address"].rpartition(":")[2]), primary["pid"], [node.pid for node in cluster], log_bytes)
    cluster.quorate(f"guest stop {durability} --discard-files")


def measure(target: Target, work: Work, count: int) -> tuple[float, ...]:
    children = [int(pid) for node in target.nodes for pid in run("ps", "-o", "pid=", "--ppid", node).split()]
    os.sched_setaffinity(target.pid, CORES[-1:])
    logged, total_cpu = target.log_bytes(), sum(map(cpu_seconds, target.nodes + children))
    cpu, began = cpu_seconds(target.pid), time.monotonic()
    work(target.port, count)
    seconds, cpu = time.monotonic() - began, cpu_seconds(target.pid) - cpu
    time.sleep(SETTLE_SECONDS if target.nodes else 0)
    total_cpu = sum(map(cpu_seconds, target.nodes + children)) - total_cpu
    return tuple(value / count for value in astuple(Cost(seconds, cpu, total_cpu, target.log_bytes() - logged)))


def compare(targets: list[Target], work: Work, count: int, rounds: int) -> list[Cost]:
    runs = [[measure(target, work, count) for target in targets] for _ in range(rounds)]
    return [Cost(*map(median, zip(*costs, strict=True))) for costs in zip(*runs, strict=True)]


def capture_pauses(engine: str, rounds: int) -> list[float]:
    with solo(engine, build("meter"), "--move-every", "1") as server:
        for message in [b"m 64\n"] + [b"t 1\n"] * rounds:
            exchange(server.port, [message])
        return [float(ms) for size, ms in re.findall(r"captured (\d+) bytes in (\S+) ms", server.log.read_text()) if int(size) > 64 * MIB]


def print_tables(rows: dict[str, list[Cost]]) -> None:
    print(f"| operations/s | alone | {' | '.join(f'`{mode}`' for mode in MODES)} |\n| --- | --: |" + " --: |" * len(MODES))
    for name, costs in rows.items():
        print(f"| {name} |", *(f"{1 / cost.seconds:,.0f} |" for cost in costs))
    print("\n| per operation, with `memory` | CPU µs alone | primary | whole cluster | log bytes |\n| --- | --: | --: | --: | --: |")
    for name, (alone, pair, *_) in rows.items():
        print(f"| {name} |", *(f"{cpu * 1e6:,.0f} |" for cpu in (alone.cpu, pair.cpu, pair.total_cpu)), f"{pair.log_bytes:,.0f} |")
    print()


def engine_of(binary: Path) -> str:
    return os.environ.get("QUORATE_GUEST") or str(binary.resolve().with_name("quorate-guest"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True, type=Path, help="quorate-guest must be beside it, or named by QUORATE_GUEST")
    parser.add_argument("--size", type=float, default=1.0, help="scales the work of each run")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    engine = engine_of(args.quorate)
    os.sched_setaffinity(0, CORES[:-1] or CORES)
    rows = {}
    with setups.up(args.quorate) as cluster:
        for module, workloads in WORKLOADS.items():
            with solo(engine, build(module), "--plain") as alone, ExitStack() as stack:
                pairs = [stack.enter_context(replicated(cluster, module, mode)) for mode in MODES]
                for name, work, count in workloads:
                    rows[name] = compare([Target(alone.port, alone.process.pid), *pairs], work, max(1, int(count * args.size)), args.rounds)
    print_tables(rows)
    pauses = capture_pauses(engine, args.rounds)
    print(f"Capturing 64 MiB of state pauses a guest for {median(pauses):.0f} ms (at most {max(pauses):.0f} ms in {len(pauses)} captures).")


if __name__ == "__main__":
    with verdict.judged():
        main()
