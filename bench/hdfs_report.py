"""The table and the plot of `bench/compare hdfs`."""

from . import report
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
