"""Starts three Redis servers, or a named instance on three Quorate nodes."""

import argparse
import contextlib
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from tests.harness import Cluster, wait_until

from . import production, systems
from .credentials import PLAIN, USER, Credentials

KEYS = 10_000


@dataclass
class Servers:
    """Three running servers, from the head or master on."""

    addresses: list[str]
    pids: list[int]
    credentials: Credentials = PLAIN
    cluster: Cluster | None = None
    folder: str = ""

    @classmethod
    def of(cls, cluster: Cluster, service: str) -> Self:
        hosts = production.leader_first(cluster, service)
        return cls([production.address(it, service) for it in hosts], [it.pid for it in hosts], production.credentials(cluster), cluster)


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
def named_instance(binary: str) -> Iterator[Servers]:
    with production.started(binary, grants=(f"redis@{production.INSTANCE}",)) as cluster:
        production.create_instance(cluster)
        yield Servers.of(cluster, "redis")


@contextlib.contextmanager
def redis(options: argparse.Namespace) -> Iterator[Servers]:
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
            flags += " --appendonly yes --appendfsync always"
            flags += f" --replicaof 127.0.0.1 {first}" if port != first else ""
            pids.append(stack.enter_context(running(["redis-server", "--save", "", "--dir", str(home), *flags.split()], home / "log")))
        addresses = [f"127.0.0.1:{port}" for port in ports]
        wait_until("Redis' replicas", lambda: output("redis-cli", *client_flags(addresses[0], credentials), "info").count("state=online") == len(ports) - 1)
        yield Servers(addresses, pids, credentials)


def version() -> str:
    return "Redis " + output("redis-server", "--version").split("v=")[1].split()[0]


def check_chain(servers: Servers) -> None:
    if servers.cluster:
        assert [production.address(it, "redis") for it in production.chain(servers.cluster)] == servers.addresses, "the chain has changed"
