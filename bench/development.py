#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures the set-up for development beside the four servers that it replaces: the time until each answers, and its idle memory.

    development.py --quorate target/release/quorate --minio PROGRAM

`rivals/s3/minio.sh install DIR` prints the path of MinIO. The other three are Debian's packages.
"""

import argparse
import contextlib
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from tests.harness import PATIENCE_S, processes, verdict

from . import setups

FILE = '[buckets.uploads]\n[users.shop]\ngrants = ["s3:uploads"]\nkeys.shopkey = { env = "SECRET" }\n'
VARIABLES = {"QUORATE_APPLY": FILE, "SECRET": "a-long-secret", "MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off"}
ROUNDS, IDLE_S = 3, 3


def answers(port: int, request: bytes, expected: bytes, _: Path) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1) as connection:
        connection.sendall(request)
        return expected in connection.recv(4096)
    return False


def measure(command: list[str], is_ready: Callable[[Path], bool]) -> tuple[float, float]:
    """Seconds, and megabytes. Pages that its processes share count once."""
    with tempfile.TemporaryDirectory() as place:
        began = time.monotonic()
        with subprocess.Popen(command, cwd=place, env=os.environ | VARIABLES, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
            while not is_ready(Path(place)):
                if server.poll() is not None or time.monotonic() > began + PATIENCE_S:
                    server.kill()
                    raise SystemExit(f"{command[0]} has not started")
                time.sleep(0.005)
            seconds = time.monotonic() - began
            time.sleep(IDLE_S)
            lines = [line for pid in {server.pid, *processes.descendants(server.pid)} for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()]
            processes.kill(server.pid, *processes.descendants(server.pid))
        return seconds, sum(int(line.split()[1]) for line in lines if line.startswith("Pss:")) * 1024 / 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=os.path.abspath, required=True)
    parser.add_argument("--minio", type=os.path.abspath, required=True)
    options = parser.parse_args()
    zookeeper = "java -Dzookeeper.admin.enableServer=false -cp /usr/share/java/zookeeper.jar org.apache.zookeeper.server.ZooKeeperServerMain 2181 data"
    servers: dict[str, tuple[list[str], Callable[[Path], bool]]] = {
        "Quorate": ([options.quorate, "up", "--nodes", "1", "--dir", "data"], lambda place: (place / "data/ready").exists()),
        "MinIO": ([options.minio, "server", "--address", "127.0.0.1:9000", "data"], partial(answers, 9000, b"GET /minio/health/cluster HTTP/1.1\r\nHost: localhost\r\n\r\n", b" 200 ")),
        "Redis": (["redis-server"], partial(answers, 6379, b"PING\r\n", b"PONG")),
        "ZooKeeper": (zookeeper.split(), partial(answers, 2181, b"srvr", b"Mode")),
        "etcd": (["etcd"], partial(answers, 2379, b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n", b" 200 ")),
    }
    rounds = [{name: measure(*server) for name, server in servers.items()} for _ in range(ROUNDS)]
    print("| | ready after, s | idle memory, MB |\n| --- | --: | --: |")
    for name in servers:
        print(f"| {name} | {median(it[name][0] for it in rounds):.2f} | {median(it[name][1] for it in rounds):.0f} |")


if __name__ == "__main__":
    with setups.namespaces(), verdict.judged():
        main()
