"""`bench/compare s3`: PUT and GET against MinIO, Garage and SeaweedFS, and the cost of many objects."""

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / "interop" / folder) for folder in ("harness", "s3")]
import report
from cluster import QuorateCluster, wait_until
from rivals import exported, rival

RIVALS = ["MinIO", "Garage", "SeaweedFS"]
LARGE_MB = 64
SMALL, LARGE = "--clients 16 --keys 300", f"--size {LARGE_MB}000000 --keys 1"
# The generator's options, and the unit of one operation.
ROWS = {
    "PUT of 1 KiB, 16 clients, a second": (SMALL, 1),
    "GET of them": (f"{SMALL} --reads 100 --fill", 1),
    f"PUT of {LARGE_MB} MB, one client, MB/s": (LARGE, LARGE_MB),
    "GET of it": (f"{LARGE} --reads 100", LARGE_MB),
}
Server = dict[str, str]


@contextmanager
def ours(binary: str) -> Iterator[Server]:
    with QuorateCluster(binary) as cluster:
        endpoints = " ".join(f"http://{node['s3']}" for node in cluster.members().values())
        yield exported(Path(cluster.data, "s3.env")) | {"S3_ENDPOINTS": endpoints, "NODE_PID": str(cluster.pid(1))}


def rate(binary: str, server: Server, options: str) -> float:
    command = [binary, "bench", "s3", "--json", "--warmup", "1", "--servers", server["S3_ENDPOINTS"].replace(" ", ","), *options.split()]
    # A rival may fail some requests, which are printed and not counted. Quorate must fail none.
    done = subprocess.run(command, env=server, stdout=subprocess.PIPE, timeout=1800, check="NODE_PID" in server)
    return float(json.loads(done.stdout)["operations_per_second"]) if done.stdout else 0


def measure(options: argparse.Namespace, name: str) -> dict[str, float]:
    os.sync()
    with rival(Path(options.rivals, "s3", f"{name.lower()}.sh")) if name in RIVALS else ours(options.quorate) as server:
        # SeaweedFS fails requests until it has created its volumes.
        wait_until(f"{name}'s first objects", lambda: rate(options.quorate, server, f"{SMALL} --seconds 1"), 120)
        rates = {row: unit * rate(options.quorate, server, f"{load} --seconds {options.seconds}") for row, (load, unit) in ROWS.items()}
    print(name, rates, file=sys.stderr, flush=True)
    return rates


def page_ms(url: str) -> float:
    began = time.monotonic()
    with urllib.request.urlopen(url, timeout=60) as reply:
        assert reply.read().count(b"<Key>") == 1000
    return 1000 * (time.monotonic() - began)


def many_objects(binary: str, most: int) -> str:
    with ours(binary) as server:
        pages, resident = [], []
        for count in (10_000, most):
            bucket = f"{server['AWS_ENDPOINT_URL']}/objects-{count}"
            key = f"{server['AWS_ACCESS_KEY_ID']}:{server['AWS_SECRET_ACCESS_KEY']}"
            headers = ["-H", "x-amz-acl: public-read", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]
            subprocess.run(["curl", "-fsSXPUT", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", key, *headers, bucket], check=True)
            rate(binary, server, f"--bucket objects-{count} --keys {count} --size 16 --fill --clients 200 --reads 100 --seconds 1")
            resident.append(int(Path(f"/proc/{server['NODE_PID']}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE"))
            pages.append(statistics.median(page_ms(f"{bucket}?list-type=2&start-after=quorate-bench/{count // 2:08}") for _ in range(200)))
    return (f"A page of 1,000 keys takes {pages[0]:.1f} ms with 10,000 objects, and {pages[1]:.1f} ms with {most:,} (medians of 200). "
            f"Each small object adds {(resident[1] - resident[0]) / most:.0f} bytes to a voter's resident memory.")


def compare(options: argparse.Namespace) -> None:
    names = ["Quorate", *RIVALS]
    rounds = [{name: measure(options, name) for name in names} for _ in range(options.rounds)]
    lines = [
        "# Compared with MinIO, Garage and SeaweedFS\n",
        f"`bench/compare s3 --seconds {options.seconds} --rounds {options.rounds}` on {os.cpu_count()} cores of an {report.cpu()}.",
        f"Quorate has the profile `{Path(options.quorate).parent.name}`, and the load comes from `quorate bench s3`.",
        "Quorate, Garage and SeaweedFS keep three copies on three servers. MinIO is one process with six drives, and writes two thirds as many bytes.",
        f"A round completes only a few large PUTs, so that row has steps of {LARGE_MB / options.seconds:.0f} MB/s. Failed requests are not counted.",
        "After each rival's figure comes Quorate's [ratio](README.md#ratios) to it, with the range over the rounds.\n",
        f"| work | {' | '.join(names)} |",
        "| --- |" + " --: |" * len(names),
    ]
    for row in ROWS:
        cells = {name: report.figure(statistics.median(it[name][row] for it in rounds)) for name in names}
        for name in RIVALS:
            cells[name] += "; " + report.pairs([it["Quorate"][row] / it[name][row] for it in rounds if it[name][row]])
        lines.append(f"| {row} | {' | '.join(cells.values())} |")
    page = "\n".join([*lines, "", many_objects(options.quorate, options.entries), ""])
    Path(options.out, "s3.md").write_text(page)
    print(page)
