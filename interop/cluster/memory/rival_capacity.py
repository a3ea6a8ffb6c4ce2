"""How much Redis, etcd and ZooKeeper store in a cgroup, for comparison with capacity.py.

    rival_capacity.py --cgroup DIR [--megabytes 1000] [--redis-server PROGRAM] [SERVICE ...]

One server of each is filled with values of 1 to 2 kB, in steps of a tenth of its memory. After each step a fifth of the values
is replaced, and Redis saves meanwhile. The result is the last step that the server has survived. ZooKeeper's heap gets three
quarters of the memory; all else has its default.
"""

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from stores import UNKNOWN, Etcd, Redis, ZooKeeper

# isort: split
import namespaces
from flood import Record, wait_until

MB = 1_000_000
SIZES = range(1_000, 2_001)
# Inside the namespaces, temporary files are in memory, and would count for the cgroup.
ON_DISK = tempfile.gettempdir()
HOST, PORT = "127.0.0.1", 7_000
STORES = {store.name: store for store in (Redis, Etcd, ZooKeeper)}
ZOOKEEPER_JARS = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"


class Server:
    """Stands in for the nodes of a `Store`."""

    ids = (1,)

    def __init__(self, memory_bytes: int) -> None:
        self.memory_bytes = memory_bytes

    def host(self, _: int) -> str:
        return f"{HOST}:{PORT}"

    etcd = host

    def redis(self, _: int) -> Any:
        return redis.Redis(HOST, PORT, socket_timeout=30, retry=Retry(NoBackoff(), 0), single_connection_client=True)


def command(service: str, options: argparse.Namespace) -> list[str]:
    url, heap = f"http://{HOST}:{PORT}", f"-Xmx{options.megabytes * MB * 3 // 4 >> 20}m"
    return {
        "redis": [options.redis_server, "--bind", HOST, "--port", str(PORT)],
        "etcd": ["etcd", "--listen-client-urls", url, "--advertise-client-urls", url],
        "zookeeper": ["java", heap, "-XX:+ExitOnOutOfMemoryError", "-Dzookeeper.admin.enableServer=false", "-cp", ZOOKEEPER_JARS,
                      "org.apache.zookeeper.server.ZooKeeperServerMain", str(PORT), "."],
    }[service]


@contextlib.contextmanager
def capped(words: list[str], options: argparse.Namespace) -> Iterator[subprocess.Popen[bytes]]:
    group, folder = options.cgroup / f"quorate-rival-{os.getpid()}", tempfile.mkdtemp(dir=ON_DISK)
    group.mkdir()
    (group / ("memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes")).write_text(str(options.megabytes * MB))
    enter = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]
    server = subprocess.Popen([*enter, *words], cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        yield server
    finally:
        server.kill()
        server.wait()
        wait_until(f"{group} being empty", lambda: not (group / "cgroup.procs").read_text(), 120)
        group.rmdir()
        shutil.rmtree(folder)


def fill(service: str, options: argparse.Namespace) -> str:
    with capped(command(service, options), options) as process:
        server: Any = Server(options.megabytes * MB)
        store, survived = STORES[service](server), 0
        store.retry(lambda: store.holds(0, 0))
        store.retry_seconds = 0
        try:
            while True:
                while store.bytes < survived + options.megabytes * MB // 10:
                    if not store.add(SIZES):
                        return f"holds {survived // MB} MB, and then refuses"
                if service == "redis":
                    store.link.bgsave(schedule=True)
                store.turn_over(0.2, SIZES)
                if service == "redis":
                    wait_until("the save", lambda: not store.link.info()["rdb_bgsave_in_progress"], 120)
                    if store.link.info()["rdb_last_bgsave_status"] != "ok":
                        return f"holds {survived // MB} MB, and then cannot save"
                survived += options.megabytes * MB // 10
        except UNKNOWN as error:
            with contextlib.suppress(subprocess.TimeoutExpired):
                return f"holds {survived // MB} MB, and then ends with status {process.wait(10)}"
            return f"holds {survived // MB} MB, and then fails a request: {error}"


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--cgroup", type=Path, required=True, metavar="DIR", help="create the server's cgroup in this one")
    parser.add_argument("--megabytes", type=int, default=1_000, help="the server's memory")
    parser.add_argument("--redis-server", default="redis-server", metavar="PROGRAM")
    parser.add_argument("services", nargs="*", help=", ".join(STORES))
    options, record = parser.parse_args(), Record()
    namespaces.enter()
    for service in options.services or STORES:
        record.case(f"{service} on {options.megabytes} MB", fill, service, options)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
