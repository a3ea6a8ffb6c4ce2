"""The page and the plot of `bench/compare redis`."""

import argparse
import os
import statistics
from collections.abc import Sequence
from pathlib import Path

from . import report

Rounds = list[dict[str, float]]


def median(rounds: Rounds, name: str) -> float:
    return statistics.median(seen[name] for seen in rounds)


def row(rounds: Rounds, title: str, first: str, second: str) -> str:
    ratios = sorted(seen[first] / seen[second] for seen in rounds)
    figures = " | ".join(report.figure(median(rounds, name)) for name in (first, second))
    return f"| {title} | {figures} | **{statistics.median(ratios):.2f}** ({ratios[0]:.2f} to {ratios[-1]:.2f}) |"


def page(rounds: Rounds, versions: list[str], options: argparse.Namespace) -> str:
    loads = (("SET/s, `always`", "always"), ("SET/s, `memory`", "memory"), ("GET/s at one node", "get"))
    titles = [(f"{title}, pipeline {depth}", f"{name} {depth}") for title, name in loads for depth in (1, 32)]
    titles.append((f"memory of the largest process in MiB, after loading {options.entries:,} keys", "resident"))
    rows = "\n".join(row(rounds, title, f"quorate {name}", f"redis {name}") for title, name in titles)
    for version in versions[1:]:
        rows += f"\n\n| load | Quorate | Valkey {version} | ratio |\n| --- | --: | --: | --: |\n"
        rows += "\n".join(row(rounds, title, f"quorate {name}", f"valkey {name}") for title, name in titles)
    return f"""# Compared with Redis

`bench/compare redis --seconds {options.seconds}` compares Quorate (profile `{Path(options.quorate).parent.name}`) \
with a Redis {versions[0]} primary and two replicas. \
All servers and the load generator share {os.cpu_count()} cores ({report.cpu()}).
Both have [TLS and authentication](headline.md#set-ups). The load comes from `quorate bench redis`.
It uses 50 connections and 100-byte values. Figures are medians of {len(rounds)} alternating runs. Brackets show the range of each [ratio](README.md#ratios).

In the `always` rows, Redis runs with `appendfsync always`. In all SET rows, its clients send `WAIT 2` after each pipeline.
`WAIT` confirms that the replicas have received a write.
It does not make Redis failover safe or prevent stale reads from replicas; see [Quorate's guarantees](../using/redis.md#guarantees).

| load | Quorate | Redis | ratio |
| --- | --: | --: | --: |
{rows}

| Quorate only | A | B | A / B |
| --- | --: | --: | --: |
{row(rounds, "reads per CPU second of the busiest node, reading from all nodes (A) or only the tail (B)", "all capacity 0", "tail capacity 0")}
{row(rounds, "ZooKeeper `setData` p99 in ms at 1,000/s, with (A) and without (B) `redis-benchmark`", "zookeeper beside", "zookeeper alone")}
{row(rounds, "the same, with `redis-benchmark` (A) or [busy loops](README.md#the-run) (B)", "zookeeper beside", "zookeeper busy")}

Number of elections during `redis-benchmark`: {sum(seen["elections"] for seen in rounds):.0f}.

The plot shows read throughput at several write rates, as in the CRAQ paper. The test uses 100 keys.
Because the nodes share cores, reading from more nodes cannot raise throughput. The right panel therefore estimates throughput with one core per node.

![Reads against writes](redis.svg)
"""


def panel(rounds: Rounds, rates: Sequence[int], figure: str, title: str) -> str:
    width, height = 300, 180
    lines = {where: [median(rounds, f"{where} {figure} {rate}") for rate in rates] for where in ("all", "tail")}
    top = max(max(values) for values in lines.values())
    xs = [width * rate / rates[-1] for rate in rates]
    parts = [f'<text y="-20" font-weight="bold">{title}</text><path d="M0 0V{height}H{width}" fill="none" stroke="gray"/>']
    for share in (0, 0.5, 1):
        parts.append(f'<text x="-6" y="{height * (1 - share) + 4}" text-anchor="end">{top * share / 1000:,.0f}k</text>')
        parts.append(f'<text x="{width * share}" y="{height + 18}" text-anchor="middle">{rates[-1] * share:,.0f} writes/s</text>')
    for at, (where, label, colour) in enumerate((("all", "at all nodes", "#1565c0"), ("tail", "at the tail only", "#c75b00"))):
        points = " ".join(f"{x:.0f},{height * (1 - value / top):.0f}" for x, value in zip(xs, lines[where], strict=True))
        parts.append(f'<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts.append(f'<text x="{40 + 120 * at}" y="{height + 44}" fill="{colour}">{label}</text>')
    return "\n".join(parts)


def plot(rounds: Rounds, rates: Sequence[int]) -> str:
    return f"""<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 840 280" font-family="sans-serif" font-size="12">
<rect width="840" height="280" fill="white"/>
<g transform="translate(60 40)">{panel(rounds, rates, "reads", "Reads per second")}</g>
<g transform="translate(470 40)">{panel(rounds, rates, "capacity", "Reads per CPU second of the busiest node")}</g>
</svg>
"""
