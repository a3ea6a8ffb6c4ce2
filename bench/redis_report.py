"""The table and the plot of `bench/compare redis`."""

import argparse
import statistics
from collections.abc import Sequence

from . import report

Rounds = list[dict[str, float]]


def median(rounds: Rounds, name: str) -> float:
    return statistics.median(seen[name] for seen in rounds)


def ratio(rounds: Rounds, first: str, second: str) -> str:
    ratios = sorted(seen[first] / seen[second] for seen in rounds)
    return f"**{statistics.median(ratios):.2f}** ({ratios[0]:.2f}–{ratios[-1]:.2f})"


def table(rounds: Rounds, versions: list[str], options: argparse.Namespace) -> str:
    loads = (("SET/s, `always`", "always"), ("SET/s, `memory`", "memory"), ("GET/s", "get"))
    titles = {f"{name} {depth}": f"{title}, pipeline {depth}" for title, name in loads for depth in (1, 32)}
    titles["resident"] = f"largest process with {options.entries:,} keys, MiB"
    rivals = dict(zip(("redis", "valkey"), versions, strict=False))
    lines = [f"| load | Quorate | {' | '.join(f'{name.title()} {version}' for name, version in rivals.items())} |", "| --- | --: |" + " --: |" * len(rivals)]
    for name, title in titles.items():
        cells = (f"{report.figure(median(rounds, f'{it} {name}'))}; {ratio(rounds, f'quorate {name}', f'{it} {name}')}" for it in rivals)
        lines.append(f"| {title} | {report.figure(median(rounds, f'quorate {name}'))} | {' | '.join(cells)} |")
    alone, beside = (report.figure(median(rounds, f"zookeeper {it}")) for it in ("alone", "beside"))
    return "\n".join(lines) + f"""

Beside `redis-benchmark`, the p99 of 1,000 ZooKeeper writes a second goes from {alone} to {beside} ms, \
with {sum(seen["elections"] for seen in rounds):.0f} elections.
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
