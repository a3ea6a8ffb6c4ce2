#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures how long small requests wait beside bulk work. The rivals are etcd and Redis beside MinIO, with uploads at our rate.

    neighbours.py --quorate target/release/quorate --out FOLDER

It prints a table, and writes neighbours.json and neighbours.svg. docs/performance/neighbours.md has the method.
"""

import argparse
import base64
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median, quantiles
from typing import Any

from tests.harness import MIB, Cluster, verdict

from . import neighbours_report, production, redis_systems, s3_systems, setups, systems
from .generators import MB, Target
from .neighbours_report import APART, OURS, RIVALS, Result, Round

Options = argparse.Namespace
# It does bulk work for about the given seconds, and returns its MB a second.
Neighbour = Callable[[int], float]
PROBE_RATE = 50
PROBES = {"zk": "zk", "kv": "kv", "redis": "redis", "s3": "s3 --reads 100 --keys 300"}
UPLOAD_BYTES = 16 * MIB
INPUT_MB = 200
# The probes connect and prepare their keys before the neighbour starts.
LEAD_S = 1


def bench(options: Options, target: Target, words: str, nice: int = 0) -> Any:
    flags = [*words.split(), "--servers", ",".join(target.addresses), "--json", *target.credentials.quorate_flags()]
    command = ["nice", f"-n{nice}", options.quorate, "bench", *flags]
    done = subprocess.run(command, env=target.credentials.environment(), capture_output=True, text=True, timeout=600, check=False)
    if not done.stdout:
        raise RuntimeError(f"quorate bench {words} failed: {done.stderr[-2000:]}")
    return json.loads(done.stdout.splitlines()[-1])


def plain_syncs(seconds: int) -> dict[str, float]:
    """The disk's own delay. One sync serves all that were due when it began, as in a group commit."""
    waits_ms, start, began, ended = [], time.monotonic() + LEAD_S, 0.0, 0.0
    with tempfile.TemporaryFile(buffering=0) as file:
        for due in (start + number / PROBE_RATE for number in range(seconds * PROBE_RATE)):
            if due > began:
                time.sleep(max(0, due - time.monotonic()))
                began = time.monotonic()
                file.write(bytes(100))
                os.fdatasync(file.fileno())
                ended = time.monotonic()
            waits_ms.append(1000 * (ended - due))
    return {"p50_ms": median(waits_ms), "p99_ms": quantiles(waits_ms, n=100, method="inclusive")[-1], "errors": 0}


def beside(options: Options, probes: dict[str, Target], neighbour: Neighbour) -> Result:
    os.sync()
    timing = f"--clients 2 --rate {PROBE_RATE} --warmup {LEAD_S} --duration {options.seconds}"
    with ThreadPoolExecutor(len(probes) + 1) as pool:
        running = {name: pool.submit(bench, options, target, f"{PROBES[name]} {timing}") for name, target in probes.items()}
        running["disk"] = pool.submit(plain_syncs, options.seconds)
        time.sleep(LEAD_S)
        rate = neighbour(options.seconds)
    waits = {name: {key: it.result()[key] for key in ("p50_ms", "p99_ms", "errors")} for name, it in running.items()}
    return {"mb_per_second": rate, "probes": waits}


def nothing(_: int) -> float:
    return 0


def uploads(options: Options, store: Target, seconds: int, mb_per_second: float = 0) -> float:
    """The generator stands for other machines, so it has the lowest priority. A given rate is met by adjusting the objects' size."""
    count = max(1, round(mb_per_second * MB / UPLOAD_BYTES))
    size = round(mb_per_second * MB / count) or UPLOAD_BYTES
    pace = f"--rate {count}" if mb_per_second else ""
    seen = bench(options, store, f"s3 --clients 8 --size {size} --keys 100000 --warmup 0 --duration {seconds} {pace}", nice=19)
    assert not seen["errors"], seen
    return float(seen["operations_per_second"] * size / MB)


def repeated(work: Callable[[], object], seconds: int) -> float:
    began, runs = time.monotonic(), 0
    while time.monotonic() < began + seconds:
        work()
        runs += 1
    return runs * INPUT_MB / (time.monotonic() - began)


def move_bulk_data(cluster: Cluster, folder: Path) -> None:
    for node in cluster:
        node.kill()
    for node, name in itertools.product(cluster, ("files", "jobs")):
        (path := node.data_dir / name).mkdir(exist_ok=True)
        path.symlink_to(shutil.move(path, folder / f"{name}{node.id}"))
        if name == "files":
            (path / "chunks/use-this-disk").touch()
    production.revive(cluster)


def quorate(options: Options, is_apart: bool) -> dict[str, Result]:
    def back_up() -> None:
        with tempfile.TemporaryDirectory(dir=options.other_dir) as repository:
            cluster.quorate(f"backup --repository {repository}/it --password-file {options.dir}/password")

    def terms_and_chain() -> object:
        return [{name: it["term"] for name, it in node.groups().items() if name != "jobs"} for node in cluster], production.chain(cluster)

    numbers = itertools.count()
    with tempfile.TemporaryDirectory(dir=options.other_dir) as other, production.started(options.quorate) as cluster:
        if is_apart:
            move_bulk_data(cluster, Path(other))
        store = s3_systems.of(cluster)
        store.small(options.quorate)
        probes = {name: Target([production.address(it, name) for it in cluster.nodes[:2]], [], store.credentials) for name in PROBES}
        bench(options, probes["redis"], "redis --rate 10 --warmup 0 --duration 1")
        production.leader_first(cluster, "redis")
        cluster.quorate(f"fs put {options.dir}/records /records")
        neighbours: dict[str, Neighbour] = {
            "nothing": nothing,
            "a backup": partial(repeated, back_up),
            "a sort": partial(repeated, lambda: cluster.quorate(f"mr run sort --input /records --output /sorted{next(numbers)}")),
            "uploads": partial(uploads, options, store),
        }
        before = terms_and_chain()
        results = {name: beside(options, probes, neighbours[name]) for name in (["a sort", "uploads"] if is_apart else neighbours)}
        assert terms_and_chain() == before, "there was an election, or the chain has changed"
        assert not any(probe["errors"] for it in results.values() for probe in it["probes"].values()), results
        return results


@contextlib.contextmanager
def rival_servers(options: Options) -> Iterator[tuple[dict[str, Target], str]]:
    with (
        tempfile.TemporaryDirectory() as folder,
        systems.Etcd(options.quorate, options.rivals, folder).running() as etcd,
        redis_systems.redis(options) as redis,
        s3_systems.rival(options, "MinIO") as minio,
    ):
        minio.small(options.quorate)
        probes = {"kv": Target(etcd.hosts.split(",")[:2], [], etcd.credentials), "redis": Target(redis.addresses[:1], [], redis.credentials), "s3": minio}
        yield probes, f"{etcd.system.version()}, {redis_systems.version()} and {minio.version}"


def measure(options: Options) -> None:
    lines = bytearray(base64.b64encode(os.urandom(INPUT_MB * MB * 3 // 4)))
    lines[99::100] = b"\n" * (len(lines) // 100)
    Path(options.dir, "records").write_bytes(lines)
    Path(options.dir, "password").write_text(os.urandom(16).hex())
    rounds: list[Round] = []
    for _ in range(options.rounds):
        seen = {OURS: quorate(options, is_apart=False)}
        with rival_servers(options) as (probes, versions):
            at_our_rate = partial(uploads, options, probes["s3"], mb_per_second=seen[OURS]["uploads"]["mb_per_second"])
            seen[RIVALS] = {"nothing": beside(options, probes, nothing), "uploads": beside(options, probes, at_our_rate)}
        rounds.append(seen | {APART: quorate(options, is_apart=True)})
        print(neighbours_report.waits(rounds[-1:]), file=sys.stderr)
    facts = {"rivals": versions, "seconds": options.seconds, "rounds": rounds}
    (options.out / "neighbours.json").write_text(json.dumps(facts) + "\n")
    (options.out / "neighbours.svg").write_text(neighbours_report.plot(rounds))
    print(neighbours_report.part(facts))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=os.path.abspath, required=True)
    parser.add_argument("--out", type=lambda it: Path(it).resolve(), required=True)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=8, help="one measurement (default 8)")
    parser.add_argument("--dir", type=os.path.abspath, default=setups.temporary_folder_on_disk(), help="where the servers keep their data")
    parser.add_argument("--other-dir", type=os.path.abspath, default="/dev/shm", help="a folder on another device, with 5 GB free (default: in memory)")
    parser.set_defaults(rivals=Path(__file__).resolve().with_name("rivals"))
    options = parser.parse_args()
    options.out.mkdir(parents=True, exist_ok=True)
    # The namespaces have no network to fetch it from.
    s3_systems.install(options, "MinIO")
    with setups.namespaces(), tempfile.TemporaryDirectory(dir=options.dir) as options.dir:
        os.environ["TMPDIR"] = tempfile.tempdir = options.dir
        measure(options)


if __name__ == "__main__":
    with verdict.judged():
        main()
