"""`bench/compare hdfs`: three Quorate nodes against Apache HDFS and SeaweedFS, in turn.

--rows chooses among ROWS below. Results are saved after each row, and rows that are not chosen keep their saved results.
The rows `speed` and `huge` need disk space for 40 times --file-mib. HADOOP_LIB and WEED_BIN name rivals that are installed already.
"""

import argparse
import contextlib
import itertools
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from . import hdfs_report, jvm
from .credentials import USER
from .generators import run
from .hdfs_systems import HADOOP_LIB, MIB, WebHdfs, hdfs, install, memory_mib, quorate, seaweedfs
from .production import HOME
from .redis_compare import Results, finish

Options = argparse.Namespace
BLOCK = os.urandom(MIB)
CHUNK_MIB = 64
# The files that are created to measure each point of the plot.
SAMPLE = 1000


@contextlib.contextmanager
def local_file(options: Options, size: int) -> Iterator[str]:
    with tempfile.NamedTemporaryFile(dir=options.dir, buffering=0) as file:
        file.writelines(BLOCK[: size - at] for at in range(0, size, MIB))
        os.fsync(file.fileno())
        yield file.name


def put(servers: WebHdfs, source: str, path: str) -> float:
    location = servers.call("PUT", servers.url(path, "CREATE&noredirect=true"))["Location"]
    return float(servers.curl("-w", "%{time_total}", "-T", source, location))


def bulk(servers: WebHdfs, source: str, path: str) -> Results:
    size, before = os.path.getsize(source), sum(servers.cpu_seconds())
    writing = put(servers, source, path)
    # HDFS leaves its data in the page cache. Writing that back must not slow down the next measurement.
    os.sync()
    length, reading = servers.curl("-L", "-o", os.devnull, "-w", "%{size_download} %{time_total}", servers.url(path, "OPEN")).split()
    assert int(length) == size, f"{length} of {size} bytes came back"
    return {"put": size / 1e6 / writing, "get": size / 1e6 / float(reading), "cpu": (sum(servers.cpu_seconds()) - before) * (1 << 30) / size}


def plain_copies(folder: str, mib: int) -> float:
    """Writes three new files at once, syncs them, and returns the seconds."""
    began = time.monotonic()

    def copy(_: int) -> None:
        with tempfile.NamedTemporaryFile(dir=folder, buffering=0, delete=False) as file:
            for written in range(1, mib + 1):
                file.write(BLOCK)
                if written % CHUNK_MIB == 0 or written == mib:
                    os.fdatasync(file.fileno())

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(copy, range(3)))
    return time.monotonic() - began


def request_rates(options: Options, systems: dict[str, WebHdfs], verbs: list[str], clients: int) -> list[Results]:
    """All rounds use the same servers, because HDFS needs a long warm-up."""
    rounds: list[Results] = [{} for _ in range(options.rounds)]
    for verb in verbs:
        jvm.warm_up(systems["hdfs"].pids, partial(systems["hdfs"].load, verb, clients, "20s"))
        systems["quorate"].load(verb, clients, "1s")
        for seen, (name, servers) in itertools.product(rounds, systems.items()):
            seen[f"{name} {verb}"] = servers.load(verb, clients, f"{options.seconds}s")["ops/s"]
    return rounds


def speed(options: Options) -> list[Results]:
    with local_file(options, options.file_mib * MIB) as source, hdfs(options) as rival, quorate(options) as own:
        systems = {"quorate": own, "hdfs": rival}
        idle = {f"{name} idle": sum(map(memory_mib, servers.pids)) for name, servers in systems.items()}
        rounds = request_rates(options, systems, ["create"], 16)
        for number, servers in enumerate((rival, rival, rival, own)):
            bulk(servers, source, f"/warm-up-{number}")
        # Deleting the copies would delay the next round's syncs.
        with tempfile.TemporaryDirectory(dir=options.dir) as folder:
            for number, seen in enumerate(rounds):
                seen |= idle | {"plain put": options.file_mib * MIB / 1e6 / plain_copies(folder, options.file_mib)}
                for name, servers in systems.items():
                    seen |= {f"{name} {figure}": value for figure, value in bulk(servers, source, f"/large-{number}").items()}
    return rounds


def metadata(options: Options) -> list[Results]:
    with hdfs(options) as rival, quorate(options) as own:
        return request_rates(options, {"quorate": own, "hdfs": rival}, ["stat", "mkdirs"], 64)


def small(options: Options) -> Results:
    with quorate(options) as servers:
        servers.load("create", 16, "1s")
        seen = {"quorate create": servers.load("create", 16, f"{options.seconds}s")["ops/s"]}
    with local_file(options, 1024) as source, seaweedfs(options) as (filer, flags):
        # A new filer fails its first concurrent requests.
        upload = ["curl", "-sS", *flags, "--parallel", "--parallel-immediate", "--parallel-max", 16, "-H", "Expect:", "-T", source]
        run(*upload, f"{filer}/warm-up/[1-500]")
        began = time.monotonic()
        created = run(*upload, f"{filer}/[1-{options.seconds}]/[1-1000]").count('"size":1024')
        seen["seaweedfs create"] = created / (time.monotonic() - began)
    return seen


@contextlib.contextmanager
def repeating(work: Callable[[int], object]) -> Iterator[list[float]]:
    """Repeats `work` in the background. Yields the durations, which are complete after the block."""
    stop, durations = threading.Event(), list[float]()

    def repeat() -> None:
        while not stop.is_set():
            began = time.monotonic()
            work(len(durations))
            durations.append(time.monotonic() - began)

    with ThreadPoolExecutor(1) as pool:
        repeated = pool.submit(repeat)
        try:
            yield durations
        finally:
            stop.set()
        repeated.result()


def failover(options: Options) -> Results:
    """The clients use another node and never retry, so any error fails the row."""
    with (
        quorate(options) as servers,
        repeating(lambda i: servers.call("PUT", servers.url(f"/directories/{i}", "MKDIRS", 1))) as mkdirs,
        repeating(lambda i: servers.call("PUT", servers.url(f"/files/{i}", "CREATE&data=true", 1), BLOCK[:1024])) as creates,
    ):
        time.sleep(2)
        assert servers.cluster
        next(node for node in servers.cluster if node.pid == servers.pids[0]).kill()
        time.sleep(3)
    return {"mkdirs": 1000 * max(mkdirs), "create": 1000 * max(creates)}


def coordination(options: Options) -> Results:
    """The p99 of ZooKeeper writes beside uploads, for builds.py."""
    # Freeing the previous round's files delays every sync.
    os.sync()
    time.sleep(options.seconds)
    with (
        quorate(options) as servers,
        local_file(options, min(options.file_mib, 4 * CHUNK_MIB) * MIB) as source,
        repeating(lambda i: put(servers, source, f"/{i}")),
    ):
        return {"beside": float(finish(servers.start_load([servers.zookeeper], "--clients 4 --rate 1000", "zk"))["p99_ms"])}


def growth(options: Options) -> Results:
    seen, files = Results(), 0
    with quorate(options) as servers:
        for size in (10**power for power in range(3, len(str(options.entries)))):
            servers.load("create", 64, size - files)
            seen |= {"files": float(size), "resident": servers.resident_mib()}
            for verb, count in (("stat", 2000 * options.seconds), ("open", 2000 * options.seconds), ("create", SAMPLE)):
                seen[f"{verb} {size}"] = statistics.median(servers.load(verb, 16, count)["cpu_us"] for _ in range(3))
            files = size + 3 * SAMPLE
    return seen


def namenode(options: Options) -> Results:
    # The retry cache would hold every create for ten minutes.
    with hdfs(options, "dfs.namenode.enable.retrycache=false") as servers:
        java = ["java", f"-DHADOOP_USER_NAME={USER}", "-cp", f"{servers.folder}/conf:{HADOOP_LIB}/*"]
        run(*java, Path(__file__).with_name("EmptyFiles.java"), options.entries)
        return {"files": options.entries, "resident": memory_mib(servers.pids[0])}


def huge(options: Options) -> Results:
    """Streams one file in and out, in a single request each, and compares every byte."""
    mib = 10 * options.file_mib

    def blocks() -> Iterator[bytes]:
        return (i.to_bytes(8) + BLOCK[8:] for i in range(mib))

    with quorate(options) as servers:
        fs = [options.quorate, "fs", "--cluster", str(servers.credentials.folder)]
        with subprocess.Popen([*fs, "put", "-", f"{HOME}/huge"], stdin=subprocess.PIPE, stdout=sys.stderr) as writer:
            assert writer.stdin
            writer.stdin.writelines(blocks())
            client = memory_mib(writer.pid, "VmHWM")
        with subprocess.Popen([*fs, "cat", f"{HOME}/huge"], stdout=subprocess.PIPE) as reader:
            assert reader.stdout
            assert all(reader.stdout.read(MIB) == block for block in itertools.chain(blocks(), [b""])), "other bytes came back"
        return {"gib": mib / 1024, "client": client, "node": max(memory_mib(pid, "VmHWM") for pid in servers.pids)}


def repeated(row: Callable[[Options], Results]) -> Callable[[Options], list[Results]]:
    return lambda options: [row(options) for _ in range(options.rounds)]


def once(row: Callable[[Options], Results]) -> Callable[[Options], list[Results]]:
    return lambda options: [row(options)]


ROWS: dict[str, Callable[[Options], list[Results]]] = {row.__name__: repeated(row) for row in (small, failover)}
ROWS |= {"speed": speed, "metadata": metadata} | {row.__name__: once(row) for row in (growth, namenode, huge)}


def compare(options: Options) -> None:
    chosen = options.rows.split(",") if options.rows else list(ROWS)
    if unknown := set(chosen) - set(ROWS):
        sys.exit(f"compare: no row {min(unknown)}; there are: {', '.join(ROWS)}")
    versions, saved, failed = install(options), Path(options.out, "hdfs.json"), []
    saved.parent.mkdir(parents=True, exist_ok=True)
    rows = json.loads(saved.read_text()) if saved.exists() else {}
    # Rows that were measured without TLS do not belong in the same table.
    rows = rows if rows.get("tls") else {"tls": True}
    for name in chosen:
        try:
            rows[name] = ROWS[name](options)
        except (AssertionError, OSError, RuntimeError, SystemExit):
            traceback.print_exc()
            failed.append(name)
            rows.pop(name, None)
        print(time.strftime("%T"), name, rows.get(name, "failed"), file=sys.stderr)
        saved.write_text(json.dumps(rows, indent=1) + "\n")
        saved.with_suffix(".md").write_text(hdfs_report.table(rows, versions))
        if "growth" in rows:
            saved.with_suffix(".svg").write_text(hdfs_report.plot(rows["growth"][0]))
    print(saved.with_suffix(".md").read_text())
    if failed:
        sys.exit(f"compare: these rows failed: {', '.join(failed)}")
