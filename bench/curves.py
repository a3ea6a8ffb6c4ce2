#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures the cost per operation as the number of znodes, keys, sessions, watches and log entries grows.

    bench/curves                              all curves, to a million: about ten minutes
    bench/curves --curves keys --max 10000    one shorter curve

Three nodes with fsync serve the same open-loop rate at every size. Each point records their total CPU time per operation, p50 and p99
(medians of --repeat). The size axis is logarithmic. Writes curves.json and curves.svg to docs/performance/ (--out DIR).
"""

import argparse
import json
import math
import os
import statistics
import subprocess
import sys

from tests.harness import verdict

from . import setups
from .generators import run

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
COLOURS = ["#2b7a78", "#b23a48", "#3d5a98", "#8a6d1f"]


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default=os.path.join(ROOT, "target/release/quorate"), help="the binary (cargo build --release)")
    parser.add_argument("--curves", default=",".join(CURVES), help="which, by name (default: all)")
    parser.add_argument("--max", type=int, default=1_000_000, help="how far (default 1,000,000)")
    parser.add_argument("--rate", type=int, default=4000, help="operations a second (default 4,000)")
    parser.add_argument("--seconds", type=int, default=3, help="how long each point is measured (default 3)")
    parser.add_argument("--repeat", type=int, default=3, help="how often (default 3)")
    parser.add_argument("--out", default=os.path.join(ROOT, "docs/performance"), help="where the results and the plot go")
    return parser.parse_args()


def bench(cluster, load, *words):
    """The command of a load."""
    return [cluster.binary, "bench", load, *map(str, words), "--servers", cluster.addresses("zookeeper" if load == "zk" else "etcd"), "--json"]


def steady(options, cluster, *words):
    flags = ["--rate", options.rate, "--seconds", options.seconds, "--warmup", 1, "--pids", ",".join(str(node.pid) for node in cluster)]
    return json.loads(run(*bench(cluster, *words, *flags)))


def point(options, cluster, *words):
    return medians([steady(options, cluster, *words) for _ in range(options.repeat)])


def medians(seen):
    """Server CPU microseconds per operation, and p50 and p99 in milliseconds."""
    costs = [1e6 * s["servers_cpu_seconds"] / s["operations"] for s in seen]
    return {"cpu_us": statistics.median(costs), **{name: statistics.median(s[name] for s in seen) for name in ("p50_ms", "p99_ms")}}


def sizes(first, last):
    """Powers of ten."""
    found = [first]
    while found[-1] * 10 <= last:
        found.append(found[-1] * 10)
    return found


def entries(service, thing, write, read):
    """Reads and writes of randomly chosen 100-byte entries."""

    def fresh_run(options, words):
        """A load first writes all entries. On one cluster, their old revisions would pile up."""
        with setups.up(options.quorate) as cluster:
            return steady(options, cluster, service, *words)

    def curve(options):
        lines = {write: [], read: []}
        for size in sizes(1000, options.max):
            for name, reads in [(write, 0), (read, 100)]:
                words = ["--clients", 8, "--size", 100, "--reads", reads, "--keys", size]
                lines[name].append((size, medians([fresh_run(options, words) for _ in range(options.repeat)])))
                say(thing, name, lines[name][-1])
        return lines

    return thing, curve


def sessions(options):
    lines = {"setData": []}
    with setups.up(options.quorate) as cluster:
        for size in sizes(100, min(options.max, 10_000)):
            lines["setData"].append((size, point(options, cluster, "zk", "--clients", size)))
            say("sessions", "setData", lines["setData"][-1])
    return lines


def watches(options):
    """Writes to unwatched keys, as the number of watches on another key grows."""
    lines = {"put": []}
    with setups.up(options.quorate) as cluster:
        for size in sizes(100, min(options.max, 10_000)):
            seconds = (options.seconds + 2) * options.repeat + 5
            watching = subprocess.Popen(bench(cluster, "watch", "--watchers", size, "--writes", 1, "--seconds", seconds), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            lines["put"].append((size, point(options, cluster, "kv", "--clients", 8, "--size", 100)))
            watching.terminate()
            watching.wait(timeout=60)
            say("watches", "put", lines["put"][-1])
    return lines


def log_length(options):
    """Writes to 1,000 keys, as the log grows."""
    lines, written = {"put": []}, 0
    with setups.up(options.quorate) as cluster:
        for size in sizes(1000, options.max):
            if written > size:
                continue  # the log already exceeds this size
            while written < size:
                # Overwrite the same keys, so that the log grows but the key count does not.
                seen = json.loads(run(*bench(cluster, "kv", "--clients", 8, "--in-flight", 16, "--size", 100, "--warmup", 0, "--seconds", 2)))
                written += seen["operations"]
            lines["put"].append((written, point(options, cluster, "kv", "--clients", 8, "--size", 100)))
            written += options.rate * (options.seconds + 1) * options.repeat
            say("entries of the log", "put", lines["put"][-1])
    return lines


CURVES = {
    "znodes": entries("zk", "znodes", "setData", "getData"),
    "keys": entries("kv", "keys", "put", "get"),
    "sessions": ("sessions", sessions),
    "watches": ("watches of another key", watches),
    "log": ("entries of the log", log_length),
}


def say(thing, name, point):
    size, seen = point
    print("  %-24s %-8s %9d: %6.1f us, p50 %.2f ms, p99 %.2f ms" % (thing, name, size, seen["cpu_us"], seen["p50_ms"], seen["p99_ms"]), file=sys.stderr, flush=True)


def plot(curves):
    """A small plot for each curve, side by side, all on the same axes."""
    top = max(seen["cpu_us"] for lines in curves.values() for line in lines.values() for _, seen in line) * 1.15
    width, height, left, gap = 210, 180, 46, 34
    out = ['<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="11">' % (left + (width + gap) * len(curves), height + 78),
           '<rect width="100%" height="100%" fill="#fff"/>']
    for number, (thing, lines) in enumerate(curves.items()):
        x0, y0 = left + number * (width + gap), 30
        most = max(size for line in lines.values() for size, _ in line)
        least = min(size for line in lines.values() for size, _ in line)
        span = math.log10(most / least) or 1

        def at(size, value, x0=x0, least=least, span=span):
            return x0 + (math.log10(size) - math.log10(least)) / span * (width - 20), y0 + height * (1 - value / top)

        out.append('<text x="%d" y="18" font-size="12">%s</text>' % (x0, thing))
        out.append('<path d="M%d %d V%d H%d" fill="none" stroke="#888"/>' % (x0, y0, y0 + height, x0 + width - 10))
        for tick in range(0, int(top) + 1, max(int(top / 4) // 5 * 5, 5)):
            y = at(least, tick)[1]
            out.append('<text x="%d" y="%.1f" text-anchor="end">%d</text>' % (x0 - 4, y + 4, tick))
        for size in (size for size in sizes(1, most) if size >= least):
            out.append('<text x="%.1f" y="%d" text-anchor="middle">%s</text>' % (at(size, 0)[0], y0 + height + 14, "{:,}".format(size)))
        for colour, (name, line) in zip(COLOURS, lines.items()):
            points = [at(size, seen["cpu_us"]) for size, seen in line]
            out.append('<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>' % (" ".join("%.1f,%.1f" % p for p in points), colour))
            out += ['<circle cx="%.1f" cy="%.1f" r="3" fill="%s"/>' % (*p, colour) for p in points]
            out.append('<text x="%.1f" y="%.1f" text-anchor="end" fill="%s">%s</text>' % (points[-1][0], points[-1][1] - 7, colour, name))
    out.append('<text x="%d" y="%d">total server CPU microseconds per operation</text>' % (left, height + 66))
    return "\n".join(out + ["</svg>", ""])


def main():
    options = arguments()
    unknown = set(options.curves.split(",")) - set(CURVES)
    if unknown:
        sys.exit("curves: no curve %s; there are: %s" % (min(unknown), ", ".join(CURVES)))
    curves = {}
    for name in options.curves.split(","):
        thing, curve = CURVES[name]
        curves[thing] = curve(options)
    for ending, text in [("json", json.dumps(curves, indent=1) + "\n"), ("svg", plot(curves))]:
        with open(os.path.join(options.out, "curves." + ending), "w") as file:
            file.write(text)


if __name__ == "__main__":
    with verdict.judged():
        main()
