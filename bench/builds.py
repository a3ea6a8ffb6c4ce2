#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Compares two builds of Quorate on the rows of the detailed performance pages. `figures.py --old` does so for the headline rows.

    builds.py previous target/release/quorate [SERVICE...]

`previous` builds the release before this one in docs/reference/releases.md. For a later commit, give "$(.ci/build-commit COMMIT guest wordcount)".
Both should have the same profile. The newer build generates the load for both, but each runs its own job in Rust,
and its own generator in the rows with steady uploads or a steady load.
"""

import argparse
import contextlib
import dataclasses
import os
import re
import statistics
import tempfile
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.files.namespace import OBJECT_LOAD, object_load
from tests.harness import verdict
from tests.upgrade.builds import LATEST

from . import guests, hdfs_compare, hdfs_systems, jobs_compare, jobs_systems, prerequisites, production, redis_compare, report, rows, setups
from .headline_report import ratio_with_range
from .redis_compare import KEYS, PIPELINES, Results
from .side_by_side import alternate

Options = argparse.Namespace
# The measurements of a running cluster, by title. Each returns its figures by unit.
Rows = dict[str, Callable[[], Results]]
UNITS = {"ops": "a second", "server_cpu_us_per_op": "server CPU µs", "p99_ms": "p99 in ms", "gap_ms": "gap in ms", "seconds": "restart in s", "resident_mib": "MiB"}
BESIDE = "p99 of setData beside it in ms"


def select(seen: Results, units: dict[str, str]) -> Results:
    return {unit: seen[name] for name, unit in units.items()}


@contextmanager
def redis_rows(durability: str, options: Options, binary: str) -> Iterator[Rows]:
    def rate(flags: str) -> Results:
        return {"a second": servers.rate(flags)}

    def chain() -> Results:
        seen: Results = {}
        redis_compare.measure_chain(servers, seen)
        return select(seen, {"all capacity 0": "reads per CPU second", "all reads 5000": "reads a second beside writes", "zookeeper beside": BESIDE})

    with redis_compare.quorate(Options(quorate=binary), durability) as servers:
        servers.options = options
        servers.fill(KEYS)
        verbs = {"SET": 0, "GET": 100} if durability == "always" else {"SET": 0}
        rates: Rows = {f"{verb}, pipeline {depth}": partial(rate, f"--pipeline {depth} --reads {reads}") for verb, reads in verbs.items() for depth in PIPELINES}
        yield rates | ({"whole chain": chain} if durability == "always" else {})
        redis_compare.check_chain(servers)


@contextmanager
def raft_rows(service: str, options: Options, binary: str) -> Iterator[Rows]:
    def measure(row: Any) -> Results:
        # Each round gets a new cluster, because clusters differ in speed, and etcd's history would fill the quota.
        with production.Quorate(binary, service).running() as running:
            running.quorate = options.quorate
            figures = (dataclasses.replace(row, seconds_min=3) if isinstance(row, rows.Watchers) else row).measure(running, options.seconds)
        return {unit: figures[name] for name, unit in UNITS.items() if name in figures}

    every = rows.rows(service, options.entries)  # type: ignore[no-untyped-call]
    yield {row.title: partial(measure, row) for row in every}


@contextmanager
def file_rows(options: Options, binary: str) -> Iterator[Rows]:
    def rate(verb: str, clients: int) -> Results:
        return {"a second": servers.load(verb, clients, f"{options.seconds}s")["ops/s"]}

    def bulk() -> Results:
        seen = hdfs_compare.bulk(servers, source, f"/{os.urandom(4).hex()}")
        return select(seen, {"put": "PUT in MB/s", "get": "GET in MB/s"})

    hdfs_systems.build_load(options)
    own = Options(**vars(options) | {"quorate": binary, "dir": None, "file_mib": 128})
    with hdfs_compare.local_file(own, own.file_mib << 20) as source, hdfs_systems.quorate(own) as servers:
        yield {
            "stat": partial(rate, "stat", 64),
            "mkdirs": partial(rate, "mkdirs", 64),
            "create": partial(rate, "create", 16),
            f"{own.file_mib} MiB": bulk,
            "gap in ms after a kill": partial(hdfs_compare.failover, own),
            "steady uploads": lambda: select(hdfs_compare.coordination(own), {"beside": BESIDE}),
        }


@contextmanager
def object_rows(options: Options, binary: str) -> Iterator[Rows]:
    def rate(verb: str) -> Results:
        return {"keys a second": object_load(cluster, verb, options.objects, f"-seconds {options.seconds}")["rate"]}

    OBJECT_LOAD.install()
    with production.started(binary) as cluster:
        object_load(cluster, "put", options.objects)
        yield {f"random {verb}": partial(rate, verb) for verb in ("get", "list", "put")}


@contextmanager
def job_rows(options: Options, binary: str) -> Iterator[Rows]:
    def measure(jobs: list[str], units: dict[str, str]) -> Results:
        with contextlib.chdir(folder), jobs_systems.quorate(Options(**vars(options) | {"quorate": binary, "dir": None})) as system:
            return select(jobs_compare.measure("job", system, jobs, {}), units)

    if binary == options.old and not (Path(binary).parent / "examples/wordcount").exists():
        raise SystemExit(f"builds: there is no examples/wordcount beside {binary}")
    jobs_systems.build_rust_program(options)
    with tempfile.TemporaryDirectory() as folder:
        with contextlib.chdir(folder):
            jobs_compare.prepare(list(jobs_compare.INPUTS), options.job_mb)
        times: Rows = {job: partial(measure, [job], {f"job {job}": "seconds"}) for job in ("small", "wordcount", "rust", "mawk", "sort")}
        yield times | {"steady load": partial(measure, ["coordination"], {"job p99 beside job": BESIDE})}


@contextmanager
def guest_rows(module: str, options: Options, binary: str) -> Iterator[Rows]:
    def measure(work: guests.Work, count: int) -> Results:
        cost = guests.Cost(*guests.measure(target, work, count * options.seconds // 4))
        return {"a second": 1 / cost.seconds, "cluster CPU µs": 1e6 * cost.total_cpu}

    os.sched_setaffinity(0, guests.CORES[:-1] or guests.CORES)
    with setups.up(binary) as cluster, guests.replicated(cluster, module, "memory") as target:
        yield {title: partial(measure, work, count) for title, work, count in guests.WORKLOADS[module]}
    os.sched_setaffinity(0, guests.CORES)


SERVICES: dict[str, Callable[[Options, str], AbstractContextManager[Rows]]] = {
    "redis-memory": partial(redis_rows, "memory"),
    "redis-always": partial(redis_rows, "always"),
    "guest-kv": partial(guest_rows, "kv"),
    "guest-meter": partial(guest_rows, "meter"),
    "files": file_rows,
    "objects": object_rows,
    "jobs": job_rows,
    "kv": partial(raft_rows, "kv"),
    "zk": partial(raft_rows, "zk"),
}


def compare(title: str, old: Callable[[], Results], new: Callable[[], Results], rounds: int) -> None:
    pairs = alternate([old, new], rounds)
    for unit in pairs[0][0]:
        ratios = [after[unit] / before[unit] for before, after in pairs]
        figures = " | ".join(report.figure(statistics.median(it[unit] for it in runs)) for runs in zip(*pairs, strict=True))
        print(f"| {title}, {unit} | {figures} | {ratio_with_range(ratios)} |", flush=True)


def old_binary(name: str) -> str:
    if name != "previous":
        return os.path.abspath(name)
    release = dataclasses.replace(LATEST, extras="guest wordcount")
    release.install()
    return str(release.path)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", help="a binary, or `previous`")
    parser.add_argument("quorate", metavar="new", type=os.path.abspath)
    parser.add_argument("services", nargs="*", default=list(SERVICES), help=", ".join(SERVICES))
    parser.add_argument("--rivals", type=os.path.abspath, default=jobs_systems.ROOT / "bench/rivals", help="the folder of the load generator for files")
    parser.add_argument("--rows", default="", help="only the rows with titles that match this regular expression")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--objects", type=int, default=100_000)
    parser.add_argument("--job-mb", type=int, default=500, help="the size of the sort; word counts read half as much")
    options = parser.parse_args()
    if unknown := set(options.services) - set(SERVICES):
        parser.error(f"there is no service {min(unknown)}")
    options.old = old_binary(options.old)
    tempfile.tempdir = prerequisites.temporary_folder_on_disk()
    print("| row | old | new | new / old (range) |\n| --- | --: | --: | --: |")
    for service in options.services:
        with SERVICES[service](options, options.old) as old, SERVICES[service](options, options.quorate) as new:
            for title in filter(re.compile(options.rows).search, old):
                compare(f"{service}: {title}", old[title], new[title], options.rounds)


if __name__ == "__main__":
    with verdict.judged():
        main()
