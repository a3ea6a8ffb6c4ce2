"""The flood harness: three capped nodes, bystanders, and the checks that every flood must pass.

A flood is a function in any module of this folder. It floods one service until it is refused:

    @flood("redis", "data", names="maxmemory", short=True)
    def data(nodes: CappedNodes, clean_up: ExitStack) -> str:
        clean_up.callback(delete_everything)    # runs after the checks, while the bystanders still watch
        return the_refusal                      # must match the regular expression `names`
"""

import contextlib
import json
import os
import re
import socket
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

for folder in ("harness", "zookeeper", "etcd", "files", "jobs"):
    sys.path.append(str(Path(__file__).resolve().parents[2] / folder))
from cluster import REDIS_BASE, Record, alive, wait_until
from etcd_kill import Gateway, b64
from job_cluster import JobNodes
from kazoo_basics import close, connect

__all__ = ["DESCRIPTORS", "FLOODS", "MEMORY_BYTES", "MIB", "CappedNodes", "Flood", "Record", "flood", "idle_connections", "process_tree", "run", "wait_until"]

MIB = 1 << 20
MEMORY_BYTES, DESCRIPTORS = 500_000_000, 1024
# A bystander's request fails after this long. It detects a hang, not a slow machine.
PATIENCE_S = 20
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class CappedNodes(JobNodes):
    """Three nodes with ZooKeeper, etcd, Redis, files and jobs. `cgroup` is a directory in which we may create memory cgroups."""

    def __init__(self, binary: str, cgroup: Path | None = None, descriptors: int = DESCRIPTORS, memory_bytes: int = MEMORY_BYTES) -> None:
        super().__init__(binary, slots=[1, 1, 1])
        self.memory_bytes, self.redis_keys = memory_bytes, ""
        # The logs keep their default sizes, because those decide how much memory they need.
        self.keys = ""
        # By default, only the disk limits the namespace. This limit is several times its cache.
        self.files = f"reserve_bytes = 268435456\ntrash_ms = 0\nnamespace_bytes_max = {memory_bytes // 5}"
        self.cgroups = {i: cgroup / f"quorate-flood-{os.getpid()}-{i}" for i in self.ids} if cgroup else {}
        self.wraps = {i: ["prlimit", f"--data={memory_bytes}", f"--nofile={descriptors}", "--core=0"] for i in self.ids}

    def __enter__(self) -> Self:
        super().__enter__()
        for i, group in self.cgroups.items():
            group.mkdir()
            limit = group / "memory.max" if (group / "memory.max").exists() else group / "memory.limit_in_bytes"
            limit.write_text(str(self.memory_bytes))
            self.wraps[i] = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs"), *self.wraps[i]]
        return self

    def __exit__(self, *exception: object) -> None:
        super().__exit__(*exception)  # type: ignore[no-untyped-call]
        for group in self.cgroups.values():
            wait_until(f"{group} being empty", lambda procs=group / "cgroup.procs": not procs.read_text())
            group.rmdir()

    def write_config(self, i: int, members: list[int], join: bool = False) -> None:
        super().write_config(i, members, join)
        with open(self.config(i), "a") as config:
            config.write(f'\n[redis]\nlisten = "{self.redis_address(i)}"\n{self.redis_keys}\n')

    def redis_address(self, i: int) -> str:
        return str(self.address(REDIS_BASE, i))

    def redis(self, i: int = 1) -> redis.Redis:
        """A client with one connection, which never retries."""
        host, port = self.redis_address(i).split(":")
        return redis.Redis(host, int(port), socket_timeout=3 * PATIENCE_S, retry=Retry(NoBackoff(), 0), protocol=2, single_connection_client=True)

    def report(self, i: int) -> Any:
        """A node's `/status`."""
        with DIRECT.open(f"http://{self.admin(i)}/status", timeout=PATIENCE_S) as reply:
            return json.load(reply)

    def meter(self, i: int, service: str, name: str) -> Any:
        """A meter in a node's `/status`, with `used`, `limit` and `refusals`."""
        return next(meter for meter in self.report(i)["budgets"] if (meter["service"], meter["name"]) == (service, name))

    def roles(self) -> dict[str, Any]:
        """Each group's term and leader, and each view, as every node knows them."""
        found: dict[str, Any] = {}
        for i in self.ids:
            report = self.report(i)
            found |= {f"n{i} {group['name']}": (group["term"], group["leader"]) for group in report["groups"]}
            found |= {f"n{i} view {view['name']}": (view["epoch"], view["serving"]) for view in report["views"]}
        return found

    def start_serving(self) -> None:
        """Starts the nodes, and waits until every service has taken a write on every node and the chain is complete."""
        self.start_all()
        for service in BYSTANDERS:
            wait_served(self, service)

        def is_complete() -> bool:
            return all((views := self.report(i)["views"]) and all(len(view["serving"]) == len(self.ids) for view in views) for i in self.ids)

        wait_until("a complete chain", is_complete, 60)


def idle_connections(address: str, clean_up: ExitStack, count: int = DESCRIPTORS + 200, first: bytes = b"") -> list[socket.socket]:
    """Opens more connections than a node has descriptors, and sends `first` on each."""
    host, port = address.rsplit(":", 1)
    connections = [clean_up.enter_context(socket.create_connection((host, int(port)), PATIENCE_S)) for _ in range(count)]
    for connection in connections:
        with contextlib.suppress(OSError):
            connection.sendall(first)
    return connections


# A bystander is a client that writes and reads back a little. All but ZooKeeper's connect anew each time.
Step = Callable[[], None]


@contextlib.contextmanager
def zookeeper_client(nodes: CappedNodes, i: int) -> Iterator[Step]:
    client, states = connect(nodes.host(i), PATIENCE_S), list[str]()
    client.add_listener(states.append)

    def step() -> None:
        path = client.create_async("/bystander-", b"x", sequence=True).get(timeout=PATIENCE_S)
        client.delete_async(path).get(timeout=PATIENCE_S)
        assert not states, f"the session became {states}"

    try:
        yield step
    finally:
        close(client)


@contextlib.contextmanager
def etcd_client(nodes: CappedNodes, i: int) -> Iterator[Step]:
    def step() -> None:
        gateway, key = Gateway(nodes.etcd(i), PATIENCE_S), b64(f"bystander-{i}")
        with contextlib.closing(gateway.connection):
            gateway.call("/v3/kv/put", {"key": key, "value": key})
            assert gateway.call("/v3/kv/range", {"key": key})["kvs"][0]["value"] == key

    yield step


@contextlib.contextmanager
def redis_client(nodes: CappedNodes, i: int) -> Iterator[Step]:
    def step() -> None:
        with nodes.redis(i) as client:
            client.set(f"bystander-{i}", "x")
            assert client.get(f"bystander-{i}") == b"x"

    yield step


@contextlib.contextmanager
def files_client(nodes: CappedNodes, i: int) -> Iterator[Step]:
    def step() -> None:
        client = nodes.client(i)
        with contextlib.closing(client.connection):
            client.put(f"/bystander-{i}", b"x" * 10_000)
            assert len(client.get(f"/bystander-{i}")) == 10_000

    yield step


@contextlib.contextmanager
def jobs_client(nodes: CappedNodes, i: int) -> Iterator[Step]:
    def step() -> None:
        with DIRECT.open(f"http://{nodes.admin(i)}/jobs", timeout=PATIENCE_S) as reply:
            json.load(reply)

    yield step


BYSTANDERS = {"zookeeper": zookeeper_client, "etcd": etcd_client, "redis": redis_client, "files": files_client, "jobs": jobs_client}


def wait_served(nodes: CappedNodes, service: str) -> None:
    """Waits until a new client of the service is served on every node."""
    deadline = time.monotonic() + 90
    for i in nodes.ids:
        while True:
            try:
                with BYSTANDERS[service](nodes, i) as step:
                    step()
                break
            except Exception as error:
                if time.monotonic() > deadline:
                    raise AssertionError(f"n{i} does not serve {service}") from error
                time.sleep(0.2)


def process_tree(root: int) -> dict[int, int]:
    """The resident bytes of a process and of each of its descendants. A child that has not started its program yet has none."""
    found: dict[int, tuple[int, int]] = {}
    stacks: dict[int, str] = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = stat.read_text().rsplit(")", 1)[1].split()
            found[int(stat.parent.name)] = int(fields[1]), int(fields[21]) * os.sysconf("SC_PAGESIZE")
            stacks[int(stat.parent.name)] = fields[25]
    tree = [root] if root in found else []
    for parent in tree:
        tree.extend(pid for pid, (of, _) in found.items() if of == parent)
    return {pid: found[pid][1] for pid in tree if stacks[pid] != stacks.get(found[pid][0])}


class Watchers:
    """Runs the bystanders of the services that are not flooded on every node, and samples the nodes' memory."""

    def __init__(self, nodes: CappedNodes, flooded: set[str]) -> None:
        self.nodes, self.flooded, self.stack, self.stop = nodes, flooded, ExitStack(), threading.Event()
        self.errors: list[str] = []
        self.seconds: list[float] = []
        self.peak_bytes = 0

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            clients = [(service, i) for service in BYSTANDERS if service not in self.flooded for i in self.nodes.ids]
            steps = {f"{service} on n{i}": self.timed(stack.enter_context(BYSTANDERS[service](self.nodes, i))) for service, i in clients}
            for name, step in {**steps, "sampling memory": self.sample}.items():
                thread = threading.Thread(target=self.repeat, args=(name, step), daemon=True)
                thread.start()
                stack.callback(thread.join)
            stack.callback(self.stop.set)
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def timed(self, step: Step) -> Step:
        def timed_step() -> None:
            began = time.monotonic()
            step()
            self.seconds.append(time.monotonic() - began)

        return timed_step

    def sample(self) -> None:
        sums = [sum(process_tree(self.nodes.pid(i)).values()) for i in self.nodes.ids]
        self.peak_bytes = max(self.peak_bytes, *sums)

    def repeat(self, name: str, step: Step) -> None:
        while True:
            is_last = self.stop.is_set()
            try:
                step()
            except Exception as error:  # noqa: BLE001 (any error is a finding, which `run` reports)
                self.errors.append(f"{name}: {error!r}")
            if is_last:
                return
            self.stop.wait(0.2)


@dataclass
class Flood:
    service: str
    limit: str
    names: str
    short: bool
    function: Callable[[CappedNodes, ExitStack], str]

    def __str__(self) -> str:
        return f"{self.service}: {self.limit}"


FLOODS: list[Flood] = []


def flood(service: str, limit: str, names: str, short: bool = False) -> Callable[[Callable[[CappedNodes, ExitStack], str]], None]:
    """Registers a flood. The refusal must match `names`. A `short` flood takes seconds, and is part of `.ci/e2e`."""
    return lambda function: FLOODS.append(Flood(service, limit, names, short, function))


def run(nodes: CappedNodes, floods: list[Flood]) -> tuple[list[str], str]:
    """Runs floods at the same time and checks the cluster. Returns their refusals, and the effect on the others."""
    flooded = {flood.service for flood in floods}
    roles, processes = nodes.roles(), [pid for i in nodes.ids for pid in process_tree(nodes.pid(i))]
    try:
        with Watchers(nodes, flooded) as watchers, ExitStack() as clean_up, ThreadPoolExecutor() as threads:
            refusals = list(threads.map(lambda flood: flood.function(nodes, clean_up), floods))
            # The bystanders must also be served while the limit stays reached.
            time.sleep(1)
    finally:
        ended = [pid for pid in processes if not alive(pid)]
        assert not ended, f"processes {ended} exited\n" + "".join(nodes.log(i)[-1500:] for i in nodes.ids)
    for flood, refusal in zip(floods, refusals, strict=True):
        assert re.search(flood.names, refusal), f"the refusal does not name {flood.names!r}: {refusal!r}"
    assert not watchers.errors, f"bystanders saw {len(watchers.errors)} errors: {watchers.errors[:5]}"
    assert watchers.peak_bytes <= MEMORY_BYTES, f"a node and its children used {watchers.peak_bytes} bytes"
    for service in flooded & BYSTANDERS.keys():
        wait_served(nodes, service)
    # The group of jobs is listed only after its first job.
    changes = {name: (roles[name], now) for name, now in nodes.roles().items() if roles.get(name, now) != now}
    assert not changes, f"leaders or views changed: {changes}"
    return refusals, f"{len(watchers.seconds)} rounds, no error, slowest {max(watchers.seconds):.2f} s; peak {watchers.peak_bytes // 10**6} MB"
