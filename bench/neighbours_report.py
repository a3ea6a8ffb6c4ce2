"""The table and the plot of `neighbours.py`. Every figure is the median over the rounds."""

import math
from statistics import median
from typing import Any

from .headline_report import rounded, spread, table

# The neighbour's `mb_per_second`, and the latencies of the `probes`.
Result = dict[str, Any]
# By set-up and neighbour.
Round = dict[str, dict[str, Result]]
OURS, APART, RIVALS = "Quorate", "Quorate, logs on their own device", "etcd, Redis and MinIO"
PROBES = {"zk": "ZooKeeper write", "kv": "etcd put", "redis": "Redis SET", "s3": "small S3 GET", "disk": "plain `fdatasync`"}
COLOURS = {OURS: "#2a6fdb", APART: "#7fb0f5", RIVALS: "#999"}
# The plot has a logarithmic axis from 1 ms on.
LEFT, DECADE, DECADES, BAR = 110, 170, 3, 14


def latency(rounds: list[Round], setup: str, neighbour: str, probe: str) -> list[float]:
    """The median and the 99th percentile, or nothing if the set-up lacks that service."""
    seen = [it[setup][neighbour]["probes"].get(probe) for it in rounds]
    return [median(it[key] for it in seen) for key in ("p50_ms", "p99_ms")] if all(seen) else []


def waits(rounds: list[Round]) -> str:
    def row(setup: str, neighbour: str) -> list[str]:
        rate = median(it[setup][neighbour]["mb_per_second"] for it in rounds)
        cells = (" / ".join(f"{it:.1f}" if it < 10 else rounded(round(it)) for it in latency(rounds, setup, neighbour, probe)) for probe in PROBES)
        return [f"{setup}: {neighbour}", f"{rate:.0f}" if rate else "", *cells]

    return table(["beside; p50 / p99 in ms", "its MB/s", *PROBES.values()], (row(setup, name) for setup in COLOURS for name in rounds[0][setup]))


def uploads_ratios(rounds: list[Round], probe: str, key: str) -> list[float]:
    """The rival's wait divided by ours, in each round."""
    return [it[RIVALS]["uploads"]["probes"][probe][key] / it[OURS]["uploads"]["probes"][probe][key] for it in rounds]


def headline_row(facts: dict[str, Any]) -> list[str]:
    """The last row of the table in README.md. Both sides have one disk."""
    rounds = facts["rounds"]
    ours, theirs = ("{:.1f} ms, {:.0f} ms".format(*latency(rounds, setup, "uploads", "kv")) for setup in (OURS, RIVALS))
    speeds = (f"**{median(uploads_ratios(rounds, 'kv', key)):.2f}**" for key in ("p50_ms", "p99_ms"))
    rival = f"{facts['rivals'].partition(',')[0]} beside MinIO, at the same upload rate: {theirs}"
    return ["latency of an etcd put beside S3 uploads: median, p99", ours, rival, ", ".join(speeds), ""]


def ratios(rounds: list[Round]) -> str:
    body = ([PROBES[probe], *(spread(uploads_ratios(rounds, probe, key)) for key in ("p50_ms", "p99_ms"))] for probe in ("kv", "redis", "s3"))
    return table(["the rival's wait over ours, beside uploads", "p50", "p99"], body)


def part(facts: dict[str, Any]) -> str:
    rounds = facts["rounds"]
    run = f"Measured in {len(rounds)} rounds of {facts['seconds']} s on {facts['machine']},\nwith {facts['quorate']}, {facts['rivals']}."
    return f"{waits(rounds)}\n\n{ratios(rounds)}\n\n{run}"


def plot(rounds: list[Round]) -> str:
    def x(ms: float) -> float:
        return round(LEFT + DECADE * min(max(math.log10(ms), 0), DECADES), 1)

    bars, top = [], 34
    for probe in ("zk", "kv", "redis", "s3"):
        bars.append(f'<text x="{LEFT - 8}" y="{top + 11}" text-anchor="end">{PROBES[probe]}</text>')
        for setup, colour in COLOURS.items():
            if seen := latency(rounds, setup, "uploads", probe):
                p50, p99 = seen
                bars.append(f'<rect x="{LEFT}" y="{top}" width="{x(p99) - LEFT:.1f}" height="{BAR}" fill="{colour}" opacity="0.35"/>')
                bars.append(f'<rect x="{LEFT}" y="{top}" width="{x(p50) - LEFT:.1f}" height="{BAR}" fill="{colour}"/>')
                bars.append(f'<text x="{x(p99) + 5}" y="{top + 11}">{p50:.0f} / {p99:.0f}</text>')
                top += BAR + 2
        top += 12
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {LEFT + DECADES * DECADE + 70} {top + 44}" font-family="sans-serif" font-size="11">',
        '<rect width="100%" height="100%" fill="#fff"/>',
        f'<text x="{LEFT}" y="16" font-size="12">Small requests beside uploads: median (dark) and p99 (light), in ms</text>',
    ]
    for ms in (10**power for power in range(DECADES + 1)):
        parts += [f'<path d="M{x(ms)} 28 V{top - 6}" stroke="#ddd"/>', f'<text x="{x(ms)}" y="{top + 8}" text-anchor="middle">{ms:,}</text>']
    for left, (setup, colour) in zip((LEFT, LEFT + 90, LEFT + 320), COLOURS.items(), strict=True):
        parts += [f'<rect x="{left}" y="{top + 22}" width="10" height="10" fill="{colour}"/>', f'<text x="{left + 15}" y="{top + 31}">{setup}</text>']
    return "\n".join([*parts, *bars, "</svg>", ""])
