#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""How much Redis, etcd and ZooKeeper store in a cgroup, for comparison with tests/limits/test_capacity.py.

    rival_capacity.py --cgroup DIR [--megabytes 1000] [--redis-server PROGRAM] [SERVICE ...]

One server of each is filled with values of 1 to 2 kB, in steps of a tenth of its memory. After each step a fifth of the values
is replaced, and Redis saves meanwhile. The result is the last step that the server has survived. ZooKeeper's heap gets three
quarters of the memory; all else has its default.
"""

import argparse
import contextlib
import subprocess
import tempfile
from collections.abc import Iterator

from tests.harness import User, verdict, wait_until
from tests.limits.caps import cgroup
from tests.limits.stores import UNKNOWN, Etcd, Redis, ZooKeeper

from . import setups

MB = 1_000_000
SIZES = range(1_000, 2_001)
# Inside the namespaces, temporary files are in memory, and would count for the cgroup.
ON_DISK = tempfile.gettempdir()
HOST, PORT = "127.0.0.1", 7_000
STORES = {store.name: store for store in (Redis, Etcd, ZooKeeper)}
ZOOKEEPER_JARS = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar"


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
    with (
        tempfile.TemporaryDirectory(dir=ON_DISK) as folder,
        cgroup(options.cgroup, options.megabytes * MB) as wrapper,
        subprocess.Popen([*wrapper, *words], cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server,
    ):
        try:
            yield server
        finally:
            server.kill()


def fill(service: str, options: argparse.Namespace) -> str:
    with capped(command(service, options), options) as process:
        store, survived = STORES[service](User(), [f"{HOST}:{PORT}"], options.megabytes * MB), 0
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


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--cgroup", required=True, metavar="DIR", help="create the server's cgroup in this one")
    parser.add_argument("--megabytes", type=int, default=1_000, help="the server's memory")
    parser.add_argument("--redis-server", default="redis-server", metavar="PROGRAM")
    parser.add_argument("services", nargs="*", help=", ".join(STORES))
    options = parser.parse_args()
    with setups.namespaces():
        for service in options.services or STORES:
            print(f"{service} on {options.megabytes} MB {fill(service, options)}", flush=True)


if __name__ == "__main__":
    with verdict.judged():
        main()
