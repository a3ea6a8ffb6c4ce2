"""Puts the results of `bench/figures.py` into the pages.

A page is either generated as a whole, or has parts between `<!-- figures: NAME -->` and `<!-- end -->`.
"""

import json
import re
import shutil
from pathlib import Path
from typing import Any

from . import headline_report, rate_limits, report, rows
from .headline_report import rounded, table
from .headline_rows import HEADLINE

ROOT = Path(__file__).resolve().parents[1]
PAGES = ROOT / "docs/performance"
PART = re.compile(r"(<!-- figures: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)
REQUESTS = {
    "get-data": "ZooKeeper `getData`, pipelined",
    "set": "ZooKeeper `setData`, pipelined",
    "get-serializable": "etcd serializable `Range`",
    "get": "etcd linearizable `Range`",
    "put": "etcd `Put`",
}
# These steps name their own binary and machine, so each can be published without the others.
ALONE = ("headline", "tls", "listing")
# These steps print their part of a page.
VERBATIM = ("neighbours", "guests", "backups", "ceiling", "threads", "instance-costs", "instance-growth", "s3-versions", "namespace")
CAPPED = {
    "read": "reads of random chunks, four clients for each worker, MB/s",
    "read_limit": "the caps' limit for reads",
    "write": "writes with three replicas, one client for each worker, MB/s",
    "append": "records of 64 KiB appended to one file, one client for each worker, MB/s",
    "write_limit": "the caps' limit for writes and appends",
    "job_s": "a job of 64 tasks that wait 2 s each, seconds",
    "repair_s": "repair of a lost worker's chunks, after it counts as dead, seconds",
    "repair_chunks": "the chunks that it had",
}
IDLE = {
    "redis_sets": "`redis-benchmark` SETs a second at a voter, median of three",
    "voter_cpu_percent": "the busiest voter's idle CPU, without its Redis process, %",
    "worker_cpu_percent": "the busiest worker's idle CPU, %",
    "worker_mib": "the largest worker's resident memory, including the program's shared pages, MiB",
}


def limits_table(limits: Any) -> str:
    body = ([name, *map(str, load), rounded(limits[name]["loopback"]), rounded(limits[name]["disk"])] for name, load in rate_limits.LOADS.items())
    return table(["load", "connections", "in flight on each", "bytes", "loopback, requests/s", "disk, writes/s"], body)


def workers_table(runs: Any, titles: dict[str, str]) -> str:
    body = ([title, *(report.figure(run[name] or None) for run in runs)] for name, title in titles.items())
    return table(["workers", *(str(run["workers"]) for run in runs)], body)


def older_etcd(facts: Any) -> str:
    lines = report.table(facts, [(row.name, row.title) for row in rows.KV if isinstance(row, rows.Load)], report.LOAD_FIGURES)
    return "\n".join(["", f"## Compared with {facts['versions']['etcd']}", "", *lines, ""])


def fill(parts: dict[str, str]) -> None:
    pages = {path: path.read_text() for path in (ROOT / "README.md", ROOT / "docs/internals/backup-repository.md", *PAGES.glob("*.md"))}
    if homeless := set(parts) - {found[2] for text in pages.values() for found in PART.finditer(text)}:
        raise SystemExit(f"figures: no page has the marker of {min(homeless)}")
    for path, text in pages.items():
        path.write_text(PART.sub(lambda found: f"{found[1]}\n{parts[found[2]]}\n\n{found[3]}" if found[2] in parts else found[0], text))


def publish_alone(step: str, folder: Path, run: str) -> None:
    results = {part: json.loads((folder / f"parts/{part}.json").read_text()) for part in (HEADLINE if step == "headline" else [step])}
    run = run.replace("figures.py", f"figures.py --only {step}")
    if step == "headline":
        fill({"headline": headline_report.summary(results), "headline-details": headline_report.details(results, run)})
        (PAGES / "headline.json").write_text(json.dumps(results, indent=1) + "\n")
    elif step == "tls":
        method = "The loads come from `quorate bench`, and the large transfers from curl. The user has scoped grants."
        fill({step: f"{method}\n\n{run}\n\n{headline_report.ranges(results, ('`init`', '`up`'))}"})
    else:
        fill({step: f"{headline_report.listing(results[step])}\n\n{run}"})


def publish(folder: Path, run: str) -> None:
    def text(name: str) -> str:
        return (folder / name).read_text().strip()

    workers, limits = (json.loads(text(name)) for name in ("workers.json", "limits.out"))
    instructions = (line.split() for line in text("instructions.out").splitlines() if "instructions each" in line)
    simulated = json.loads(text("simulator.out").splitlines()[-1])
    parts = {
        "run": run,
        "limits": limits_table(limits),
        **{step: text(f"{step}.out") for step in VERBATIM},
        "capped-workers": workers_table(workers["capped"], CAPPED),
        "idle-workers": workers_table(workers["idle"], IDLE),
        "instructions": table(["request", "instructions"], ([REQUESTS[name], rounded(int(count))] for name, count, *_ in instructions)),
        "simulator": f"One core simulates {rounded(simulated['events'] / simulated['cpu_seconds'])} events a second.",
    }
    for path in folder.iterdir():
        if path.suffix in (".md", ".json", ".svg"):
            shutil.copy(path, PAGES)
    with (PAGES / "etcd.md").open("a") as page:
        page.write(older_etcd(json.loads(text("debian/etcd.json"))))
    fill(parts)
