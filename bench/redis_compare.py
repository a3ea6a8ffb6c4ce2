"""`bench/compare redis`: three Quorate nodes against Redis with two replicas, under the same load, in turn."""

import argparse
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from tests.harness import Cluster, processes, wait_until

from . import production, redis_report, systems
from .credentials import PLAIN, USER, Credentials

# Valkey is measured too if it is on the path. `tests/redis/setup-servers` installs it.
VALKEY = "valkey-server"
KEYS = 10_000
PIPELINES = (1, 32)
WRITE_RATES = (0, 1_000, 5_000, 20_000)
Results = dict[str, float]


@dataclass
class Servers:
    """Three running servers, from the head or master on."""

    options: argparse.Namespace
    addresses: list[str]
    pids: list[int]
    credentials: Credentials = PLAIN
    cluster: Cluster | None = None
    write_flags: str = ""
    zookeeper: str = ""
    folder: str = ""

    @classmethod
    def of(cls, options: argparse.Namespace, cluster: Cluster, service: str) -> Self:
        hosts = production.leader_first(cluster, service)
        addresses, pids = [production.address(it, service) for it in hosts], [it.pid for it in hosts]
        return cls(options, addresses, pids, production.credentials(cluster), cluster, zookeeper=production.address(hosts[0], "zk"))

    def elections(self) -> int:
        assert self.cluster
        return sum(node.log.read().count("became leader") for node in self.cluster)

    def start_load(self, servers: list[str], flags: str, api: str = "redis") -> subprocess.Popen[bytes]:
        timing = f"--duration {self.options.seconds} --warmup 0 --json"
        command = [self.options.quorate, "bench", api, "--servers", ",".join(servers), *f"{timing} {flags}".split()]
        return subprocess.Popen([*command, *self.credentials.quorate_flags()], env=self.credentials.environment(), stdout=subprocess.PIPE)

    def rate(self, flags: str) -> float:
        load = self.start_load(self.addresses[:1], f"--clients 50 --keys {KEYS} {flags}")
        return float(finish(load)["operations_per_second"])

    def fill(self, keys: int) -> None:
        finish(self.start_load(self.addresses[:1], f"--clients 50 --pipeline 32 --keys {keys} --fill --reads 100"))

    def cpu_seconds(self) -> list[float]:
        return [sum(map(processes.cpu_seconds, [pid, *self.children(pid)])) for pid in self.pids]

    def resident_mib(self) -> float:
        """A child's pages that a file backs are left out, because it shares the program with its node."""

        def pages(pid: int, is_child: bool) -> int:
            _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
            return resident - shared if is_child else resident

        most = max(pages(pid, False) + sum(pages(child, True) for child in self.children(pid)) for pid in self.pids)
        return most * os.sysconf("SC_PAGE_SIZE") / (1 << 20)

    @staticmethod
    def children(pid: int) -> list[int]:
        """The Redis process of a Quorate node."""
        return list(map(int, output("pgrep", "-P", str(pid), "-x", "quorate-redis").split()))


def finish(load: subprocess.Popen[bytes]) -> Any:
    result = json.loads(load.communicate()[0].splitlines()[-1])
    if load.returncode or result["errors"]:
        sys.exit(f"compare: the load failed: {result}")
    return result


def output(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


@contextlib.contextmanager
def running(command: list[str], log: Path) -> Iterator[int]:
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:
        try:
            yield process.pid
        finally:
            process.send_signal(signal.SIGINT)


def client_flags(address: str, credentials: Credentials) -> list[str]:
    host, port = address.split(":")
    return ["-h", host, "-p", port, *credentials.redis_flags()]


@contextlib.contextmanager
def named_instance(options: argparse.Namespace) -> Iterator[Servers]:
    with production.started(options.quorate, grants=(f"redis@{production.INSTANCE}",)) as cluster:
        production.create_instance(cluster)
        yield Servers.of(options, cluster, "redis")


@contextlib.contextmanager
def quorate(options: argparse.Namespace, durability: str) -> Iterator[Servers]:
    with production.started(options.quorate, {"redis.durability": durability}) as cluster:
        # The chain forms when the first client connects.
        flags = client_flags(cluster[1].address("redis"), production.credentials(cluster))
        wait_until("Quorate", lambda: "PONG" in output("redis-cli", *flags, "ping"))
        yield Servers.of(options, cluster, "redis")


@contextlib.contextmanager
def redis(options: argparse.Namespace, durability: str, program: str = "redis-server") -> Iterator[Servers]:
    first = systems.free([range(3)], 20_000)
    ports, pids = range(first, first + 3), []
    with tempfile.TemporaryDirectory(dir=options.dir) as folder, contextlib.ExitStack() as stack:
        credentials = Credentials.for_rival(Path(folder, "tls"))
        file, token = credentials.file, credentials.token()
        for port in ports:
            home = Path(folder, str(port))
            home.mkdir()
            flags = f"--bind 127.0.0.1 --port 0 --tls-port {port} --repl-diskless-sync-delay 0 --shutdown-on-sigint now force"
            flags += f" --tls-cert-file {file('server.pem')} --tls-key-file {file('server.key')} --tls-ca-cert-file {file('ca.pem')}"
            flags += f" --tls-replication yes --tls-auth-clients no --requirepass {token} --masterauth {token} --user {USER} on >{token} ~quorate-bench/* +@all"
            flags += " --appendonly yes --appendfsync always" if durability == "always" else ""
            flags += f" --replicaof 127.0.0.1 {first}" if port != first else ""
            pids.append(stack.enter_context(running([program, "--save", "", "--dir", str(home), *flags.split()], home / "log")))
        addresses = [f"127.0.0.1:{port}" for port in ports]
        wait_until("Redis' replicas", lambda: output("redis-cli", *client_flags(addresses[0], credentials), "info").count("state=online") == len(ports) - 1)
        yield Servers(options, addresses, pids, credentials, write_flags="--wait-replicas 2")


def valkey(options: argparse.Namespace, durability: str) -> contextlib.AbstractContextManager[Servers]:
    return redis(options, durability, VALKEY)


def version(program: str) -> str:
    return output(program, "--version").split("v=")[1].split()[0]


def read_capacity(servers: Servers, readers: list[str], write_rate: int) -> tuple[float, float]:
    """Reads per second, and per CPU second of the busiest node, beside steady writes of the same 100 keys."""
    before = servers.cpu_seconds()
    writers = [servers.start_load(servers.addresses[:1], f"--clients 4 --keys 100 --rate {write_rate}")] if write_rate else []
    reads = finish(servers.start_load(readers, "--clients 51 --keys 100 --reads 100"))
    for writer in writers:
        finish(writer)
    busiest = max(now - then for now, then in zip(servers.cpu_seconds(), before, strict=True))
    return reads["operations_per_second"], reads["operations"] / busiest


def measure_chain(servers: Servers, seen: Results) -> None:
    for rate in WRITE_RATES:
        for where, readers in (("all", servers.addresses), ("tail", servers.addresses[-1:])):
            seen[f"{where} reads {rate}"], seen[f"{where} capacity {rate}"] = read_capacity(servers, readers, rate)

    def p99_ms() -> float:
        return float(finish(servers.start_load([servers.zookeeper], "--clients 4 --rate 1000", "zk"))["p99_ms"])

    seen["zookeeper alone"], before = p99_ms(), servers.elections()
    benchmark = ["redis-benchmark", *client_flags(servers.addresses[0], servers.credentials), "-t", "set,get", "-d", "100", "-n", "20000", "-l", "-q"]
    with running(["timeout", str(servers.options.seconds + 5), *benchmark], Path(os.devnull)):
        seen["zookeeper beside"] = p99_ms()
    seen["elections"] = servers.elections() - before


def check_chain(servers: Servers) -> None:
    if servers.cluster and [production.address(it, "redis") for it in production.chain(servers.cluster)] != servers.addresses:
        sys.exit("compare: the chain changed during the measurement")


def measure_round(options: argparse.Namespace) -> Results:
    seen: Results = {}
    rivals: list[tuple[str, Callable[..., contextlib.AbstractContextManager[Servers]]]] = [("redis", redis), *([("valkey", valkey)] if shutil.which(VALKEY) else [])]
    for durability in ("always", "memory"):
        for name, start in (("quorate", quorate), *rivals):
            with start(options, durability) as servers:
                servers.fill(KEYS)
                for depth in PIPELINES:
                    seen[f"{name} {durability} {depth}"] = servers.rate(f"--pipeline {depth} {servers.write_flags}")
                check_chain(servers)
                if durability == "memory":
                    continue
                for depth in PIPELINES:
                    seen[f"{name} get {depth}"] = servers.rate(f"--pipeline {depth} --reads 100")
                if name == "quorate":
                    measure_chain(servers, seen)
                servers.fill(options.entries)
                seen[f"{name} resident"] = servers.resident_mib()
                check_chain(servers)
    print({name: round(value, 1) for name, value in seen.items()}, file=sys.stderr)
    return seen


def compare(options: argparse.Namespace) -> None:
    rounds = [measure_round(options) for _ in range(options.rounds)]
    versions = [version(it) for it in ("redis-server", VALKEY) if shutil.which(it)]
    table = redis_report.table(rounds, versions, options)
    Path(options.out).mkdir(parents=True, exist_ok=True)
    Path(options.out, "redis.md").write_text(table)
    Path(options.out, "redis.svg").write_text(redis_report.plot(rounds, WRITE_RATES))
    print(table)
