"""The table and the plot of `bench/compare redis`."""

import argparse
import statistics
from collections.abc import Sequence

from . import charts, report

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


def plot(rounds: Rounds, rates: Sequence[int]) -> str:
    panels = charts.panels(["Reads per second", "Reads per CPU second of the busiest node"])
    for axes, figure in zip(panels, ("reads", "capacity"), strict=True):
        for where, label in (("all", "at all nodes"), ("tail", "at the tail only")):
            axes.plot(rates, [median(rounds, f"{where} {figure} {rate}") for rate in rates], "o-", label=label)
        axes.set(xlabel="writes per second", ylim=(0, None))
        axes.yaxis.set_major_formatter("{x:,.0f}")
        axes.legend()
    return charts.svg(panels[0])
