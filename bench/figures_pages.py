"""Puts the results of `bench/figures.py` into the pages.

The pages are written by hand, except for the parts between `<!-- figures: NAME -->` and `<!-- end -->`.
"""

import json
import re
import shutil
from pathlib import Path
from typing import Any

from . import headline_report, neighbours_report, report, rows
from .headline_report import table
from .headline_rows import HEADLINE

ROOT = Path(__file__).resolve().parents[1]
PAGES = ROOT / "docs/performance"
PART = re.compile(r"(<!-- figures: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)
# These steps name their own binary and machine, so each can be published without the others.
ALONE = ("headline", "tls", "listing")
# These steps print their part of a page.
VERBATIM = ("neighbours", "guests", "backups", "ceiling", "instance-costs", "instance-growth", "scaling", "s3-versions", "namespace")
# These save their part as NAME.md.
COMPARISONS = ("zookeeper", "etcd", "redis", "hdfs", "s3", "jobs")
CAPPED = {
    "read": "reads of random chunks, four clients per worker, MB/s",
    "read_limit": "the caps' limit for reads",
    "write": "writes, one client per worker, MB/s",
    "append": "64 KiB appends to one file, likewise",
    "write_limit": "the caps' limit for both",
    "job_s": "a job of 64 tasks that wait 2 s each, s",
    "repair_s": "repair after a worker counts as dead, s",
    "repair_chunks": "its chunks",
}
IDLE = {
    "redis_sets": "Redis SETs/s at a voter",
    "voter_cpu_percent": "busiest voter's idle CPU, without Redis, %",
    "worker_cpu_percent": "busiest worker's idle CPU, %",
    "worker_mib": "largest worker's RSS, MiB",
}


def workers_table(runs: Any, titles: dict[str, str]) -> str:
    body = ([title, *(report.figure(run[name] or None) for run in runs)] for name, title in titles.items())
    return table(["workers", *(str(run["workers"]) for run in runs)], body)


def older_etcd(facts: Any) -> str:
    measured = (row for row in rows.KV if isinstance(row, rows.Load) and row.name in facts["rounds"][0]["etcd"])
    body = ([row.title, report.pairs(report.ratios(facts, row.name, "ops", True))] for row in measured)
    return table([f"against {facts['versions']['etcd']}", "ratio of operations/s"], body)


def fill(parts: dict[str, str]) -> None:
    pages = {path: path.read_text() for path in (ROOT / "README.md", ROOT / "docs/internals/backup-repository.md", *PAGES.glob("*.md"))}
    if homeless := set(parts) - {found[2] for text in pages.values() for found in PART.finditer(text)}:
        raise SystemExit(f"figures: no page has the marker of {min(homeless)}")
    for path, text in pages.items():
        filled = PART.sub(lambda found: f"{found[1]}\n{parts[found[2]]}\n\n{found[3]}" if found[2] in parts else found[0], text)
        if filled != text:
            path.write_text(filled)


def fill_readme() -> None:
    """The table of README.md, from the results that are recorded in docs/performance."""
    results, neighbours = (json.loads((PAGES / f"{name}.json").read_text()) for name in ("headline", "neighbours"))
    fill({"headline": headline_report.summary(results, neighbours_report.headline_row(neighbours))})


def publish_alone(step: str, folder: Path, run: str) -> None:
    results = {part: json.loads((folder / f"parts/{part}.json").read_text()) for part in (HEADLINE if step == "headline" else [step])}
    run = run.replace("figures.py", f"figures.py --only {step}")
    if step == "headline":
        fill({"headline-details": headline_report.details(results, run)})
        (PAGES / "headline.json").write_text(json.dumps(results, indent=1) + "\n")
        fill_readme()
    elif step == "tls":
        fill({step: f"{headline_report.ranges(results, ('with TLS', 'without'))}\n\n{run}"})
    else:
        fill({step: f"{headline_report.listing(results[step])}\n\n{run}"})


def publish(folder: Path, run: str) -> None:
    def text(name: str) -> str:
        return (folder / name).read_text().strip()

    workers = json.loads(text("workers.json"))
    parts = {
        "run": run,
        **{name: text(f"{name}.md") for name in COMPARISONS},
        "etcd-debian": older_etcd(json.loads(text("debian/etcd.json"))),
        **{step: text(f"{step}.out") for step in VERBATIM},
        "capped-workers": workers_table(workers["capped"], CAPPED),
        "idle-workers": workers_table(workers["idle"], IDLE),
    }
    for path in folder.iterdir():
        if path.suffix in (".json", ".svg"):
            shutil.copy(path, PAGES)
    fill(parts)
    fill_readme()
