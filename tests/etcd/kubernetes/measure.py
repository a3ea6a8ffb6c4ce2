"""Compares Quorate and etcd as the store of a Kubernetes API server: three members each, without TLS, one store at a time.

    unshare -rm target/test-venv/bin/python -m tests.etcd.kubernetes.measure

QUORATE_BINARY and ETCD_BIN choose the stores' programs.
"""

import base64
import contextlib
import os
import ssl
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.etcd.reference import DEBIAN, real_etcd
from tests.harness import MIB, TARGET, LocalCluster, User, b64, isolation, processes, run, verdict
from tests.harness.http import Http

from . import API_PORT, api_server

MAPS = "/api/v1/namespaces/default/configmaps"
CLIENTS, BATCH, OBJECTS = 4, 100, 100_000
# Of load for the latency, and of idle time for the memory.
SECONDS = 30

# The members' addresses and process ids.
Store = tuple[list[str], list[int]]


@contextlib.contextmanager
def quorate(_: Path) -> Iterator[Store]:
    with LocalCluster(on_disk=True, compare_digests=False) as cluster:
        yield cluster.addresses("etcd").split(","), [node.pid for node in cluster]


@contextlib.contextmanager
def etcd(folder: Path) -> Iterator[Store]:
    with real_etcd(DEBIAN._replace(etcd=os.environ.get("ETCD_BIN", "etcd")), folder, 3) as ctl:
        yield ctl.endpoints, list(filter(processes.is_alive, processes.descendants(os.getpid())))


def connect(api: Path) -> Http:
    client = Http(f"127.0.0.1:{API_PORT}", ssl.create_default_context(cafile=api / "certs/apiserver.crt"), (api / "tokens.csv").read_text().split(",")[0])
    client.headers["Content-Type"] = "application/json"
    return client


def config_map(name: str, letter: str = "x") -> dict[str, Any]:
    return {"metadata": {"name": name}, "data": {"text": letter * 1000}}


def time_requests(api: Path, name: str, seconds: float) -> dict[str, list[float]]:
    """Creates, updates, reads and deletes one object in a loop. Returns the milliseconds per request, by method."""
    client, path = connect(api), f"{MAPS}/{name}"
    # The update must change the object, or the API server skips the write.
    steps = {"POST": (MAPS, config_map(name)), "PUT": (path, config_map(name, "y")), "GET": (path, None), "DELETE": (path, None)}
    times: dict[str, list[float]] = {method: [] for method in steps}
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for method, request in steps.items():
            began = time.perf_counter()
            client.request(method, *request).ok().json()
            times[method].append(1000 * (time.perf_counter() - began))
    return times


def latency(api: Path, seconds: float) -> str:
    time_requests(api, "warm-up", seconds / 5)
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = list(pool.map(lambda i: time_requests(api, f"client-{i}", seconds), range(CLIENTS)))
    percentiles = (statistics.quantiles([ms for times in clients for ms in times[method]], n=100) for method in clients[0])
    return " | ".join(f"{p[49]:.1f} / {p[98]:.1f}" for p in percentiles)


def fill(api: Path, endpoint: str) -> None:
    """Creates one object through the API server, and copies its stored bytes under other names of the same length."""
    prefix, names = b"/registry/configmaps/default/", [b"map-%07d" % i for i in range(OBJECTS)]
    connect(api).request("POST", MAPS, config_map(names[0].decode())).ok()
    with User().etcd(endpoint) as store:
        value = base64.b64decode(store.call("kv/range", key=b64(prefix + names[0]))["kvs"][0]["value"])
        for first in range(1, OBJECTS, BATCH):
            puts = [{"key": b64(prefix + name), "value": b64(value.replace(names[0], name))} for name in names[first : first + BATCH]]
            store.call("kv/txn", success=[{"request_put": put} for put in puts])
    listed = 1 + connect(api).request("GET", f"{MAPS}?limit=1").ok().json()["metadata"]["remainingItemCount"]
    assert listed == OBJECTS, f"the API server lists {listed} objects"


def memory(api: Path, endpoint: str, pids: list[int]) -> str:
    def largest_mib(field: str) -> str:
        return str(max(processes.memory_bytes(pid, field) for pid in pids) // MIB)

    before = largest_mib("VmRSS")
    fill(api, endpoint)
    time.sleep(SECONDS)
    return " | ".join([before, *map(largest_mib, ("VmRSS", "RssAnon", "VmHWM"))])


def compare(programs: Path) -> None:
    print(run(programs / "kube-apiserver", "--version").stdout, run(os.environ.get("ETCD_BIN", "etcd"), "--version").stdout, sep="")
    for what, heading in {"latency": "ms, median / p99 | create | update | get | delete", "memory": "MiB | before | resident | anonymous | peak"}.items():
        print(f"\n| {heading} |\n{'| --- ' * 5}|")
        for name, start in {"Quorate": quorate, "etcd": etcd}.items():
            with (tempfile.TemporaryDirectory(dir=TARGET) as work, start(Path(work)) as (endpoints, pids),
                  api_server(programs, api := Path(work, "api"), [f"http://{it}" for it in endpoints])):
                print(f"| {name} | {latency(api, SECONDS) if what == 'latency' else memory(api, endpoints[0], pids)} |", flush=True)


if __name__ == "__main__":
    folder = Path(os.environ.get("BIN") or run(Path(__file__).with_name("programs.sh")).stdout.strip())
    with isolation.isolated(), verdict.judged():
        compare(folder)
