"""`bench/compare jobs`: the same jobs on Quorate, Hadoop and Spark, with DuckDB, Polars and GNU sort as yardsticks.

The rows are wordcount, rust, mawk, sort and small. `--job-mb` sets the size of the sort; word counts read half as much.
The output of each system's first round is checked.
"""

import argparse
import contextlib
import itertools
import os
import random
import string
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from tests.jobs import terasort

from . import jobs_report, jobs_systems
from .generators import family, processes, run
from .jobs_systems import System
from .production import HOME
from .redis_compare import Results

INPUTS = {"wordcount": "words", "rust": "words", "mawk": "words", "sort": "records", "small": "small"}


def shell(script: str) -> None:
    run("bash", "-c", script)


def generate_words(path: Path, megabytes: int) -> dict[bytes, int]:
    """Writes 100,000 distinct words with Zipf's distribution, shorter ones more often. The text repeats after 50 MB. Returns the counts."""
    source = random.Random(1)
    distinct: dict[bytes, None] = {}
    while len(distinct) < 100_000:
        distinct[bytes(source.choices(string.ascii_lowercase.encode(), k=len(str(len(distinct))) + source.randrange(4)))] = None
    words, weights = list(distinct), list(itertools.accumulate(1 / rank for rank in range(1, 100_001)))
    copies, text, counts = -(-megabytes // 50), bytearray(), Counter[bytes]()
    while len(text) * copies < megabytes * 1_000_000:
        line = source.choices(words, cum_weights=weights, k=16)
        counts.update(line)
        text += b" ".join(line) + b"\n"
    with path.open("wb") as file:
        file.writelines([text] * copies)
    return {word: count * copies for word, count in counts.items()}


def generate(name: str, megabytes: int) -> object:
    """Writes an input file, and returns what `summarize_output` must find."""
    if name == "records":
        return terasort.generate(Path(name), megabytes)
    return generate_words(Path(name), max(1, megabytes // 2) if name == "words" else 1)


def prepare(rows: list[str], megabytes: int) -> dict[str, object]:
    """Writes the scripts and inputs of these rows into the working directory."""
    for name, text in jobs_systems.SCRIPTS.items():
        Path(name).write_text(text + "\n")
    return {name: generate(name, megabytes) for name in {INPUTS[row] for row in rows}}


def summarize_output(system: System, row: str) -> object:
    with subprocess.Popen(["bash", "-c", system.read_output()], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as cat:
        lines = cat.stdout or ()
        return terasort.validate(lines) if row == "sort" else {word: int(count) for word, count in map(bytes.split, lines)}


def memory_mib(servers: list[int]) -> tuple[float, float]:
    """The sums of RSS and of PSS over the servers, the children of this process, and all their descendants."""
    members = family([os.getpid(), *servers])[1:]
    pages = sum(int(fields[21]) for pid, fields in processes() if pid in members)
    return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 20), sum(map(proportional_kib, members)) / 1024


def proportional_kib(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss:")[1].split()[0])
    except (OSError, IndexError):
        return 0


def run_job(system: System, row: str) -> Results:
    os.sync()
    with ThreadPoolExecutor() as pool:
        began, samples = time.monotonic(), []
        job = pool.submit(shell, system.jobs[row])
        while row == "sort" and wait([job], 0.25).not_done:
            samples.append(memory_mib(system.servers.pids if system.servers else []))
        job.result()
        return {row: time.monotonic() - began} | dict(zip(("memory", "pss"), map(max, zip(*samples, strict=True)), strict=False))


def measure(name: str, system: System, rows: list[str], expected: dict[str, object]) -> Results:
    seen: Results = {}
    if system.fs:
        shell(f"{system.fs} -put {' '.join({INPUTS[row] for row in rows})} {HOME}")
    for row in (row for row in rows if row in system.jobs):
        seen |= run_job(system, row)
        if expected and summarize_output(system, row) != expected[INPUTS[row]]:
            sys.exit(f"compare: the output of {row} on {name} is wrong")
        shell(system.remove_output())
    print(name, {row: round(value, 2) for row, value in seen.items()}, file=sys.stderr)
    return {f"{name} {row}": value for row, value in seen.items()}


def compare(options: argparse.Namespace) -> None:
    rows = options.rows.split(",") if options.rows else list(INPUTS)
    if not set(rows) <= set(INPUTS):
        sys.exit(f"compare: the rows are {', '.join(INPUTS)}")
    for path in ("quorate", "rivals", "out", "dir"):
        setattr(options, path, os.path.abspath(getattr(options, path) or tempfile.gettempdir()))
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, contextlib.chdir(folder):
        expected = prepare(rows, options.job_mb)
        rounds: list[Results] = []
        earlier = jobs_report.saved_rounds(options)
        for _ in range(options.rounds):
            seen = dict(earlier[len(rounds) % len(earlier)]) if earlier else {"tls": 1.0}
            for name in jobs_report.SYSTEMS:
                with jobs_systems.start(name, options) as system:
                    seen |= measure(name, system, rows, {} if rounds else expected)
            rounds.append(seen)
            # A round takes minutes, so an interrupted run keeps the finished ones.
            print(jobs_report.save(rounds, options))
