#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Goes from two shards to four while clients write, beside Valkey 9's slot migration. Prints a table, and draws a chart.

    bench/resharding.py --quorate target/release/quorate [--keys 1000000] [--rounds 3] [--chart FILE.svg]

Both systems keep three copies of each shard, sync their logs for each write, and use no TLS. `tests/redis/setup-servers` installs Valkey.
"""

import argparse
import contextlib
import itertools
import random
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis

from tests.harness import eventually, verdict, wait_until
from tests.limits.caps import MB
from tests.redis.chains import settled
from tests.redis.dataset import SERVERS, real_redis

from . import charts, systems
from .redis_instances import capped_nodes, print_table

CLIENTS, VALUE, BATCH = 4, "x" * 100, 1_000
SLOTS, COPIES = 16_384, 3
# The load runs for this long before and after the change. The chart has a point for each step.
QUIET_S, STEP_S = 3, 0.25


@dataclass
class System:
    url: str
    change: Callable[[], object]

    def connect(self) -> Any:
        return redis.RedisCluster.from_url(self.url)


@dataclass
class Run:
    seconds: float
    # When each write ended, counted from the start of the change, and how long it took.
    writes: list[tuple[float, float]]

    def waits(self, start: float, end: float) -> list[float]:
        return [took for at, took in self.writes if start <= at < end]

    def rate(self, start: float, end: float) -> float:
        return len(self.waits(start, end)) / (end - start)

    def figures(self) -> tuple[float, float, float, float]:
        before = self.rate(1 - QUIET_S, 0)
        return self.seconds, 1000 * max(self.waits(0, self.seconds + 1)), before, self.rate(0, self.seconds) / before


@contextlib.contextmanager
def quorate(options: argparse.Namespace) -> Iterator[System]:
    with capped_nodes(options.quorate, 3, 7_000 * MB) as cluster:
        url = cluster.admin.json("redis create big --shards 2 --maxmemory 600M")["url"]
        settled(cluster, "big")
        yield System(url, lambda: cluster.quorate("redis set big --shards 4", timeout=600))


@contextlib.contextmanager
def valkey(_: argparse.Namespace) -> Iterator[System]:
    """The two primaries that get slots, and their replicas, run from the start."""
    bus = systems.free([range(4 * COPIES)], 20_000)
    with contextlib.ExitStack() as stack:
        nodes: list[Any] = []
        for number in range(4 * COPIES):
            flags = f"--cluster-enabled yes --cluster-port {bus + number} --cluster-allow-replica-migration no --appendonly yes --appendfsync always"
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            address = stack.enter_context(real_redis(folder, *flags.split(), program=SERVERS["valkey-9"]))
            nodes.append(redis.Redis.from_url(f"redis://{address}", decode_responses=True))
            nodes[0].execute_command("CLUSTER", "MEET", *address.split(":"), bus + number)
        ids = [node.execute_command("CLUSTER", "MYID") for node in nodes]
        quarter = SLOTS // 4
        for shard in 0, 1:
            nodes[shard].execute_command("CLUSTER", "ADDSLOTSRANGE", 2 * shard * quarter, 2 * (shard + 1) * quarter - 1)
        for number, node in list(enumerate(nodes))[4:]:
            eventually(lambda node=node, id=ids[number % 4]: node.execute_command("CLUSTER", "REPLICATE", id), redis.RedisError)  # type: ignore[misc]
        wait_until("the replicas", lambda: all(node.info()["master_link_status"] == "up" for node in nodes[4:]))
        wait_until("the cluster", lambda: all("cluster_state:ok" in node.execute_command("CLUSTER", "INFO") for node in nodes))

        def change() -> None:
            for shard in 0, 1:
                first = (2 * shard + 1) * quarter
                nodes[shard].execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, first + quarter - 1, "NODE", ids[2 + shard])
            while not all("success" in str(node.execute_command("CLUSTER", "GETSLOTMIGRATIONS")) for node in nodes[:2]):
                time.sleep(0.05)

        yield System(f"redis://{address}", change)


def fill(system: System, keys: int, has_list: bool) -> None:
    client = system.connect()
    for first in range(0, keys, 10 * BATCH):
        pipeline = client.pipeline()
        for number in range(first, first + 10 * BATCH):
            pipeline.set(f"key:{number}", VALUE)
        pipeline.execute()
    # The list is in the second quarter of the slots, which both systems move.
    name = next(it for it in map(str, itertools.count()) if SLOTS // 4 <= client.keyslot(it) < SLOTS // 2)
    for first in range(0, keys if has_list else 0, BATCH):
        client.rpush(name, *range(first, first + BATCH))


def measure(system: System, keys: int) -> Run:
    stopping = threading.Event()

    def write() -> list[tuple[float, float]]:
        client, writes = system.connect(), []
        while not stopping.is_set():
            sent = time.monotonic()
            client.set(f"key:{random.randrange(keys)}", VALUE)
            writes.append((time.monotonic(), time.monotonic() - sent))
        return writes

    with ThreadPoolExecutor(CLIENTS) as pool:
        writers = [pool.submit(write) for _ in range(CLIENTS)]
        try:
            time.sleep(QUIET_S)
            began = time.monotonic()
            system.change()
            seconds = time.monotonic() - began
            time.sleep(QUIET_S)
        finally:
            stopping.set()
    return Run(seconds, [(at - began, took) for writer in writers for at, took in writer.result()])


def draw(runs: dict[str, Run]) -> str:
    rates, waits = charts.panels(["writes/s", "the longest wait, ms"])
    for name, run in runs.items():
        starts = [step * STEP_S for step in range(int((1 - QUIET_S) / STEP_S), int((run.seconds + QUIET_S - 0.5) / STEP_S))]
        [line] = rates.plot(starts, [run.rate(it, it + STEP_S) for it in starts], label=name)
        waits.plot(starts, [1000 * max(run.waits(it, it + STEP_S), default=0) for it in starts])
        for axes in rates, waits:
            axes.axvline(run.seconds, color=line.get_color(), linestyle=":")
    for axes in rates, waits:
        axes.set(xlabel="seconds since the change began; the dotted line is its end", ylim=(0, None))
    rates.legend()
    return charts.svg(rates)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3, help="the table has their medians; one more round adds a list with as many elements as there are keys")
    parser.add_argument("--chart", type=Path)
    options = parser.parse_args()
    starts = {"Quorate": quorate, "Valkey 9": valkey}
    runs: dict[str, list[Run]] = {name: [] for name in starts}
    for number, (name, start) in itertools.product(range(options.rounds + 1), starts.items()):
        with start(options) as system:
            fill(system, options.keys, has_list=number == options.rounds)
            runs[name].append(measure(system, options.keys))
        print(name, runs[name][-1].figures(), flush=True)
    columns = []
    for *plain, with_list in runs.values():
        seconds, longest, before, share = map(statistics.median, zip(*(run.figures() for run in plain), strict=True))
        columns.append([f"{seconds:.1f}", f"{longest:.0f}", f"{with_list.figures()[1]:.0f}", f"{before:,.0f}", f"{share:.2f}"])
    titles = ["the whole change, s", "the longest wait, ms", "the same with a long list", "writes/s before", "the rate meanwhile, against that"]
    print_table(["", *starts], [list(row) for row in zip(titles, *columns, strict=True)])
    if options.chart:
        options.chart.write_text(draw({name: found[0] for name, found in runs.items()}))


if __name__ == "__main__":
    with verdict.judged():
        main()
