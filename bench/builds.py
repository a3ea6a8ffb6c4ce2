"""Compares two builds of Quorate on the throughput rows of `bench/compare`, in alternating rounds.

    builds.py "$(.ci/build-commit 3aa506f)" target/release/quorate [redis] [kv] [zk]

Both should have the same profile. The newer build generates the load for both.
"""

import argparse
import statistics
import sys
import tempfile
from pathlib import Path

import redis_compare
import report
import rows
import systems
from redis_compare import KEYS, PIPELINES, Results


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
    with tempfile.TemporaryDirectory() as folder, systems.Quorate(binary, folder, service).running() as running:
        running.quorate = options.quorate
        for row in rows.rows(service, options.entries):  # type: ignore[no-untyped-call]
            if isinstance(row, rows.Load):
                figures = row.measure(running, options.seconds)  # type: ignore[no-untyped-call]
                seen |= {f"{row.title}, a second": figures["ops"], f"{row.title}, server CPU µs": figures["server_cpu_us_per_op"]}
    return seen


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old")
    parser.add_argument("quorate", metavar="new")
    parser.add_argument("services", nargs="*", default=["redis", "kv", "zk"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--entries", type=int, default=1_000_000)
    options = parser.parse_args()
    print("| row | old | new | new / old (range) |\n| --- | --: | --: | --: |")
    for service in options.services:
        binaries = [options.old, options.quorate] * options.rounds
        runs = [redis_rows(options, it) if service == "redis" else raft_rows(options, it, service) for it in binaries]
        for row in runs[0]:
            old, new = ([run[row] for run in runs[first::2]] for first in (0, 1))
            ratios = [after / before for before, after in zip(old, new, strict=True)]
            figures = " | ".join(report.figure(statistics.median(it)) for it in (old, new))
            print(f"| {row} | {figures} | {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) |")
        sys.stdout.flush()


if __name__ == "__main__":
    main()
