"""Compares Quorate and etcd as the store of a Kubernetes API server: three members each, one store at a time.

    measure.py --quorate target/release/quorate --rivals FOLDER latency|memory

FOLDER has etcd-cluster.sh and kubernetes/apiserver.sh. ETCD_BIN selects the etcd binary.
Everything runs in a network namespace that has only loopback.
"""

import argparse
import base64
import http.client
import json
import os
import signal
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

MAPS = "/api/v1/namespaces/default/configmaps"
API_PORT, STORE_PORT = 6443, 2379
CLIENTS, BATCH = 4, 100

# The client URLs, separated by commas, and the members' process ids.
Store = tuple[str, list[int]]


def run(*command: object) -> str:
    return subprocess.check_output([str(word) for word in command], text=True).strip()


class Client:
    """JSON over one persistent connection."""

    def __init__(self, connection: http.client.HTTPConnection, headers: dict[str, str]) -> None:
        self.connection, self.headers = connection, {"Content-Type": "application/json", **headers}

    def call(self, method: str, path: str, body: object = None) -> Any:
        self.connection.request(method, path, None if body is None else json.dumps(body), self.headers)
        response = self.connection.getresponse()
        text = response.read()
        assert response.status < 300, f"{method} {path}: {response.status} {text[:300]!r}"
        return json.loads(text)


def connect(api: Path) -> Client:
    context = ssl.create_default_context(cafile=api / "certs/apiserver.crt")
    token = (api / "tokens.csv").read_text().split(",")[0]
    connection = http.client.HTTPSConnection("127.0.0.1", API_PORT, context=context, timeout=120)
    return Client(connection, {"Authorization": f"Bearer {token}"})


@contextmanager
def quorate(args: argparse.Namespace, data: Path) -> Iterator[Store]:
    with subprocess.Popen([args.quorate, "up", "--dir", data], stdout=subprocess.PIPE, text=True) as up:
        try:
            assert up.stdout and any("nodes serve" in line for line in up.stdout), "quorate up failed"
            nodes = json.loads((data / "cluster.json").read_text())["nodes"]
            yield ",".join(f"http://{node['etcd']}" for node in nodes), [node["pid"] for node in nodes]
        finally:
            up.send_signal(signal.SIGINT)
            up.communicate()


@contextmanager
def etcd(args: argparse.Namespace, data: Path) -> Iterator[Store]:
    script = args.rivals / "etcd-cluster.sh"
    try:
        urls = run(script, "start", data, STORE_PORT)
        yield urls, [int(pid) for pid in run(script, "pids", data).split()]
    finally:
        run(script, "stop", data)


def config_map(name: str, letter: str = "x") -> object:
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
            client.call(method, *request)
            times[method].append(1000 * (time.perf_counter() - began))
    return times


def latency(api: Path, seconds: float) -> str:
    time_requests(api, "warm-up", seconds / 5)
    with ThreadPoolExecutor(CLIENTS) as pool:
        clients = list(pool.map(lambda i: time_requests(api, f"client-{i}", seconds), range(CLIENTS)))
    percentiles = (statistics.quantiles([ms for times in clients for ms in times[method]], n=100) for method in clients[0])
    return " | ".join(f"{p[49]:.1f} / {p[98]:.1f}" for p in percentiles)


def fill(api: Path, objects: int) -> None:
    """Creates one object through the API server, and copies its stored bytes under other names of the same length."""
    def encode(data: bytes) -> str:
        return base64.b64encode(data).decode()

    prefix, names = b"/registry/configmaps/default/", [b"map-%07d" % i for i in range(objects)]
    connect(api).call("POST", MAPS, config_map(names[0].decode()))
    store = Client(http.client.HTTPConnection("127.0.0.1", STORE_PORT, timeout=120), {})
    value = base64.b64decode(store.call("POST", "/v3/kv/range", {"key": encode(prefix + names[0])})["kvs"][0]["value"])
    for first in range(1, objects, BATCH):
        puts = [{"key": encode(prefix + name), "value": encode(value.replace(names[0], name))} for name in names[first:first + BATCH]]
        store.call("POST", "/v3/kv/txn", {"success": [{"request_put": put} for put in puts]})
    listed = 1 + connect(api).call("GET", f"{MAPS}?limit=1")["metadata"]["remainingItemCount"]
    assert listed == objects, f"the API server lists {listed} objects"


def largest_mib(pids: list[int], field: str) -> int:
    return max(int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) for pid in pids) // 1024


def memory(api: Path, pids: list[int], objects: int, seconds: float) -> str:
    before = largest_mib(pids, "VmRSS")
    fill(api, objects)
    time.sleep(seconds)
    return " | ".join(str(mib) for mib in [before, *(largest_mib(pids, field) for field in ("VmRSS", "RssAnon", "VmHWM"))])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rivals", required=True, type=Path)
    parser.add_argument("--seconds", type=float, default=30, help="of load for latency, of idle time for memory")
    parser.add_argument("--objects", type=int, default=100_000)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("what", choices=["latency", "memory"])
    args = parser.parse_args()
    if not args.isolated:
        os.environ["BIN"] = os.environ.get("BIN") or run(Path(__file__).resolve().with_name("programs.sh"))
        os.execvp("unshare", ["unshare", "-rn", sys.executable, *sys.argv, "--isolated"])
    run("ip", "link", "set", "lo", "up")
    print(run(os.environ["BIN"] + "/kube-apiserver", "--version"))
    print(run(os.environ.get("ETCD_BIN", "etcd"), "--version").splitlines()[0])
    headings = {"latency": "ms, median / p99 | create | update | get | delete", "memory": "MiB | before | resident | anonymous | peak"}
    print(f"| {headings[args.what]} |\n{'| --- ' * 5}|")
    script = args.rivals / "kubernetes/apiserver.sh"
    for name, start in {"Quorate": quorate, "etcd": etcd}.items():
        with tempfile.TemporaryDirectory() as work, start(args, Path(work, "store")) as (urls, pids):
            api = Path(work, "api")
            try:
                run(script, "start", api, urls, API_PORT)
                row = latency(api, args.seconds) if args.what == "latency" else memory(api, pids, args.objects, args.seconds)
                print(f"| {name} | {row} |", flush=True)
            finally:
                run(script, "stop", api)


if __name__ == "__main__":
    main()
