"""Clients of every service that must not notice the trouble of another."""

import contextlib
import shutil
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from tests.etcd.leases import KeptAlive
from tests.harness import PATIENCE_S, Cluster, Node, User, tools
from tests.harness.http import Http
from tests.workloads import FilesLoad, Loads, RedisLoad, Workload
from tests.workloads.guests import GuestLoad
from tests.zookeeper.recipes import Sessions

SESSION_S, GUEST_PORT = 4, 4000
# The services that have a Raft group, with its name in the status.
GROUPS = {"zookeeper": "coordination", "etcd": "kv", "files": "files", "jobs": "jobs", "guests": "guests"}


class ShortLeases(KeptAlive):
    TTL_S = SESSION_S


class RunningGuest(GuestLoad):
    """Uses the guest of `use_every_service`, because a new one would need other services."""

    def prepare(self) -> None:
        self.port = GUEST_PORT


class JobListings(Workload):
    """Only reads, because a job needs files. Its one record is the job of `use_every_service`."""

    service = "jobs"

    def connect(self, user: User, node: Node, timeout_s: float) -> Http:
        return user.http("admin", node, timeout_s)

    def store(self, connection: Http, number: int) -> None:
        assert "wordcount" in connection.request("GET", "/jobs").ok().text

    def fetch(self, connection: Http, numbers: list[int]) -> dict[int, bytes]:
        self.store(connection, 0)
        return {number: self.record(number) for number in numbers}


LOADS: dict[str, Callable[..., Workload]] = {
    "zookeeper": partial(Sessions, session_s=SESSION_S),
    "etcd": ShortLeases,
    "redis": RedisLoad,
    "files": partial(FilesLoad, large_bytes=8192),
    "jobs": JobListings,
    "guests": RunningGuest,
}


def all_but(service: str) -> list[str]:
    return [it for it in LOADS if it != service]


def use_every_service(cluster: Cluster) -> dict[str, Workload]:
    """Returns the finished workloads, which can read their records back."""
    shutil.copy(tools.GUESTS.path / "kv.wasm", cluster.admin.home)
    cluster.admin.shell(f"""
        echo to be or not to be | quorate fs put - /words
        quorate mr run wordcount --input /words --output /counts
        quorate guest run kv kv.wasm --tls --port {GUEST_PORT}""")
    with unharmed(cluster[1], LOADS) as loads:
        cluster.wait_until_healthy()
    return dict(zip(LOADS, loads, strict=True))


@contextlib.contextmanager
def unharmed(node: Node, services: Iterable[str]) -> Iterator[Loads]:
    """Keeps clients working at a node. None may see an error, or lose a connection or a write. A new user would need the system group."""
    with Loads(node.cluster, [LOADS[it] for it in services], user=node.cluster.admin, nodes=[node], roaming=False, timeout_s=PATIENCE_S, pause_s=0.1) as loads:
        yield loads
        loads.wait_for_progress(rounds=3)
        assert not any(load.breaks.total() for load in loads if isinstance(load, Sessions)), "a session has lost its connection"
    assert not loads.errors, loads.errors
    print("the slowest rounds:", ", ".join(f"{load.service} {load.slowest_s() * 1000:.0f} ms" for load in loads))
