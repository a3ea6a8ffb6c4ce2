#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures the cost per operation as the number of znodes, keys, sessions, watches and log entries grows.

    bench/curves                              all curves, to a million: about ten minutes
    bench/curves --curves keys --max 10000    one shorter curve

Three nodes with fsync serve the same open-loop rate at every size. Each point records their total CPU time per operation, p50 and p99
(medians of --repeat). The size axis is logarithmic. Writes curves.json and curves.svg to docs/performance/ (--out DIR).
"""

import argparse
import json
import os
import statistics
import subprocess
import sys

from tests.harness import verdict

from . import charts, setups
from .generators import run

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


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
    flags = ["--rate", options.rate, "--duration", options.seconds, "--warmup", 1, "--pids", ",".join(str(node.pid) for node in cluster)]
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
            watching = subprocess.Popen(bench(cluster, "watch", "--watchers", size, "--writes", 1, "--duration", seconds), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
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
                seen = json.loads(run(*bench(cluster, "kv", "--clients", 8, "--in-flight", 16, "--size", 100, "--warmup", 0, "--duration", 2)))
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
    """A small plot for each curve, side by side, all on the same vertical axis."""
    panels = charts.panels([""] * len(curves), width=1 + 1.9 * len(curves), height=3.3, share_y=True)
    for axes, lines in zip(panels, curves.values()):
        for name, line in lines.items():
            axes.plot([size for size, _ in line], [seen["cpu_us"] for _, seen in line], "o-", label=name)
    for axes, thing in zip(panels, curves):
        charts.finish_sizes(axes, thing)
    panels[0].set_ylabel("CPU µs of all servers per operation")
    return charts.svg(panels[0])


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
