"""The page and the plot of `bench/compare hdfs`."""

import argparse
import os
from pathlib import Path

from . import jvm, report
from .redis_report import Rounds, median, row

SPEEDS = (
    ("PUT of the large file, MB/s", "HDFS", "put"),
    ("PUT of the large file, MB/s", "plain copies", "put"),
    ("GET of the large file, MB/s", "HDFS", "get"),
    ("server CPU seconds per GiB written and read", "HDFS", "cpu"),
    ("new 1 KiB files per second, 16 clients", "HDFS", "create"),
    ("idle memory of all servers, MiB (one run)", "HDFS", "idle"),
)


def speed(rounds: Rounds) -> str:
    rows = "\n".join(row(rounds, f"{title} | {rival}", f"quorate {name}", f"{rival.split()[0].lower()} {name}") for title, rival, name in SPEEDS)
    return f"""## Speed

Quorate syncs file data before it replies; HDFS and SeaweedFS do not. The "plain copies" baseline writes three local files and syncs after every 64 MiB.
HDFS is warmed up with small files {jvm.METHOD}, and then with three large ones.
Requests go to Quorate's master leader, the HDFS NameNode or the SeaweedFS filer. Figures are medians of {len(rounds)} alternating runs.

| workload | compared with | Quorate | other | [ratio](README.md#ratios) (range) |
| --- | --- | --: | --: | --: |
{rows}"""


def small(rounds: Rounds) -> str:
    return f"""| workload (separate runs) | Quorate | SeaweedFS | ratio (range) |
| --- | --: | --: | --: |
{row(rounds, "new 1 KiB files per second, 16 clients", "quorate create", "seaweedfs create")}"""


def metadata(rounds: Rounds) -> str:
    return f"""## Metadata

HDFS is warmed up with each request type {jvm.METHOD}.

| requests per second, 64 connections | Quorate | HDFS | ratio (range) |
| --- | --: | --: | --: |
{row(rounds, "GETFILESTATUS", "quorate stat", "hdfs stat")}
{row(rounds, "MKDIRS", "quorate mkdirs", "hdfs mkdirs")}"""


def failover(rounds: Rounds) -> str:
    return f"""## Failover

The test kills the master leader, which is also a chunkserver, with `kill -9`. Clients connected to another node see no errors.
Their slowest MKDIRS takes {median(rounds, "mkdirs"):.0f} ms, and their slowest 1 KiB CREATE {median(rounds, "create"):.0f} ms (medians of {len(rounds)} runs).
The HDFS cluster in this test has one NameNode, so it cannot fail over."""


def coordination(rounds: Rounds) -> str:
    return f"""## Coordination beside uploads

Clients send 1,000 ZooKeeper `setData` requests per second while files are uploaded at full speed ({median(rounds, "bulk"):.0f} MB/s) to the same disk. \
Number of elections: {sum(seen["elections"] for seen in rounds):.0f}.
The baseline is a loop of 4 KiB `fdatasync` calls that runs while three local files are written at the upload rate.
The loop's p99 is unstable, because a stall affects only one sample. The second row corrects for this by modelling 1,000 writes per second.

| baseline | `setData` p99, ms | baseline p99, ms | ratio (range) |
| --- | --: | --: | --: |
{row(rounds, "the `fdatasync` loop", "beside", "plain")}
{row(rounds, "modelled writes that wait for the loop's next sync", "beside", "plain waits")}
{row(rounds, "`setData` without uploads", "beside", "alone")}"""


def growth(rounds: Rounds) -> str:
    return """## Many files

![Server CPU time per operation against the number of files](hdfs.svg)

With {files:,.0f} files of 1 KiB, each node uses at most {resident:.0f} MiB of resident memory.""".format(**rounds[0])


def namenode(rounds: Rounds) -> str:
    return """With {files:,.0f} empty files, HDFS' NameNode has {resident:.0f} MiB resident (heap limit 512 MiB, retry cache off).
Each non-empty file would also need a block record.""".format(**rounds[0])


def huge(rounds: Rounds) -> str:
    return """## One very large file

A file of {gib:.3g} GiB is written, read back and compared. Memory use peaks at {node:.0f} MiB per node and \
{client:.0f} MiB for `quorate fs put`.""".format(**rounds[0])


def page(rows: dict[str, Rounds], versions: str, options: argparse.Namespace) -> str:
    head = f"""# Compared with HDFS

`bench/compare hdfs --seconds {options.seconds} --file-mib {options.file_mib}` compares Quorate (profile `{Path(options.quorate).parent.name}`) with {versions}.
Quorate and SeaweedFS have [TLS and authentication](headline.md#set-ups). HDFS has neither.
Each system keeps three copies. All servers and the load generator share one disk and {os.cpu_count()} cores ({report.cpu()})."""
    sections = (speed, small, metadata, failover, coordination, growth, namenode, huge)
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
