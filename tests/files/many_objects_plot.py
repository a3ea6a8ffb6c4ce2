"""Draws the results of `test_many_objects.py`: memory, rates and restart time against the number of objects."""

from bench import charts

# Each line has a key, a label and a unit.
PANELS: dict[str, list[tuple[str, str, float]]] = {
    "(a) A voter's memory and disk, MB": [
        ("anonymous_peak_bytes", "anonymous memory, peak", 1e6), ("cgroup_peak_bytes", "with the page cache, peak", 1e6), ("pages_bytes", "page files", 1e6),
    ],
    "(b) Random keys, a second": [("put", "PUT", 1), ("get", "GET", 1), ("list", "listed keys, in tens", 10)],
    "(c) Restart, seconds": [("restart_s", "from the start to the first read", 1)],
}


def plot(rows: list[dict[str, float]]) -> str:
    panels = charts.panels(list(PANELS), height=3.5)
    for axes, lines in zip(panels, PANELS.values(), strict=True):
        for key, label, unit in lines:
            if any(row[key] for row in rows):
                axes.plot([row["objects"] for row in rows], [row[key] / unit for row in rows], "o-", label=label)
        charts.finish_sizes(axes, "objects")
    return charts.svg(panels[0])
