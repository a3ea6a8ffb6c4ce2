"""The table of `bench/compare jobs`."""

import argparse
import json
import statistics
from pathlib import Path

from . import report
from .hdfs_systems import HADOOP_LIB
from .jobs_systems import PACKAGES
from .redis_report import Rounds, median

SYSTEMS = ("Quorate", "Hadoop", "Spark", "DuckDB", "Polars", "GNU sort")


def cell(rounds: Rounds, system: str, row: str) -> str:
    name = f"{system} {'wordcount' if row == 'rust' and system != 'Quorate' else row}"
    if name not in rounds[0]:
        return "-"
    ratio = statistics.median(seen[name] / seen[f"Quorate {row}"] for seen in rounds)
    return str(report.figure(median(rounds, name))) + (f" (**{ratio:.1f}**)" if system in ("Hadoop", "Spark") else "")


def table(rounds: Rounds, megabytes: int) -> str:
    titles = {
        "wordcount": f"word count of {megabytes // 2} MB, seconds",
        "rust": "the same, Quorate's in Rust",
        "mawk": "the same, streaming with `mawk`",
        "small": "word count of 1 MB, seconds",
        "sort": f"sort of {megabytes:,} MB, seconds",
        "memory": "its peak RSS, MiB",
        "pss": "its peak PSS, MiB",
    }
    rows = ([title, *(cell(rounds, system, row) for system in SYSTEMS)] for row, title in titles.items() if f"Quorate {row}" in rounds[0])
    return "".join(f"| {' | '.join(cells)} |\n" for cells in (["job", *SYSTEMS], ["---", *["--:"] * len(SYSTEMS)], *rows))


def saved_rounds(options: argparse.Namespace) -> Rounds:
    """With `--rows`, the other rows keep their saved results, unless those were measured without TLS."""
    saved = Path(options.out, "jobs.json")
    return [it for it in json.loads(saved.read_text()) if "tls" in it] if options.rows and saved.exists() else []


def save(rounds: Rounds, options: argparse.Namespace) -> str:
    hadoop = next(HADOOP_LIB.glob("hadoop-streaming-*.jar")).stem.rpartition("-")[2]
    versions = ", ".join(f"{name} {package.partition('==')[2]}" for name, package in PACKAGES.items())
    text = f"{table(rounds, options.job_mb)}\nThe rivals are Hadoop {hadoop}, {versions}. Rounds: {len(rounds)}.\n"
    Path(options.out).mkdir(parents=True, exist_ok=True)
    Path(options.out, "jobs.json").write_text(json.dumps(rounds, indent=1) + "\n")
    Path(options.out, "jobs.md").write_text(text)
    return text
