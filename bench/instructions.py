#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Counts user-space instructions and system calls per request, and instructions per microbenchmark, with callgrind. The counts do not depend on machine speed.

    bench/instructions                     counts, and compares with the committed baseline (warns from +10 % on)
    bench/instructions --save              saves a new baseline
    bench/instructions --loads put,get     selected loads, or microbenchmarks from crates/server/benches/hot.rs

It also reports each load's context switches per request, on three nodes without valgrind. Those depend on the machine, so they have no baseline.
Valgrind slows the server about fifty times, so it batches requests as if saturated. Compare the counts only with each other.
--out keeps each load's profile for callgrind_annotate.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from tests.harness import verdict

from . import setups
from .generators import family, run

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
BASELINE = os.path.join(ROOT, "docs/performance/instructions.json")
RATIO_MAX = 1.10
LOADS = {
    "set": ["zk", "--clients", "8", "--in-flight", "16"],
    "get-data": ["zk", "--clients", "8", "--in-flight", "16", "--reads", "100"],
    "put": ["kv", "--clients", "32"],
    "get": ["kv", "--clients", "32", "--reads", "100"],
    "get-serializable": ["kv", "--clients", "32", "--reads", "100", "--serializable"],
    "s3-get": ["s3", "--clients", "16", "--reads", "100"],
}
PORTS = {"zk": "zookeeper", "kv": "etcd", "s3": "s3"}

PARTS = ["http2-call", "tree-set", "store-put", "store-range"]
PART_TIMES = 20_000


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default=os.path.join(ROOT, "target/release/quorate"), help="the binary (cargo build --release)")
    parser.add_argument("--loads", default=",".join([*PARTS, *LOADS]), help="which parts and loads, by name")
    parser.add_argument("--seconds", type=int, default=5, help="how long each is counted (default 5)")
    parser.add_argument("--out", help="where the profiles go (default: nowhere)")
    parser.add_argument("--save", action="store_true", help="make this the baseline")
    return parser.parse_args()


def under_callgrind(quorate):
    """One node, with counting enabled on demand."""
    cluster = setups.up(quorate, 1)
    valgrind = ["valgrind", "--tool=callgrind", "--trace-children=yes", "--instr-atstart=no", "--collect-systime=yes", f"--callgrind-out-file={cluster.dir}/profile.%p"]
    cluster.command = [*valgrind, str(cluster.binary), "up", "--nodes", "1", "--dir", str(cluster.data_dir), "--port-offset", str(cluster.port_offset)]
    return cluster


def count_load(node, name, seconds):
    """Instructions and system calls per request, by their names in the baseline, and the profile. Subtracting a short run from a long one cancels out the setup cost."""
    send(node, name, 1, "--fill" if name == "s3-get" else "")  # warm up
    few, short, _ = counted(node, name, 1)
    many, long, profile = counted(node, name, 1 + seconds)
    each = ((more - less) / (many - few) for more, less in zip(long, short, strict=True))
    return dict(zip((name, f"{name}-calls"), each, strict=True)), profile


def counted(node, name, seconds):
    control(node, "--instr=on", "--zero")
    operations = send(node, name, seconds)
    control(node, f"--dump={name}", "--instr=off")
    newest = max(node.cluster.dir.glob(f"profile.{node.pid}.*"), key=os.path.getmtime)
    return operations, list(map(int, re.search(r"^(?:totals|summary): (\d+) (\d+)", newest.read_text(), re.MULTILINE).groups())), newest


def switches_of(pids: list[int]) -> int:
    """The context switches of all threads of these processes and their descendants."""
    threads = (status for pid in family(pids) for status in Path(f"/proc/{pid}/task").glob("*/status"))
    total = 0
    for status in threads:
        with contextlib.suppress(OSError):
            total += sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status.read_text())))
    return total


def report_switches(quorate: str, loads: list[str], seconds: int) -> None:
    """The clients use all nodes, because a follower's requests have the most hand-offs."""
    with setups.up(quorate) as cluster:
        pids = [node.pid for node in cluster]
        for name in loads:
            send(cluster[1], name, 1, "--fill" if name == "s3-get" else "")
            before = switches_of(pids)
            operations = send(cluster[1], name, seconds)
            print(f"{name + '-switches':24} {(switches_of(pids) - before) / operations:8.2f} context switches each", flush=True)


def send(node, name, seconds, flags=""):
    server = ",".join(it.address(PORTS[LOADS[name][0]]) for it in node.cluster)
    seen = node.cluster.admin.json(f"bench {' '.join(LOADS[name])} {flags} --servers {server} --duration {seconds} --warmup 0 --keys 200")
    assert not seen["errors"], seen
    return seen["operations"]


def control(node, *flags):
    for flag in flags:
        run("callgrind_control", flag, node.pid)
        time.sleep(0.5)


def compiled_parts():
    """The microbenchmarks' program."""
    # With `quorate` selected, the libraries get the binary's features, and are not compiled a second time.
    command = ["cargo", "bench", "-q", "-p", "quorate", "-p", "quorate-server", "--bench", "hot", "--no-run", "--message-format=json"]
    told = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    artifacts = [json.loads(line) for line in told.splitlines()]
    return next(a["executable"] for a in artifacts if a.get("executable") and a["target"]["name"] == "hot")


def count_part(program, name):
    """Instructions per iteration, from the difference between N and 2N iterations."""
    once, twice = (part_total(program, name, times) for times in (PART_TIMES, 2 * PART_TIMES))
    return (twice - once) / PART_TIMES


def part_total(program, name, times):
    command = ["valgrind", "--tool=callgrind", "--callgrind-out-file=/dev/null", program, name, str(times)]
    told = subprocess.run(command, capture_output=True, text=True, check=True, timeout=600).stderr
    return int(re.search(r"Collected : (\d+)", told).group(1))


def counts(options):
    """Names, and instructions for each."""
    names = options.loads.split(",")
    parts, loads = [name for name in names if name in PARTS], [name for name in names if name not in PARTS]
    program = compiled_parts() if parts else None
    for name in parts:
        yield name, count_part(program, name)
    if not loads:
        return
    with under_callgrind(options.quorate) as cluster:
        for name in loads:
            found, profile = count_load(cluster[1], name, options.seconds)
            if options.out:
                os.makedirs(options.out, exist_ok=True)
                shutil.move(profile, os.path.join(options.out, name + ".callgrind"))
            yield from found.items()


def main():
    options = arguments()
    with open(BASELINE) as file:
        baseline = json.load(file)
    counted, worse = {}, []
    for name, count in counts(options):
        counted[name], before = count, baseline.get(name)
        print("%-24s %s each%s" % (
            name, "%8.2f system calls" % count if name.endswith("-calls") else "%8.0f instructions" % count, "" if before is None else ", %+.1f %% against the baseline" % (100 * (count / before - 1))), flush=True)
        if before is not None and count > before * RATIO_MAX:
            worse.append(name)
    if loads := [name for name in options.loads.split(",") if name in LOADS]:
        report_switches(options.quorate, loads, options.seconds)
    if options.save:
        baseline.update({name: round(count, 2 if name.endswith("-calls") else None) for name, count in counted.items()})
        with open(BASELINE, "w") as file:
            json.dump(baseline, file, indent=1, sort_keys=True)
            file.write("\n")
    elif worse:
        print("warning: more than %d %% above the baseline: %s" % (round(100 * (RATIO_MAX - 1)), ", ".join(worse)))


if __name__ == "__main__":
    with verdict.judged():
        main()
