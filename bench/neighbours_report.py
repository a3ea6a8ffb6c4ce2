"""The table and the plot of `neighbours.py`. Every figure is the median over the rounds."""

from statistics import median
from typing import Any

from . import charts
from .headline_report import rounded, spread, table

# The neighbour's `mb_per_second`, and the latencies of the `probes`.
Result = dict[str, Any]
# By set-up and neighbour.
Round = dict[str, dict[str, Result]]
OURS, APART, RIVALS = "Quorate", "Quorate, logs on their own device", "etcd, Redis and MinIO"
PROBES = {"zk": "ZooKeeper write", "kv": "etcd put", "redis": "Redis SET", "s3": "small S3 GET", "disk": "plain `fdatasync`"}
COLOURS = {OURS: charts.BLUE, APART: charts.LIGHT_BLUE, RIVALS: charts.GREY}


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
    run = f"Measured in {len(rounds)} rounds of {facts['seconds']} s, against {facts['rivals']}."
    return f"{waits(rounds)}\n\n{ratios(rounds)}\n\n{run}"


def plot(rounds: list[Round]) -> str:
    [axes] = charts.panels(["Small requests beside uploads: median (dark) and p99 (light), in ms"], width=7.5, height=3.4)
    probes = ("zk", "kv", "redis", "s3")
    for number, (setup, colour) in enumerate(COLOURS.items()):
        bars = {row + (number - 1) * 0.28: seen for row, probe in enumerate(probes) if (seen := latency(rounds, setup, "uploads", probe))}
        light = axes.barh(list(bars), [p99 for _, p99 in bars.values()], 0.25, color=colour, alpha=0.35)
        axes.barh(list(bars), [p50 for p50, _ in bars.values()], 0.25, color=colour, label=setup)
        axes.bar_label(light, [f"{p50:.0f} / {p99:.0f}" for p50, p99 in bars.values()], padding=4)
    axes.set(xscale="log", xlim=(1, None), yticks=range(len(probes)), yticklabels=[PROBES[it] for it in probes], yinverted=True)
    axes.xaxis.set_major_formatter("{x:,.0f}")
    axes.figure.legend(loc="outside lower center", ncols=len(COLOURS))
    return charts.svg(axes)
