"""Quorate as people run it: three voters from `init` and `join`, with TLS, and a user with scoped grants."""

import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path

from tests.harness import Cluster, Node, Nodes, eventually, run, wait_until
from tests.harness.node import Config
from tests.redis.chains import instances, settled

from . import systems
from .credentials import USER, Credentials, s3_key

# The names are those of `quorate bench`, where it has one.
PORTS = {"zk": "zookeeper", "kv": "etcd", "redis": "redis", "s3": "s3", "files": "webhdfs", "jobs": "admin"}
GROUPS = {"zk": "coordination", "kv": "kv", "s3": "files", "files": "files", "jobs": "jobs"}
# If a cluster has this Redis instance, its user's Redis clients log in there.
INSTANCE = "bench"
INSTANCE_PORT_DISTANCE = 20
HOME = f"/user/{USER}"
# `redis-benchmark -t` uses keys that start with `key:`.
GRANTS = ("zookeeper:/quorate-bench", "etcd:quorate-bench", "redis:quorate-bench/*", "redis:key:*", "s3:quorate-bench", f"files:{HOME}", "jobs")


def listen_on_loopback(node: Node) -> None:
    node.config_file.write_text(node.config_file.read_text().replace('"0.0.0.0', '"127.0.0.1'))


@contextlib.contextmanager
def started(binary: str, config: Config | None = None, grants: tuple[str, ...] = GRANTS) -> Iterator[Cluster]:
    """The data is in the folder of `tempfile`, beside the rivals', so that `--dir` chooses the disk of both."""
    with Cluster(0, binary=Path(binary), config=config, hosts=False, compare_digests=False, prepare=listen_on_loopback) as cluster:
        # Every build with `init` has these verbs, so older builds can be measured too.
        cluster.init()
        for _ in range(2):
            cluster.join(token=cluster.invite())
        wait_for_replicas(cluster)
        cluster.admin.s3().create_bucket(Bucket="objects")
        cluster.add_user(USER, *grants)
        wait_until_caught_up(cluster)
        yield cluster


def credentials(cluster: Nodes) -> Credentials:
    folder = cluster.admin.home / USER
    return Credentials(folder, s3_key(folder / "s3.env"), f"{USER}.{INSTANCE}" if has_instance(cluster) else USER)


def has_instance(cluster: Nodes) -> bool:
    return any(cluster[1].data_dir.glob(f"redis-{INSTANCE}-*"))


def create_instance(cluster: Nodes) -> None:
    """The user must have a grant for it."""
    cluster.quorate(f"redis create {INSTANCE} --maxmemory 512M")
    settled(cluster, INSTANCE)


def open_instance_port(cluster: Nodes, name: str, address: str) -> str:
    """Returns the address at which a node serves the instance without its relay. An older build has only the relay."""
    if "--port" not in cluster.quorate("redis set --help"):
        return address
    cluster.quorate(f"redis set {name} --port {6379 + INSTANCE_PORT_DISTANCE}")
    host, _, usual = address.rpartition(":")
    port = int(usual) + INSTANCE_PORT_DISTANCE
    eventually(lambda: socket.create_connection((host, port)).close())
    return f"{host}:{port}"


def version(cluster: Nodes) -> str:
    return run(cluster.binary, "--version").stdout.strip()


def address(node: Node, service: str) -> str:
    return node.cluster.admin.address(PORTS[service], node)


def pids(cluster: Nodes) -> list[int]:
    return [node.pid for node in cluster if node.is_running]


def chain(cluster: Nodes) -> list[Node]:
    """The nodes that serve Redis, from the head on."""
    view = instances(cluster)[INSTANCE]["shards"][0] if has_instance(cluster) else cluster.admin.json("view show redis")
    return [cluster[id] for id in view["serving"]] if view else []


def leader_first(cluster: Nodes, service: str) -> list[Node]:
    if service == "redis":
        return wait_until("a chain of three", lambda: nodes if len(nodes := chain(cluster)) == 3 else None)
    leader = cluster.leader(GROUPS[service])
    return [leader, *cluster.others(leader)]


def snapshots(cluster: Nodes, service: str) -> set[Path]:
    """The service's finished snapshots on one node. Each has a new name."""
    pattern = "redis*/log/snapshot-*.snap" if service == "redis" else f"log/snapshot-{cluster[1].groups()[GROUPS[service]]['id']}-*.snap"
    return set(cluster[1].data_dir.glob(pattern))


def wait_until_caught_up(cluster: Nodes) -> None:
    def check() -> None:
        for node in cluster:
            groups = node.groups()
            assert all(groups[name]["leader"] and not groups[name].get("outage") and groups[name]["applied"] >= last for name, last in goals.items()), groups

    goals = {name: it["last"] for node in cluster for name, it in eventually(node.groups).items() if it["role"] == "leader"}
    eventually(check, AssertionError, KeyError, OSError)


def wait_for_replicas(cluster: Nodes) -> None:
    """Waits until every chunkserver is live, and no chunk lacks a replica. Where there are workers, only they store chunks."""

    def check() -> None:
        with cluster.admin.webhdfs() as files:
            health = files.ask("GETHEALTH")
        assert sum(it["state"] == "live" for it in health["servers"]) == len(cluster.workers or cluster.voters) and not health["underReplicated"], health

    eventually(check)


def revive(cluster: Nodes) -> None:
    cluster.start()
    wait_until_caught_up(cluster)
    wait_for_replicas(cluster)


class Quorate(systems.System):
    """Gives the cluster the interface of the rivals in systems.py."""

    name = "quorate"

    def __init__(self, binary: str, service: str, grants: tuple[str, ...] = GRANTS) -> None:
        self.binary, self.service, self.grants = binary, service, grants

    @contextlib.contextmanager
    def started(self) -> Iterator[None]:
        with started(self.binary, grants=self.grants) as cluster:
            self.cluster, self.credentials = cluster, credentials(cluster)
            yield

    def version(self) -> str:
        return version(self.cluster)

    def hosts(self) -> str:
        return self.cluster.addresses(PORTS[self.service])

    def pids(self) -> list[int]:
        return pids(self.cluster)

    def leader_pid(self) -> int:
        return self.cluster.leader(GROUPS[self.service]).pid

    def kill_leader(self) -> None:
        self.cluster.leader(GROUPS[self.service]).kill()

    def revive(self) -> None:
        revive(self.cluster)
