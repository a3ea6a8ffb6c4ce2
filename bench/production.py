"""Quorate as people run it: three voters from `init` and `join`, with TLS, and a user with scoped grants.

It uses only verbs that every build with `init` has, so that older builds can be measured too.
"""

import contextlib
import json
import os
import signal
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / "interop" / folder) for folder in ("harness", "files", "s3")]
import secure_cluster as ports
import systems
from cluster import wait_until
from credentials import PLAIN, USER, Credentials
from generators import family
from object_cluster import Voters
from rivals import exported

# The names are those of `quorate bench`, where it has one.
PORTS = {"zk": ports.ZOOKEEPER, "kv": ports.ETCD, "redis": ports.REDIS, "s3": ports.S3, "files": ports.WEBHDFS, "jobs": ports.ADMIN}
GROUPS = {"zk": "coordination", "kv": "kv", "s3": "files", "files": "files", "jobs": "jobs"}
HOME = f"/user/{USER}"
# `redis-benchmark -t` uses keys that start with `key:`.
GRANTS = ("zookeeper:/quorate-bench", "etcd:quorate-bench", "redis:quorate-bench/*", "redis:key:*", "s3:quorate-bench", f"files:{HOME}", "jobs")


class Cluster(Voters):
    credentials = PLAIN

    def __init__(self, binary: str, place: Path) -> None:
        bases = (*PORTS.values(), *systems.PORT_BASES, ports.GUESTS, ports.SENTINEL)
        super().__init__(binary, place, systems.free([range(base, base + 4) for base in bases], 1000))

    def found(self, grants: tuple[str, ...]) -> None:
        self.create()
        with contextlib.chdir(self.dir):
            self.quorate("user", "add", USER, *(f"--grant={it}" for it in grants))
        self.wait_until_well("system")
        self.credentials = Credentials(self.dir / USER, s3_key(self.dir / USER / "s3.env"))

    def start(self, *hosts: int) -> None:
        """`init` and `join` listen on all addresses, but a benchmark needs only loopback."""
        for config in map(self.config, hosts):
            config.write_text(config.read_text().replace('"0.0.0.0', f'"{ports.HOST}'))
        super().start(*hosts)

    def version(self) -> str:
        return self.run("--version").strip()

    def address(self, service: str, host: int) -> str:
        return f"{ports.HOST}:{self.port(PORTS[service], host)}"

    def addresses(self, service: str) -> list[str]:
        return [self.address(service, host) for host in self.hosts]

    def pids(self) -> list[int]:
        return [self.processes[host].pid for host in sorted(self.processes)]

    def host_of(self, node: int) -> int:
        return next(host for host in self.hosts if self.node_id(host) == node)

    def chain(self) -> list[int]:
        """The hosts that serve Redis, from the head on."""
        view = json.loads(self.quorate("view", "show", "redis", "--json"))
        return [self.host_of(node) for node in view["serving"]] if view else []

    def leader_first(self, service: str) -> list[int]:
        if service == "redis":
            return list(wait_until("a chain of three", lambda: len(chain := self.chain()) == len(self.hosts) and chain, self.patience, 0.2))
        leader = self.leader(GROUPS[service])
        return sorted(self.hosts, key=lambda host: host != leader)

    def elections(self) -> int:
        return sum(log.read_text().count("became leader") for log in self.dir.glob("n*.log"))

    def snapshots(self, service: str) -> set[Path]:
        """The service's finished snapshots on one node. Each has a new name."""
        pattern = "redis/log/snapshot-*.snap" if service == "redis" else f"log/snapshot-{self.group(1, GROUPS[service])['id']}-*.snap"
        return set(self.data(1).glob(pattern))

    def kill(self, *hosts: int) -> None:
        """Also kills the processes that the nodes have started, as the loss of a host does."""
        for pid in family([self.processes[host].pid for host in hosts if self.processes[host].poll() is None]):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        super().kill(*hosts)

    def revive(self) -> None:
        self.start(*(host for host in self.hosts if host not in self.processes))
        self.wait_until_well()
        self.wait_for_replicas()

    def shut_down(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for host in list(self.processes):
            self.processes.pop(host).wait(self.patience)


def s3_key(file: Path) -> dict[str, str]:
    return {name: exported(file)[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}


@contextlib.contextmanager
def started(binary: str, settings: dict[str, str] | None = None, grants: tuple[str, ...] = GRANTS) -> Iterator[Cluster]:
    """`settings` has lines for the configuration, by table; "" is the top level."""
    with tempfile.TemporaryDirectory() as folder, Cluster(binary, Path(folder)) as cluster:
        cluster.settings = settings or {}
        cluster.found(grants)
        yield cluster


class Quorate(systems.System):
    """The cluster as a system for the workloads of rows.py."""

    name = "quorate"

    def __init__(self, binary: str, folder: str, service: str, grants: tuple[str, ...] = GRANTS) -> None:
        self.binary, self.folder, self.service, self.grants = binary, os.path.join(folder, self.name), service, grants

    def version(self) -> str:
        return self.cluster.version()

    def choose_ports(self) -> None:
        self.cluster = Cluster(self.binary, Path(self.folder))

    def start(self) -> None:
        if self.cluster.hosts:
            self.cluster.start(*self.cluster.hosts)
        else:
            self.cluster.found(self.grants)
            self.credentials = self.cluster.credentials

    def halt(self) -> None:
        self.cluster.shut_down()

    def hosts(self) -> str:
        return ",".join(self.cluster.addresses(self.service))

    def pids(self) -> list[int]:
        return self.cluster.pids()

    def leader_pid(self) -> int:
        return self.cluster.processes[self.cluster.leader(GROUPS[self.service])].pid

    def kill_leader(self) -> None:
        self.cluster.kill(self.cluster.leader(GROUPS[self.service]))

    def revive(self) -> None:
        self.cluster.revive()
        self.cluster.wait_until_well(GROUPS[self.service])
