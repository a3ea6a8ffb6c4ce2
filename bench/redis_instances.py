#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures named Redis instances on one machine, and prints two Markdown tables: their costs, and their growth with the number of nodes.

    bench/redis_instances.py --quorate target/release/quorate

Nodes that share a machine's cores cannot show a speed-up, so growth is measured in writes for each CPU second of the busiest node.
A node's CPU time and memory include those of its Redis processes. The nodes use no TLS, and every write is synced on three of them.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from tests.harness import MIB, Nodes, verdict
from tests.limits.caps import MB, resident_bytes, sampling
from tests.redis.capacity import NAME, create_largest, fill, shards_for
from tests.redis.chains import from_url, has_distinct_primaries, settled, start_chain, tag_of, wait_for_chain

from . import production, setups

CLIENTS, KEYS, VALUE_BYTES, IDLE_INSTANCES = 48, 10_000, 100, 8
PIPELINES = (1, 32)
LOADS = {"SET": "--pipeline 1", "SET, pipelines of 32": "--pipeline 32", "GET": "--reads 100", "GET, pipelines of 32": "--reads 100 --pipeline 32"}
Row = list[str]


@contextlib.contextmanager
def capped_nodes(binary: str, count: int, memory_bytes: int) -> Iterator[Nodes]:
    """They serve only ZooKeeper and Redis, which decides Redis' share."""
    with setups.by_hand(binary, count - 3, config={"segment_bytes": MIB}, on_disk=True) as cluster:
        for node in cluster:
            node.configure({"members": setups.members(node, "member", "admin", "zookeeper"), "redis.listen": node.address("redis")})
            node.wrapper = ["prlimit", f"--data={memory_bytes}", "--core=0"]
        cluster.start()
        cluster.wait_until_healthy()
        yield cluster


def url_at_primary(cluster: Nodes, url: str, shard: Any) -> str:
    return f"{url.rpartition('@')[0]}@{cluster[shard['primary']].address('redis')}"


def cpu_seconds(cluster: Nodes) -> list[float]:
    """Reads the clocks of `clock_getcpuclockid`, because the ticks in /proc are too coarse for an idle process."""
    return [sum(time.clock_gettime(~pid << 3 | 2) for pid in node.pids()) for node in cluster]


def private_mib(cluster: Nodes) -> float:
    """The memory of all nodes that no other process shares."""
    lines = [line for node in cluster for pid in node.pids() for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()]
    return sum(int(line.split()[1]) for line in lines if line.startswith("Private_")) / 1024


def idle(cluster: Nodes, seconds: float) -> tuple[float, float]:
    """The private MiB of all nodes, and the percentage of a core that they use."""
    time.sleep(3)
    before, began = sum(cpu_seconds(cluster)), time.monotonic()
    time.sleep(seconds)
    return private_mib(cluster), 100 * (sum(cpu_seconds(cluster)) - before) / (time.monotonic() - began)


def rate(cluster: Nodes, url: str, flags: str, seconds: int) -> float:
    login = urlsplit(url)
    environment = {**os.environ, **({"QUORATE_REDIS_USER": str(login.username), "REDISCLI_AUTH": login.password} if login.password else {})}
    flags += f" --servers {login.hostname}:{login.port} --clients {CLIENTS} --keys {KEYS} --duration {seconds} --warmup 0 --json"
    result = json.loads(subprocess.check_output([cluster.binary, "bench", "redis", *flags.split()], env=environment).splitlines()[-1])
    assert not result["errors"], result
    return float(result["operations_per_second"])


def measure_idle(cluster: Nodes, seconds: float) -> list[str]:
    first_writes = []
    before = idle(cluster, seconds)
    for number in range(IDLE_INSTANCES):
        began = time.monotonic()
        with from_url(cluster.admin.json(f"redis create idle{number} --maxmemory 8M")["url"]) as client:
            assert client.set("first", 1)
        first_writes.append(time.monotonic() - began)
    for number in range(IDLE_INSTANCES):
        settled(cluster, f"idle{number}")
    mib, percent = ((now - then) / (3 * IDLE_INSTANCES) for now, then in zip(idle(cluster, seconds), before, strict=True))
    for number in range(IDLE_INSTANCES):
        cluster.quorate(f"redis delete idle{number}")
    return [
        f"An idle replica takes {mib:.1f} MiB of private memory and {percent:.2f}% of a core, including its node's growth.",
        f"From `create` to the first write takes {statistics.median(first_writes):.2f} s, and at most {max(first_writes):.2f} s.",
    ]


def measure_costs(options: argparse.Namespace) -> None:
    """Each load runs at its instance's head. The four cases take turns, and the rates are medians."""
    rates: dict[tuple[str, str], list[float]] = defaultdict(list)
    with capped_nodes(options.quorate, 3, 4_000 * MB) as cluster:
        start_chain(cluster)
        sentences = measure_idle(cluster, 4 * options.seconds)

        def run(case: str, url: str) -> None:
            rate(cluster, url, "--fill --reads 100", 1)
            for load, flags in LOADS.items():
                rates[load, case].append(rate(cluster, url, flags, options.seconds))

        def default() -> str:
            return f"redis://{wait_for_chain(cluster)[0].address('redis')}"

        for _ in range(options.rounds):
            run("alone", default())
            url = cluster.admin.json("redis create named --maxmemory 64M")["url"]
            settled(cluster, "named")
            run("beside", default())
            url = url_at_primary(cluster, url, settled(cluster, "named")["shards"][0])
            run("named", url)
            login, _, address = url.rpartition("@")
            run("direct", f"{login}@{production.open_instance_port(cluster, 'named', address)}")
            cluster.quorate("redis delete named")
    compared = []
    for load in LOADS:
        alone, *others = (statistics.median(rates[load, case]) for case in ("alone", "beside", "named", "direct"))
        compared.append([load, f"{alone:,.0f}", *(f"{it:,.0f} ({it / alone:.2f})" for it in others)])
    print_table(["requests/s", "`default` alone", "`default` beside an idle instance", "a named instance", "the same at its own port"], compared)
    print(*sentences, sep="\n")


def write(cluster: Nodes, url: str, shards: list[Any], pipeline: int, writes: int) -> tuple[float, float]:
    """Writes as cluster clients do, to each shard at its primary. Returns the writes per second, and per CPU second of the busiest node."""
    each = max(1, writes // (CLIENTS * pipeline)) * CLIENTS * pipeline // len(shards)
    flags = f"-q -c {CLIENTS // len(shards)} -P {pipeline} -r {KEYS // len(shards)} -n {each}".split()
    before, began = cpu_seconds(cluster), time.monotonic()
    commands = [["redis-benchmark", "-u", url_at_primary(cluster, url, it), *flags, "SET", f"{tag_of(it)}__rand_int__", "x" * VALUE_BYTES] for it in shards]
    loads = [subprocess.Popen(["timeout", "300", *it], stdout=subprocess.DEVNULL) for it in commands]
    assert not any([load.wait() for load in loads]), "the load failed"  # noqa: C419 (every load must end)
    seconds, busiest = time.monotonic() - began, max(now - then for now, then in zip(cpu_seconds(cluster), before, strict=True))
    return each * len(shards) / seconds, each * len(shards) / busiest


def measure_growth(options: argparse.Namespace, nodes: int) -> list[float]:
    """The keys, the fullest node's MB, and both rates for each depth of pipelines."""
    with capped_nodes(options.quorate, nodes, options.megabytes * MB) as cluster:
        create_largest(cluster, options.megabytes * MB)
        url, rates = cluster.quorate(f"redis url {NAME}").strip(), list[float]()
        shards = settled(cluster, NAME, has_distinct_primaries)["shards"]
        for pipeline in PIPELINES:
            trial, _ = write(cluster, url, shards, pipeline, 50 * CLIENTS * pipeline)
            rates += write(cluster, url, shards, pipeline, int(trial * 3 * options.seconds))
        for shard in shards:
            from_url(url_at_primary(cluster, url, shard)).flushall()
        with sampling(lambda: max(map(resident_bytes, cluster))) as resident:
            keys = fill(cluster, options.value_bytes, username=urlsplit(url).username, password=urlsplit(url).password)
    return [keys, max(resident) / MB, *rates]


def print_table(header: Row, rows: list[Row]) -> None:
    print(*("| " + " | ".join(row) + " |" for row in (header, ["---"] * len(header), *rows)), "", sep="\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--seconds", type=int, default=1, help="of one load; the other measurements take a multiple")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 12], choices=(3, 6, 9, 12))
    parser.add_argument("--megabytes", type=int, default=500, help="each node's memory, for the growth")
    parser.add_argument("--value-bytes", type=int, default=1_000, help="for the capacity")
    parser.add_argument("--only", choices=("costs", "growth"))
    options = parser.parse_args()
    if options.only != "growth":
        measure_costs(options)
    if options.only != "costs":
        found = {nodes: measure_growth(options, nodes) for nodes in options.nodes}
        header = [f"nodes of {options.megabytes} MB", "shards", f"keys of {options.value_bytes:,} bytes", "fullest node, MB"]
        header += [title for pipeline in PIPELINES for title in (f"writes/s, pipeline {pipeline}", "per CPU second")]
        cells = {nodes: [f"{it:,.0f} ({it / base:.2f})" for it, base in zip(row, found[options.nodes[0]], strict=True)] for nodes, row in found.items()}
        print_table(header, [[str(nodes), str(shards_for(nodes)), *row] for nodes, row in cells.items()])


if __name__ == "__main__":
    with verdict.judged():
        main()
