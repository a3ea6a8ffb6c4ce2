"""Draws the results of `workers.py`: three panels, each with the measured rate and the limit of the caps."""

from . import charts

PANELS = {"read": "(a) Reads, MB/s", "write": "(b) Writes, MB/s", "append": "(c) Record appends to one file, MB/s"}


def plot(rows: list[dict[str, float]]) -> str:
    panels, workers = charts.panels(list(PANELS.values())), [row["workers"] for row in rows]
    for axes, name in zip(panels, PANELS, strict=True):
        axes.plot(workers, [row[f"{name}_limit"] for row in rows], "--", color=charts.GREY, label="limit of the network caps")
        axes.plot(workers, [row[name] for row in rows], "o-", label="measured")
        axes.set(xlabel="workers", xticks=workers, xlim=(0, None), ylim=(0, None))
    panels[0].legend()
    return charts.svg(panels[0])
