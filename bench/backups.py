#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Times the first backup of random files against restic, which reads a local copy. Both encrypt.

    backups.py --quorate target/release/quorate --restic PATH [--gigabytes 1] [--rounds 3]
    backups.py --quorate target/release/quorate --latency      etcd's p99 during scheduled first backups, against that without
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.harness import TARGET, run, verdict

from . import setups


def measure(name: str, *command: str | Path) -> None:
    os.sync()
    began, peak = time.monotonic(), ""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            peak = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2] or peak
            time.sleep(0.02)
    assert process.returncode == 0, command
    print(f"| {name} | {time.monotonic() - began:.1f} | {int(peak.split()[0]) >> 10} |", flush=True)


def compare_latency(quorate: list[str], place: Path, password: Path, rounds: int, limit: list[str]) -> None:
    """Only the samples count during which the run was under way from start to end."""
    def ask(*words: str | Path) -> Any:
        return json.loads(subprocess.check_output([*quorate, *words, "--json"], timeout=300))

    def p99_ms() -> float:
        return float(ask("bench", "kv", "--clients", "10", "--rate", "1000", "--duration", "2", "--warmup", "1")["p99_ms"])

    print("| round | p99 without, ms | p99 during a run, ms | samples |\n| --: | --: | --: | --: |")
    for number in range(1, rounds + 1):
        os.sync()
        without = [p99_ms() for _ in range(3)]
        repository, during = place / f"scheduled-{number}", []
        ask("backup", "schedule", "set", "--repository", repository, "--password-file", password, *limit)
        while True:
            sample, runs = p99_ms(), ask("backup", "schedule", "show")["runs"]
            if runs:
                break
            during.append(sample)
        assert during and not runs[0]["error"], f"the run has failed, or needs more --gigabytes: {runs}"
        print(f"| {number} | {statistics.median(without):.1f} | {statistics.median(during):.1f} | {len(during)} |", flush=True)
        shutil.rmtree(repository)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--restic", default="restic")
    parser.add_argument("--gigabytes", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--replication", type=int, default=3)
    parser.add_argument("--latency", action="store_true")
    parser.add_argument("--repositories", metavar="DIR", help="with --latency: an empty folder on another disk than the nodes'")
    parser.add_argument("--limit-rate", metavar="SIZE", help="with --latency: passed to the schedule")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=TARGET) as place:
        files, repository, password = (Path(place, name) for name in ("files", "repository", "password"))
        files.mkdir()
        password.write_text("sesame")
        for number in range(10 * args.gigabytes):
            (files / str(number)).write_bytes(os.urandom(100_000_000))
        options = ["--repository", str(repository), "--password-file", str(password)]
        restic = [args.restic, "--quiet", "--no-cache", "--repo", *options[1:]]
        with setups.up(args.quorate, config={"files.replication": args.replication}) as cluster:
            cluster.quorate(f"fs put {files} /files", timeout=None)
            if args.latency:
                limit = ["--limit-rate", args.limit_rate] if args.limit_rate else []
                compare_latency([args.quorate, "--cluster", str(cluster.data_dir)], Path(args.repositories or place), password, args.rounds, limit)
                return
            print(f"| {args.gigabytes} GB | seconds | peak MiB |\n| --- | --: | --: |")
            for _ in range(args.rounds):
                shutil.rmtree(repository, ignore_errors=True)
                subprocess.run([*restic, "init"], check=True, stdout=subprocess.DEVNULL)
                measure("restic backup", *restic, "backup", files)
                shutil.rmtree(repository)
                measure("quorate backup", args.quorate, "backup", "--cluster", cluster.data_dir, *options)
        measure("quorate verify", args.quorate, "backup", "verify", *options)
        cluster = setups.up(args.quorate)
        run(args.quorate, "restore", *options, "--to", *(cluster.data_dir / f"n{it}" for it in (1, 2, 3)))
        with cluster:
            measure("quorate restore", args.quorate, "restore", "--finish", "--cluster", cluster.data_dir, *options)


if __name__ == "__main__":
    with verdict.judged():
        main()
