"""Starts one side of each part of headline_rows.py: the given build of Quorate, or without one the rival."""

import argparse
import contextlib
import functools
import itertools
import os
import shlex
import signal
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from tests.guests.solo import build, solo
from tests.harness import ROOT, Cluster, Node, wait_until

from . import coding, guests, hdfs_systems, jobs_systems, jvm, pauses, production, redis_systems, s3_systems, setups, systems
from .credentials import PLAIN, Credentials, s3_key
from .generators import CURL, MB, Load, Sample, Target, accounted, run
from .production import HOME

Options = argparse.Namespace
ZOOKEEPER_LOAD = "zk --clients 24 --in-flight 32"
REDIS_LOAD = ("-c", "50", "-r", str(redis_systems.KEYS))
# redis-benchmark puts a number in place of the last word.
REDIS_KEY = "quorate-bench/__rand_int__"
SET = ("SET", REDIS_KEY, "x" * 100)
GUEST_PORT = 4000


@dataclass
class Side:
    version: str
    loads: dict[str, Load]
    cluster: Cluster | None = None
    pause: Callable[[], Sample] | None = None
    # The long warm-up of a JVM.
    warm_up: Callable[[], object] | None = None


@contextmanager
def raft_side(options: Options, binary: str | None, rival: Any, grant: str) -> Iterator[tuple[Side, Target]]:
    with tempfile.TemporaryDirectory() as folder:
        system: Any = production.Quorate(binary, rival.service, (grant,)) if binary else rival(options.quorate, options.rivals, folder)
        with system.running() as running:
            side = Side(system.version(), {}, system.cluster if binary else None, partial(pauses.with_stock_writer, running))
            yield side, Target(running.hosts.split(","), running.pids(), system.credentials)


@contextmanager
def zookeeper(options: Options, binary: str | None) -> Iterator[Side]:
    with raft_side(options, binary, systems.ZooKeeper, "zookeeper:/quorate-bench") as (side, target):
        write, read = (target.quorate_bench(options.quorate, f"{ZOOKEEPER_LOAD} --reads {percent}") for percent in (0, 100))
        side.loads = {"write": write, "read": read}
        if not binary:
            side.warm_up = partial(jvm.warm_up, target.pids, lambda: (write(6), read(3)))
        yield side


@contextmanager
def etcd(options: Options, binary: str | None) -> Iterator[Side]:
    # The keys of etcd's generator have no common prefix.
    with raft_side(options, binary, systems.Etcd, "etcd") as (side, target):
        clients = "--clients 100 --conns 10"
        side.loads = {
            "put": target.etcd_benchmark(f"put {clients} --key-size 22 --val-size 256 --key-space-size 1000"),
            "get": target.etcd_benchmark(f"range quorate-bench/00000000 {clients}"),
        }
        yield side


@contextmanager
def redis(options: Options, binary: str | None) -> Iterator[Side]:
    def checked(load: Load, seconds: int) -> Sample:
        """A chain that has lost a replica would be faster."""
        sample = load(seconds)
        redis_systems.check_chain(servers)
        return sample

    with redis_systems.named_instance(binary) if binary else redis_systems.redis(options) as servers:
        address = production.open_instance_port(servers.cluster, production.INSTANCE, servers.addresses[0]) if servers.cluster else servers.addresses[0]
        head = Target([address], servers.pids, servers.credentials)
        load = partial(head.redis_benchmark, *servers.credentials.redis_flags(), *REDIS_LOAD)
        # Quorate replies only when all replicas have synced.
        wait = "" if binary else "--wait-replicas 2 --wait-synced"
        synced = head.quorate_bench(options.quorate, f"redis --clients 50 --keys {redis_systems.KEYS} {wait}")
        loads: dict[str, Load] = {name: partial(checked, it) for name, it in {"set": load(*SET), "get": load("GET", REDIS_KEY), "set-synced": synced}.items()}
        if cluster := servers.cluster:
            yield Side(production.version(cluster), loads, cluster, partial(pauses.without_leader, cluster, "redis", pauses.redis_writer))
        else:
            yield Side(redis_systems.version(), loads)


def garage_pause(options: Options) -> Sample:
    """Garage has no leader, so any other node is killed."""
    with s3_systems.rival(options, "Garage") as store:
        store.small(options.quorate)
        return pauses.longest(pauses.s3_writer(store.addresses[0], store.credentials), partial(os.kill, store.pids[1], signal.SIGKILL))


@contextmanager
def s3(rival: str, options: Options, binary: str | None) -> Iterator[Side]:
    # Small PUTs would need minutes to fill the default of 64 MiB.
    settings = {"snapshot_log_bytes": 8 << 20} if rival == S3_RIVALS["s3-put"] else {}
    with ExitStack() as stack:
        cluster = stack.enter_context(production.started(binary, settings)) if binary else None
        store = s3_systems.of(cluster) if cluster else stack.enter_context(s3_systems.rival(options, rival))
        side = Side(store.version, stack.enter_context(store.loads(options.quorate)), cluster)
        # Of the three rivals, only Garage is set up to survive the loss of any process.
        if rival == "Garage":
            side.pause = partial(pauses.without_leader, cluster, "s3", pauses.s3_writer) if cluster else partial(garage_pause, options)
        yield side


@contextmanager
def files(options: Options, binary: str | None) -> Iterator[Side]:
    def writer(address: str, credentials: Credentials) -> pauses.Write:
        url = f"{credentials.url(address)}/webhdfs/v1{HOME}/pause?op=CREATE&overwrite=true"
        return partial(run, *CURL, *credentials.certificate_flags(), "-L", "-T", small, url)

    def location() -> str:
        """Each upload has a new name, because freeing the previous file would delay the syncs."""
        return str(servers.call("PUT", servers.url(f"/large-{next(numbers)}", "CREATE&noredirect=true"))["Location"])

    numbers = itertools.count()
    with (
        hdfs_systems.local_file(options, options.file_mib << 20) as source,
        hdfs_systems.local_file(options, 1024) as small,
        hdfs_systems.quorate(binary) if binary else hdfs_systems.hdfs(options) as servers,
    ):
        transfers = partial(Target(servers.addresses, servers.pids, servers.credentials).transfers, servers.credentials.certificate_flags())
        loads = {"put": transfers(location, source, True), "get": transfers(partial(servers.url, "/large-0", "OPEN"), source, False)}
        if cluster := servers.cluster:
            yield Side(production.version(cluster), loads, cluster, partial(pauses.without_leader, cluster, "files", writer))
        else:
            yield Side(f"HDFS {hdfs_systems.install_hadoop(options)}", loads, warm_up=lambda: [load(2) for _ in range(4) for load in loads.values()])


@contextmanager
def coded(options: Options, binary: str | None) -> Iterator[Side]:
    with ExitStack() as stack:
        cluster, store = stack.enter_context(coding.seven_hosts(Path(binary))) if binary else (None, stack.enter_context(coding.minio_with_two_parities(options)))
        source = stack.enter_context(hdfs_systems.local_file(options, s3_systems.LARGE_MB * MB))
        flags = store.credentials.signature_flags()
        # Each object has its fragments on other hosts.
        urls = [store.url(f"/large-{number}") for number in range(coding.READ_OBJECTS)]
        for url in urls:
            run(*CURL, *flags, "-T", source, url)
        if cluster:
            coding.convert_all(cluster)
        yield Side(store.version, {"get-large": store.transfers(flags, partial(next, itertools.cycle(urls)), source, False)}, cluster)


# Both sides share the working directory, and so the input.
job_input = functools.cache(jobs_systems.generate)


@contextmanager
def job(name: str, rival: Callable[[Options], AbstractContextManager[jobs_systems.System]], options: Options, binary: str | None) -> Iterator[Side]:
    def run_job() -> Sample:
        began = time.monotonic()
        jobs_systems.shell(system.jobs[name])
        return {"count": os.path.getsize(jobs_systems.INPUTS[name]) / MB, "seconds": time.monotonic() - began}

    def load(_: int) -> Sample:
        sample = accounted(system.pids, run_job)
        if not next(numbers):
            assert system.summarize_output(name) == expected, f"the output of {name} is wrong"
        system.remove_output()
        return sample

    def writer(_: str, credentials: Credentials) -> pauses.Write:
        command = ["env", f"QUORATE_CLUSTER={credentials.folder}", binary, "mr", "run", "wordcount", "--input", f"{HOME}/tiny"]
        return lambda: run(*command, "--output", f"{HOME}/pause-{time.monotonic_ns()}")

    expected, numbers = job_input(name, options.job_mb), itertools.count()
    Path("tiny").write_text("a few words\n")
    with jobs_systems.quorate(binary) if binary else rival(options) as system:
        side = Side(system.version, {name: load}, system.cluster)
        if system.fs:
            jobs_systems.shell(f"{system.fs} -put {jobs_systems.INPUTS[name]} tiny {HOME}")
        if system.cluster:
            # The group of jobs starts with the first job.
            writer("", production.credentials(system.cluster))()
            if name == "wordcount":
                side.pause = partial(pauses.without_leader, system.cluster, "jobs", writer)
        yield side


def duckdb(_: Options) -> AbstractContextManager[jobs_systems.System]:
    return contextlib.nullcontext(jobs_systems.duckdb())


def guest_places(cluster: Cluster) -> tuple[Node, str]:
    """Waits for a primary and a backup. Returns the primary's host, and the guest's address on the third host."""

    def places() -> tuple[Node, str] | None:
        reports = {host: it for host in cluster for it in host.status()["guests"]["all"] if it["address"]}
        hosts = {it["role"]: host for host, it in reports.items() if it["role"] == "spare" or it.get(it["role"]) == host.id}
        if set(hosts) != {"primary", "backup", "spare"} or len({it["epoch"] for it in reports.values()}) > 1:
            return None
        return hosts["primary"], f"127.0.0.1:{reports[hosts['spare']]['address'].rpartition(':')[2]}"

    return wait_until("a primary, a backup and a spare", places)


@contextmanager
def guest(options: Options, binary: str | None) -> Iterator[Side]:
    def pause() -> Sample:
        primary, address = guest_places(cluster)
        seen = pauses.longest(pauses.guest_writer(address, production.credentials(cluster)), primary.kill)
        production.revive(cluster)
        return seen

    if binary:
        with production.started(binary) as cluster:
            cluster.quorate(f"guest run kv {build('kv')} --port {GUEST_PORT} --tls")
            target = Target([guest_places(cluster)[1]], production.pids(cluster), production.credentials(cluster))
            load = target.redis_benchmark("--tls", "--cacert", production.credentials(cluster).file("ca.pem"), *REDIS_LOAD, *SET)
            yield Side(production.version(cluster), {"set": load}, cluster, pause)
    else:
        with solo(guests.engine_of(Path(options.quorate)), build("kv"), "--plain") as alone:
            yield Side("the program alone", {"set": Target([f"127.0.0.1:{alone.port}"], [alone.process.pid], PLAIN).redis_benchmark(*REDIS_LOAD, *SET)})


@contextmanager
def tls(options: Options, binary: str | None) -> Iterator[Side]:
    """The rival is the same build under `quorate up`."""
    words = {
        "redis-set": "redis --clients 50",
        "redis-pipeline": "redis --clients 50 --pipeline 32",
        "redis-get": "redis --clients 50 --reads 100",
        "kv": "kv --clients 100",
        "zk": ZOOKEEPER_LOAD,
    }
    with production.started(binary) if binary else setups.up(options.quorate, on_disk=False) as cluster, ExitStack() as stack:
        addresses, pids = {it: [production.address(node, it) for node in cluster] for it in production.PORTS}, production.pids(cluster)
        credentials = production.credentials(cluster) if isinstance(cluster, Cluster) else Credentials(None, s3_key(cluster.data_dir / "s3.env"))
        loads = {name: Target(addresses[it.split()[0]], pids, credentials).quorate_bench(options.quorate, it) for name, it in words.items()}
        store = s3_systems.Store(addresses["s3"], pids, credentials, "`init`" if binary else "`up`")
        yield Side(store.version, loads | stack.enter_context(store.loads(options.quorate)), cluster if isinstance(cluster, Cluster) else None)


S3_RIVALS = {"s3-put": "SeaweedFS", "s3-get": "Garage", "s3-large": "MinIO"}
SIDES: dict[str, Callable[[Options, str | None], AbstractContextManager[Side]]] = {
    "zookeeper": zookeeper,
    "etcd": etcd,
    "redis": redis,
    **{part: partial(s3, rival) for part, rival in S3_RIVALS.items()},
    "coded": coded,
    "files": files,
    "wordcount": partial(job, "wordcount", duckdb),
    "sort": partial(job, "sort", duckdb),
    "hadoop": partial(job, "sort", jobs_systems.hadoop),
    "guests": guest,
    "tls": tls,
}


def install(part: str, options: Options) -> None:
    """Fetches and builds what a part needs, and selects it in the environment. The part itself runs without a network."""
    if part in ("zookeeper", "etcd"):
        exports = run(ROOT / "bench/newest-rivals", hdfs_systems.TOOLS)
        os.environ.update(word.partition("=")[::2] for word in shlex.split(exports)[1:])
    if part == "etcd":
        os.environ["ETCD_WRITER"] = pauses.etcd_writer()
    if part in ("redis", "guests"):
        os.environ["PATH"] = f"{run(ROOT / 'tests/redis/setup-servers').strip()}/redis-8.8/bin:{os.environ['PATH']}"
    if part == "guests":
        build("kv")
        for engine in (guests.engine_of(Path(it)) for it in (options.quorate, options.old) if it):
            if not Path(engine).is_file():
                raise RuntimeError(f"there is no {engine}")
    if options.old:
        return
    if part in S3_RIVALS:
        s3_systems.install(options, S3_RIVALS[part])
    if part == "coded":
        s3_systems.install(options, "MinIO")
    if part in ("files", "hadoop"):
        hdfs_systems.install_hadoop(options)
    if part in ("wordcount", "sort"):
        jobs_systems.duckdb()
