"""Puts the results of `bench/figures.py` into the pages.

The pages are written by hand, except for the parts between `<!-- figures: NAME -->` and `<!-- end -->`.
"""

import json
import re
import shutil
from pathlib import Path
from typing import Any

from . import headline_report, neighbours_report
from .headline_report import rounded, table
from .headline_rows import HEADLINE

ROOT = Path(__file__).resolve().parents[1]
PAGES = ROOT / "docs/performance"
PART = re.compile(r"(<!-- figures: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)
# These steps print their part of a page.
VERBATIM = ("neighbours", "instance-costs", "coding", "guests", "ceiling", "instance-growth", "scaling")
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
    body = ([title, *(rounded(run[name]) if run[name] else "-" for run in runs)] for name, title in titles.items())
    return table(["workers", *(str(run["workers"]) for run in runs)], body)


def fill(parts: dict[str, str]) -> None:
    pages = {path: path.read_text() for path in (ROOT / "README.md", *PAGES.glob("*.md"))}
    if homeless := set(parts) - {found[2] for text in pages.values() for found in PART.finditer(text)}:
        raise SystemExit(f"figures: no page has the marker of {min(homeless)}")
    for path, text in pages.items():
        filled = PART.sub(lambda found: f"{found[1]}\n{parts[found[2]]}\n\n{found[3]}" if found[2] in parts else found[0], text)
        if filled != text:
            path.write_text(filled)


def publish(folder: Path, run: str) -> None:
    def results(name: str) -> Any:
        return json.loads((folder / f"{name}.json").read_text())

    headline, workers = {part: results(f"parts/{part}") for part in HEADLINE}, results("workers")
    fill({
        "run": run,
        "headline": headline_report.summary(headline, neighbours_report.headline_row(results("neighbours"))),
        "headline-details": headline_report.details(headline),
        "tls": headline_report.ranges({"tls": results("parts/tls")}, ("with TLS", "without")),
        "capped-workers": workers_table(workers["capped"], CAPPED),
        "idle-workers": workers_table(workers["idle"], IDLE),
        **{step: (folder / f"{step}.out").read_text().strip() for step in VERBATIM},
    })
    (PAGES / "headline.json").write_text(json.dumps(headline, indent=1) + "\n")
    for path in folder.glob("*.svg"):
        shutil.copy(path, PAGES)
