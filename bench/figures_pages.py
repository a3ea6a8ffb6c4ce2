"""Puts the results of `bench/figures.py` into the pages.

A page is either generated as a whole, or has parts between `<!-- figures: NAME -->` and `<!-- end -->`.
"""

import json
import os
import re
import shutil
import statistics
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import rate_limits
import report
import rows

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
OUTAGES = {
    "failover": "one client's longest write outage when the leader is killed",
    "failover-stop": "the same when the leader hangs for 5 s (`SIGSTOP`)",
}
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


def table(head: list[str], body: Iterable[list[str]], align: str = "--:") -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (head, ["---", *[align] * (len(head) - 1)], *body))


def rounded(value: float) -> str:
    return f"{float(f'{value:.3g}'):,.0f}"


def outages(zookeeper: Any, etcd: Any) -> list[list[str]]:
    def gaps(facts: Any, row: str) -> str:
        return " instead of ".join(f"{report.median(facts, name, row, 'gap_ms') / 1000:.2f} s" for name in facts["versions"])

    return [[title, gaps(zookeeper, row), gaps(etcd, row)] for row, title in OUTAGES.items()]


def headline(zookeeper: Any, etcd: Any, limits: Any) -> str:
    def rate(facts: Any, row: str, limit: dict[str, float], parts: list[str]) -> str:
        ratio, part = statistics.median(report.ratios(facts, row, "ops", True)), min(parts, key=lambda it: limit[it])
        return f"{rounded(report.median(facts, report.OURS, row, 'ops'))}/s, {ratio:.1f} times as many ({part} limit: {rounded(limit[part])}/s)"

    def rates(zookeeper_row: str, etcd_row: str, parts: list[str]) -> list[str]:
        return [rate(zookeeper, zookeeper_row, limits["ZooKeeper"], parts), rate(etcd, etcd_row, limits["etcd"], parts)]

    head = ["Quorate compared with", f"{zookeeper['versions']['zookeeper']}, 24 clients with 32 requests in flight each", f"{etcd['versions']['etcd']}, 100 clients"]
    body = [
        ["writes", *rates("write-100", "put-100", ["loopback", "disk"])],
        ["reads (linearizable for etcd)", *rates("read-100", "get-100", ["loopback"])],
        *outages(zookeeper, etcd),
    ]
    return table(head, body, "---")


def limits_table(limits: Any) -> str:
    body = ([name, *map(str, load), rounded(limits[name]["loopback"]), rounded(limits[name]["disk"])] for name, load in rate_limits.LOADS.items())
    return table(["load", "connections", "in flight on each", "bytes", "loopback, requests/s", "disk, writes/s"], body)


def workers_table(runs: Any, titles: dict[str, str]) -> str:
    body = ([title, *(report.figure(run[name] or None) for run in runs)] for name, title in titles.items())
    return table(["workers", *(str(run["workers"]) for run in runs)], body)


def older_etcd(facts: Any) -> str:
    lines = report.table(facts, [(row.name, row.title) for row in rows.KV if isinstance(row, rows.Load)], report.LOAD_FIGURES)
    return "\n".join(["", f"## Compared with {facts['versions']['etcd']}", "", *lines, ""])


def publish_outages(folder: Path) -> None:
    """Takes the pages of ZooKeeper and etcd from `folder`, and changes only the outage rows of README.md."""
    zookeeper, etcd = (json.loads((folder / f"{name}.json").read_text()) for name in ("zookeeper", "etcd"))
    if not all("entries" in facts["rounds"][0][report.OURS] for facts in (zookeeper, etcd)):
        raise SystemExit("figures: the pages are unchanged, because their other rows have other versions or rounds; measure all of them")
    machine = f"{os.cpu_count()} cores of an {report.cpu()}"
    note = f"- The rows of the failovers and of empty and idle servers were measured separately, by `bench/figures.py --outages` on {machine}.\n"
    for name in ("zookeeper", "etcd"):
        old = (PAGES / f"{name}.md").read_text()
        _, heading, older = old.partition("\n## Compared with")
        # The first paragraph names the machine of the other rows.
        versions = "- Versions:"
        new = (folder / f"{name}.md").read_text().partition(versions)[2].replace("\n", f"\n{note}", 1)
        (PAGES / f"{name}.md").write_text(old.partition(versions)[0] + versions + new + heading + older)
        for suffix in ("json", "svg"):
            shutil.copy(folder / f"{name}.{suffix}", PAGES)
    readme = (ROOT / "README.md").read_text()
    for cells in outages(zookeeper, etcd):
        readme = re.sub(rf"^\| {re.escape(cells[0])} \|.*", f"| {' | '.join(cells)} |", readme, flags=re.MULTILINE)
    (ROOT / "README.md").write_text(readme)


def publish(folder: Path, run: str) -> None:
    def text(name: str) -> str:
        return (folder / name).read_text().strip()

    zookeeper, etcd, workers, limits = (json.loads(text(name)) for name in ("zookeeper.json", "etcd.json", "workers.json", "limits.out"))
    instructions = (line.split() for line in text("instructions.out").splitlines() if "instructions each" in line)
    simulated = json.loads(text("simulator.out").splitlines()[-1])
    parts = {
        "run": run,
        "headline": headline(zookeeper, etcd, limits),
        "limits": limits_table(limits),
        "guests": text("guests.out"),
        "backups": text("backups.out"),
        "ceiling": text("ceiling.out"),
        "capped-workers": workers_table(workers["capped"], CAPPED),
        "idle-workers": workers_table(workers["idle"], IDLE),
        "instructions": table(["request", "instructions"], ([REQUESTS[name], rounded(int(count))] for name, count, *_ in instructions)),
        "namespace": text("namespace.out").strip(),
        "simulator": f"One core simulates {rounded(simulated['events'] / simulated['cpu_seconds'])} events a second.",
    }
    for path in folder.iterdir():
        if path.suffix in (".md", ".json", ".svg"):
            shutil.copy(path, PAGES)
    with (PAGES / "etcd.md").open("a") as page:
        page.write(older_etcd(json.loads(text("debian/etcd.json"))))
    for path in (ROOT / "README.md", ROOT / "docs/internals/backup-repository.md", *PAGES.glob("*.md")):
        path.write_text(PART.sub(lambda found: f"{found[1]}\n{parts[found[2]]}\n\n{found[3]}", path.read_text()))
