"""Compares two builds of Quorate on the rows of `bench/compare`, in alternating rounds.

    builds.py "$(.ci/build-commit 3aa506f)" target/release/quorate [redis] [kv] [zk] [files] [jobs]

Both should have the same profile. The newer build generates the load for both.
"""

import argparse
import contextlib
import dataclasses
import os
import statistics
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import hdfs_compare
import hdfs_systems
import jobs_compare
import jobs_systems
import redis_compare
import report
import rows
import systems
from redis_compare import KEYS, PIPELINES, Results

UNITS = {"ops": "a second", "server_cpu_us_per_op": "server CPU µs", "gap_ms": "gap in ms", "seconds": "restart in s", "resident_mib": "MiB"}


def redis_rows(options: argparse.Namespace, binary: str) -> Results:
    seen: Results = {}
    for durability in ("always", "memory"):
        with tempfile.TemporaryDirectory() as folder, redis_compare.quorate(argparse.Namespace(quorate=binary), Path(folder), durability) as servers:
            servers.options = options
            servers.fill(KEYS)
            seen |= {f"SET/s, `{durability}`, pipeline {depth}": servers.rate(f"--pipeline {depth}") for depth in PIPELINES}
            if durability == "always":
                seen |= {f"GET/s, pipeline {depth}": servers.rate(f"--pipeline {depth} --reads 100") for depth in PIPELINES}
            else:
                before = servers.resident_mib()
                servers.fill(options.entries)
                seen["resident bytes per key"] = (servers.resident_mib() - before) * (1 << 20) / (options.entries - KEYS)
    return seen


def raft_rows(options: argparse.Namespace, binary: str, service: str) -> Results:
    seen: Results = {}
    every = rows.rows(service, options.entries)  # type: ignore[no-untyped-call]
    for group in ([row for row in every if not row.alone], [row for row in every if isinstance(row, rows.Entries)]):
        with tempfile.TemporaryDirectory() as folder, systems.Quorate(binary, folder, service).running() as running:
            running.quorate = options.quorate
            seen[f"{service}: first write, s"] = running.start_seconds
            for row in group:
                figures = (dataclasses.replace(row, seconds_min=3) if isinstance(row, rows.Watchers) else row).measure(running, options.seconds)
                seen |= {f"{row.title}, {unit}": figures[name] for name, unit in UNITS.items() if name in figures}
    return seen


def file_rows(options: argparse.Namespace, binary: str) -> Results:
    own = argparse.Namespace(**vars(options) | {"quorate": binary, "dir": None})
    with hdfs_compare.local_file(own, 256 << 20) as source, hdfs_systems.quorate(own) as servers:
        seen = {f"{verb}, a second": servers.load(verb, clients, f"{options.seconds}s")["ops/s"] for verb, clients in (("stat", 64), ("mkdirs", 64), ("create", 16))}
        bulk = hdfs_compare.bulk(servers, source, "/large")
        return seen | {f"{verb} of 256 MiB, MB/s": bulk[verb] for verb in ("put", "get")}


def job_rows(_: argparse.Namespace, binary: str) -> Results:
    jobs = ["small", "wordcount", "mawk", "sort"]
    with jobs_systems.quorate(argparse.Namespace(quorate=binary, dir=None)) as system:
        seen = jobs_compare.measure("job", system, jobs, {})
    return {f"job {job}, s": seen[f"job {job}"] for job in jobs}


SERVICES: dict[str, Callable[[argparse.Namespace, str], Results]] = {
    "redis": redis_rows,
    "kv": partial(raft_rows, service="kv"),
    "zk": partial(raft_rows, service="zk"),
    "files": file_rows,
    "jobs": job_rows,
}


def run_rounds(options: argparse.Namespace, service: str) -> list[Results]:
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        if service == "files":
            hdfs_systems.build_load(options)
        if service == "jobs":
            os.environ["WORDCOUNT_BIN"] = str(jobs_systems.rust_program(options))
            jobs_compare.prepare(list(jobs_compare.INPUTS), 100)
        return [SERVICES[service](options, binary) for binary in [options.old, options.quorate] * options.rounds]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=os.path.abspath)
    parser.add_argument("quorate", metavar="new", type=os.path.abspath)
    parser.add_argument("services", nargs="*", default=list(SERVICES))
    parser.add_argument("--rivals", type=os.path.abspath, default=jobs_systems.ROOT / "../shared/rivals", help="the folder of the load generator for files")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--entries", type=int, default=1_000_000)
    options = parser.parse_args()
    print("| row | old | new | new / old (range) |\n| --- | --: | --: | --: |")
    for service in options.services:
        runs = run_rounds(options, service)
        for row in runs[0]:
            old, new = ([run[row] for run in runs[first::2]] for first in (0, 1))
            ratios = [after / before for before, after in zip(old, new, strict=True)]
            figures = " | ".join(report.figure(statistics.median(it)) for it in (old, new))
            print(f"| {row} | {figures} | {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
