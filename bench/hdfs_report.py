"""The table and the plot of `bench/compare hdfs`."""

from . import charts, report
from .redis_report import Rounds, median, ratio

# The row of hdfs_compare.py, the figure's name, the rival and the title.
COMPARED = (
    ("speed", "put", "HDFS", "writing a large file, MB/s"),
    ("speed", "put", "plain copies", "the same"),
    ("speed", "get", "HDFS", "reading it, MB/s"),
    ("speed", "cpu", "HDFS", "CPU seconds per GiB written and read"),
    ("speed", "create", "HDFS", "new 1 KiB files/s, 16 clients"),
    ("small", "create", "SeaweedFS", "the same"),
    ("metadata", "stat", "HDFS", "GETFILESTATUS/s, 64 clients"),
    ("metadata", "mkdirs", "HDFS", "MKDIRS/s, 64 clients"),
    ("speed", "idle", "HDFS", "idle memory of all servers, MiB"),
)
# The rows without a ratio.
SENTENCES = {
    "failover": "When the masters' leader is killed, clients of another node see no error. "
    "Their slowest MKDIRS takes {mkdirs:.0f} ms, and their slowest CREATE {create:.0f} ms.",
    "growth": "With {files:,.0f} files of 1 KiB, a node uses at most {resident:.0f} MiB.",
    "namenode": "With {files:,.0f} empty files, the NameNode uses {resident:.0f} MiB (heap limit 512 MiB, retry cache off).",
    "huge": "Writing and reading a file of {gib:.3g} GiB takes at most {node:.0f} MiB on a node, and {client:.0f} MiB in `quorate fs put`.",
}


def table(rows: dict[str, Rounds], versions: str) -> str:
    lines = ["| load | Quorate | rival | Quorate / rival |", "| --- | --: | --: | --: |"]
    for row, name, rival, title in COMPARED:
        if rounds := rows.get(row):
            pair = f"quorate {name}", f"{rival.split()[0].lower()} {name}"
            ours, theirs = (report.figure(median(rounds, it)) for it in pair)
            lines.append(f"| {title} | {ours} | {rival}: {theirs} | {ratio(rounds, *pair)} |")
    lines.append("")
    lines += [f"- {text.format(**{name: median(rows[row], name) for name in rows[row][0]})}" for row, text in SENTENCES.items() if row in rows]
    return "\n".join([*lines, "", f"The rivals are {versions}.", ""])


def plot(seen: dict[str, float]) -> str:
    [axes] = charts.panels(["CPU microseconds of all nodes per operation, 16 clients"], width=5.5, height=3.4)
    sizes = [int(name.split()[1]) for name in seen if name.startswith("stat ")]
    for verb, label in {"create": "create 1 KiB", "open": "read 1 KiB", "stat": "status"}.items():
        costs = [seen[f"{verb} {size}"] for size in sizes]
        axes.plot(sizes, costs, "o-", label=label)
        for point in zip(sizes, costs, strict=True):
            axes.annotate(f"{point[1]:.0f}", point, (0, 4), textcoords="offset points", ha="center")
    axes.margins(y=0.15)
    charts.finish_sizes(axes, "files")
    return charts.svg(axes)
