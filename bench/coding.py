#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""What erasure coding saves and costs, on seven hosts with TLS, beside MinIO with the same layout of 4+2.

    coding.py --quorate target/release/quorate [--rounds 5] [--megabytes 1024]
"""

import argparse
import contextlib
import json
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.files.chunks import chunk_files, space, wait_for_layout, wait_for_replicas
from tests.harness import MIB, ROOT, Cluster, faults, verdict, wait_until

from . import production, s3_systems
from .credentials import USER
from .generators import CURL, MB, cpu_seconds, run
from .s3_systems import BUCKET, Store

LARGE = 64 * MIB
SIZES = {"4 KiB": 4096, "1 MiB": MIB, "64 MiB": LARGE}
OBJECTS_MAX = 10_000
# A GET reads this many objects, so that some of them lack each kind of fragment.
READ_OBJECTS = 6


def row(title: str, ours: str, theirs: str = "") -> None:
    print(f"| {title} | {ours} | {theirs} |", flush=True)


def summary(ratios: list[float]) -> str:
    return f"**{statistics.median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})"


def disk_bytes(paths: Iterable[Path]) -> int:
    """What the file system has allocated, including directories."""
    return sum(512 * it.lstat().st_blocks for it in paths)


def put(store: Store, prefix: str, size: int, count: int) -> None:
    with tempfile.NamedTemporaryFile(buffering=0) as file, ThreadPoolExecutor(4) as pool:
        file.write(os.urandom(size))

        def send(first: int) -> None:
            run(*CURL, *store.credentials.signature_flags(), "-T", file.name, store.url(f"/{prefix}/[{first}-{first + count // 2 - 1}]"))

        list(pool.map(send, (0, count // 2)))


def get_rate(store: Store, prefix: str) -> float:
    """One client's MB a second."""
    url = store.url(f"/{prefix}/[0-{READ_OBJECTS - 1}]")
    lines = run(*CURL, *store.credentials.signature_flags(), "-w", "%{size_download} %{time_total}\n", "-o", os.devnull, url).splitlines()
    assert [int(it.split()[0]) for it in lines] == [LARGE] * READ_OBJECTS, lines
    return LARGE * READ_OBJECTS / MB / sum(float(it.split()[1]) for it in lines)


@contextlib.contextmanager
def seven_hosts(binary: Path) -> Iterator[tuple[Cluster, Store]]:
    """Five voters and two workers, which is enough for the layout 4+2."""
    with Cluster(5, 2, binary=binary, hosts=False, on_disk=True, compare_digests=False, prepare=production.listen_on_loopback) as cluster:
        wait_for_replicas(cluster)
        cluster.add_user(USER, *production.GRANTS)
        store = s3_systems.of(cluster)
        run(*CURL, *store.credentials.signature_flags(), "-X", "PUT", store.url(""))
        yield cluster, store


@contextlib.contextmanager
def minio_with_two_parities(options: argparse.Namespace) -> Iterator[Store]:
    os.environ["PARITY"] = "2"
    with s3_systems.rival(options, "MinIO") as store:
        run(*CURL, *store.credentials.signature_flags(), "-X", "PUT", store.url(""))
        yield store


@contextlib.contextmanager
def coding(cluster: Cluster) -> Iterator[None]:
    """Chunks that are written afterwards stay copies."""
    cluster.quorate("config set files.code_after_ms 0")
    yield
    cluster.quorate("config unset files.code_after_ms")


def convert_all(cluster: Cluster) -> None:
    with coding(cluster):
        # An idle chunk is closed after a minute.
        wait_until("no copies", lambda: (it := space(cluster))["used_bytes"] < 1.55 * it["stored_bytes"], 180)
        wait_for_layout(cluster, "4+2", 1.55)


class Bench:
    def __init__(self, options: argparse.Namespace, cluster: Cluster, store: Store, minio: Store) -> None:
        self.options, self.cluster, self.store, self.minio = options, cluster, store, minio
        self.drives = sorted(Path(f"/proc/{minio.pids[0]}/cwd").resolve().glob("data/drive*"))

    def convert_backlog(self, meanwhile: Callable[[], object] = lambda: time.sleep(0.5)) -> None:
        with coding(self.cluster):
            while space(self.cluster)["coding_bytes"]:
                meanwhile()

    def make_backlog(self, prefix: str) -> int:
        put(self.store, prefix, LARGE, self.options.megabytes * MIB // LARGE)
        os.sync()
        # The sweep counts a chunk in its second pass.
        time.sleep(4)
        return int(space(self.cluster)["coding_bytes"])

    def used(self) -> tuple[int, int]:
        """The bytes of Quorate's chunks, and of MinIO's drives."""
        chunks = disk_bytes(path for node in self.cluster for path in chunk_files(node))
        return chunks, disk_bytes(path for drive in self.drives for path in (drive / BUCKET).rglob("*"))

    def bytes_on_disk(self) -> None:
        for title, size in SIZES.items():
            count = min(OBJECTS_MAX, READ_OBJECTS * LARGE // size)
            before = self.used()
            for store in self.store, self.minio:
                put(store, str(size), size, count)
            convert_all(self.cluster)
            chunks, theirs = ((new - old) / size / count for old, new in zip(before, self.used(), strict=True))
            row(f"bytes on disk for each byte, objects of {title}", f"**{chunks:.2f}**", f"{theirs:.2f}")

    def reads(self, title: str) -> None:
        rounds = [get_rate(self.store, str(LARGE)) / get_rate(self.store, "copied") for _ in range(1 + self.options.rounds)]
        row(f"GET of 64 MiB{title}, against copied data", summary(rounds[1:]))

    def short_range(self) -> None:
        def read_bytes() -> list[float]:
            return [node.metrics()["quorate_fs_read_bytes_total"] for node in self.cluster]

        before = read_bytes()
        run(*CURL, *self.store.credentials.signature_flags(), "-r", "40000000-40004095", "-o", os.devnull, self.store.url(f"/{LARGE}/0"))
        wait_until("the metrics", lambda: read_bytes() != before)
        time.sleep(2)
        row("hosts that read for a range of 4 KiB", str(sum(old != new for old, new in zip(before, read_bytes(), strict=True))))

    @contextlib.contextmanager
    def two_away(self) -> Iterator[None]:
        self.cluster.quorate("config set files.dead_after_ms 1h")
        with faults.killed(*self.cluster.workers):
            yield
        wait_for_replicas(self.cluster)

    def cpu_of(self, work: Callable[[], object]) -> float:
        pids = production.pids(self.cluster)
        before = cpu_seconds(pids)["servers_cpu"]
        work()
        return cpu_seconds(pids)["servers_cpu"] - before

    def p99_ms(self) -> float:
        return float(json.loads(self.cluster.quorate("bench kv --clients 10 --rate 500 --duration 1 --warmup 0 --json"))["p99_ms"])

    def background_work(self, place: Path) -> None:
        backlog = self.make_backlog("timed")
        row("MB converted for each CPU second", f"**{backlog / MB / self.cpu_of(self.convert_backlog):.0f}**")
        self.make_backlog("beside")
        idle, converting, saving = [self.p99_ms() for _ in range(3)], list[float](), list[float]()
        self.convert_backlog(lambda: converting.append(self.p99_ms()))
        (place / "password").write_text("a-long-enough-password")
        self.cluster.quorate(f"backup schedule set --repository {place}/repository --password-file {place}/password")
        while not self.cluster.admin.json("backup schedule show")["runs"]:
            saving.append(self.p99_ms())
        row("p99 of etcd's writes: alone; beside conversion; beside a backup, ms", "; ".join(f"{statistics.median(it):.1f}" for it in (idle, converting, saving)))

    def rebuild(self) -> None:
        node = self.cluster.workers[0]
        lost = sum(it.stat().st_size for it in chunk_files(node))
        self.cluster.quorate("config set files.dead_after_ms 5s")
        with faults.killed(node):
            wait_until("the repair", lambda: "Repair:" in self.cluster.admin.run("quorate fs health").stdout)
            row("MB of a lost host rebuilt for each CPU second", f"**{lost / MB / self.cpu_of(lambda: wait_for_replicas(self.cluster, 600)):.0f}**")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True, type=Path)
    parser.add_argument("--rivals", default=ROOT / "bench/rivals")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--megabytes", type=int, default=1024, help="how much is converted at once")
    options = parser.parse_args()
    with minio_with_two_parities(options) as minio, seven_hosts(options.quorate.resolve()) as (cluster, store), tempfile.TemporaryDirectory() as place:
        bench = Bench(options, cluster, store, minio)
        print(f"| | Quorate | {minio.version} |\n| --- | --: | --: |")
        bench.bytes_on_disk()
        put(bench.store, "copied", LARGE, READ_OBJECTS)
        bench.reads("")
        bench.short_range()
        with bench.two_away():
            bench.reads(" with two hosts away")
        bench.background_work(Path(place))
        bench.rebuild()


if __name__ == "__main__":
    with verdict.judged():
        main()
