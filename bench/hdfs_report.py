"""The page and the plot of `bench/compare hdfs`."""

import argparse
import os
from pathlib import Path

import report
from redis_report import Rounds, median, row

SPEEDS = (
    ("PUT of the large file, MB/s", "HDFS", "put"),
    ("PUT of the large file, MB/s", "plain copies", "put"),
    ("GET of the large file, MB/s", "HDFS", "get"),
    ("server CPU seconds per GiB written and read", "HDFS", "cpu"),
    ("new 1 KiB files per second, 16 clients", "HDFS", "create"),
    ("GETFILESTATUS per second, 64 connections", "HDFS", "stat"),
    ("MKDIRS per second, 64 connections", "HDFS", "mkdirs"),
    ("idle MiB, all servers together", "HDFS", "idle"),
)


def speed(rounds: Rounds) -> str:
    rows = "\n".join(row(rounds, f"{title} | {rival}", f"quorate {name}", f"{rival.split()[0].lower()} {name}") for title, rival, name in SPEEDS)
    return f"""## Speed

Quorate syncs file data before it replies; HDFS and SeaweedFS do not. The plain copies are three local files, synced after each 64 MiB.
Each load follows a warm-up, which for HDFS lasts twice as long as the measurement and may be too short for its JIT compiler.
The load goes to the leading master, the NameNode or the filer. Figures are medians of {len(rounds)} alternating runs.

| work | against | Quorate | other | ratio (range) |
| --- | --- | --: | --: | --: |
{rows}"""


def small(rounds: Rounds) -> str:
    return f"""| work, in separate runs | Quorate | SeaweedFS | ratio (range) |
| --- | --: | --: | --: |
{row(rounds, "new 1 KiB files per second, 16 clients", "quorate create", "seaweedfs create")}"""


def failover(rounds: Rounds) -> str:
    return f"""## Failover

After `kill -9` of the leading master, which is also a chunkserver, clients of another node get no error.
Their slowest MKDIRS takes {median(rounds, "mkdirs"):.0f} ms, and their slowest 1 KiB CREATE {median(rounds, "create"):.0f} ms (medians of {len(rounds)} runs).
The HDFS here has one NameNode, so it cannot fail over."""


def coordination(rounds: Rounds) -> str:
    return f"""## Coordination beside uploads

ZooKeeper `setData` runs at 1,000/s while files are uploaded at full speed ({median(rounds, "bulk"):.0f} MB/s) to the same disk. \
Elections: {sum(seen["elections"] for seen in rounds):.0f}.
The baseline is a loop of 4 KiB `fdatasync` calls beside three plain copies at the same rate. Its p99 is unstable, because a slow call counts only once.

| p99 in ms, against | `setData` | other | ratio (range) |
| --- | --: | --: | --: |
{row(rounds, "the loop's calls", "beside", "plain")}
{row(rounds, "the computed wait of 1,000 writes a second for that loop's next call", "beside", "plain waits")}
{row(rounds, "`setData` without uploads", "beside", "alone")}"""


def growth(rounds: Rounds) -> str:
    return """## Many files

![Server CPU time per operation against the number of files](hdfs.svg)

With {files:,.0f} files of 1 KiB, the largest node has {resident:.0f} MiB resident.""".format(**rounds[0])


def namenode(rounds: Rounds) -> str:
    return """With {files:,.0f} empty files, HDFS' NameNode has {resident:.0f} MiB resident (heap limit 512 MiB, retry cache off).
Files with content would add a block record each.""".format(**rounds[0])


def huge(rounds: Rounds) -> str:
    return """## One very large file

A file of {gib:.3g} GiB is written, read back and compared. The largest node peaks at {node:.0f} MiB, and `quorate fs put` at {client:.0f} MiB.""".format(**rounds[0])


def page(rows: dict[str, Rounds], versions: str, options: argparse.Namespace) -> str:
    head = f"""# Compared with HDFS

`bench/compare hdfs --seconds {options.seconds} --file-mib {options.file_mib}`, profile `{Path(options.quorate).parent.name}`, against {versions}.
Each system keeps three copies. All servers and the load share one disk and {os.cpu_count()} cores ({report.cpu()})."""
    sections = (speed, small, failover, coordination, growth, namenode, huge)
    return "\n\n".join([head, *(section(rows[section.__name__]) for section in sections if section.__name__ in rows)]) + "\n"


def plot(seen: dict[str, float]) -> str:
    width, height = 420, 200
    lines = {"create": ("create 1 KiB", "#1565c0"), "open": ("read 1 KiB", "#c75b00"), "stat": ("status", "#2e7d32")}
    sizes = [int(name.split()[1]) for name in seen if name.startswith("stat ")]
    xs = {size: 30 + (width - 60) * at // max(len(sizes) - 1, 1) for at, size in enumerate(sizes)}
    top = 1.15 * max(seen[f"{verb} {size}"] for verb in lines for size in sizes)
    parts = [f'<text x="{x}" y="{height + 18}">{size:,} files</text>' for size, x in xs.items()]
    for verb, (label, colour) in lines.items():
        points = [(x, round(height * (1 - seen[f"{verb} {size}"] / top)), seen[f"{verb} {size}"]) for size, x in xs.items()]
        path = " ".join(f"{x},{y}" for x, y, _ in points)
        parts.append(f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [f'<text x="{x}" y="{y - 5}" fill="{colour}">{cost:.0f}</text>' for x, y, cost in points]
        parts.append(f'<text x="{width - 10}" y="{points[-1][1] + 4}" fill="{colour}" text-anchor="start">{label}</text>')
    body = "\n".join(parts)
    return f"""<svg xmlns="http://www.w3.org/2000/svg" viewBox="-20 -40 530 270" font-family="sans-serif" font-size="12" text-anchor="middle">
<rect x="-20" y="-40" width="530" height="270" fill="white"/>
<text x="{width // 2}" y="-18" font-weight="bold">CPU microseconds of all nodes per operation, 16 clients</text>
<path d="M0 0V{height}H{width}" fill="none" stroke="gray"/>
{body}
</svg>
"""
