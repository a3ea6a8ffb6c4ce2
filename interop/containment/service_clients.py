"""A client of each service that never retries, and a load that records its errors and its slowest request."""

import base64
import contextlib
import http.client
import json
import shutil
import socket
import sys
import threading
import time
import uuid
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import redis
from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError
from redis.backoff import NoBackoff
from redis.retry import Retry

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import Missing, wait_until
from secure_cluster import ADMIN, ETCD, HOST, REDIS, WEBHDFS, ZOOKEEPER, Proof, SecureCluster

PATIENCE = 120
NODES = (1, 2, 3)
GUEST = Path(__file__).resolve().parents[2] / "target/guests/kv.wasm"
GUEST_PORT = 4000
SESSION_S = 4
# The services that have a Raft group, with its name in the status.
GROUPS = {"zookeeper": "coordination", "etcd": "kv", "files": "files", "jobs": "jobs", "guests": "guests"}


def status(cluster: SecureCluster, node: int) -> Any:
    code, body = cluster.request(Proof.of(cluster.admin), ADMIN + node - 1, "GET", "/status")
    assert code == 200, (code, body)
    return json.loads(body)


def groups(cluster: SecureCluster, node: int) -> dict[str, Any]:
    return {group["name"]: group for group in status(cluster, node)["groups"]}


def wait_until_well(cluster: SecureCluster) -> None:
    try:
        wait_until("a strict status", lambda: cluster.run(cluster.admin, "quorate status --strict").returncode == 0, PATIENCE, 0.3)
    except AssertionError as error:
        raise AssertionError(cluster.run(cluster.admin, "quorate status").stdout) from error


def use_every_service(cluster: SecureCluster) -> None:
    if not GUEST.exists() or not Path(cluster.binary).with_name("quorate-guest").exists():
        raise Missing("quorate-guest")
    shutil.copy(GUEST, cluster.dir)
    (cluster.dir / "words").write_text("to be or not to be\n")
    cluster.shell(cluster.admin, f"""
        quorate fs put words /words
        quorate mr run wordcount --input /words --output /counts
        quorate guest run kv kv.wasm --port {GUEST_PORT}""")
    for connect in CLIENTS.values():
        with contextlib.closing(connect(cluster, 1)) as client:
            client.request("first")
    wait_until_well(cluster)


class Client:
    """Talks to one node."""

    def __init__(self, cluster: SecureCluster, node: int) -> None:
        self.cluster, self.node, self.proof = cluster, node, Proof.of(cluster.admin)
        self.connection: http.client.HTTPSConnection | None = None

    def call(self, port: int, method: str, path: str, body: object = None) -> Any:
        self.connection = self.connection or self.cluster.connect(self.proof, port + self.node - 1)
        self.connection.request(method, path, None if body is None else json.dumps(body), {"Authorization": f"Bearer {self.proof.token}"})
        reply = self.connection.getresponse()
        content = reply.read()
        assert reply.status == 200, (reply.status, content)
        return json.loads(content)

    def request(self, name: str) -> None:
        """Makes one small request, and raises an error if it fails or the session has ended. Most clients write `name`."""
        raise NotImplementedError

    def written(self) -> set[str] | None:
        """The names that the service holds, or None if the client writes none."""
        return None

    def close(self) -> None:
        if self.connection:
            self.connection.close()


class ZooKeeper(Client):
    def __init__(self, cluster: SecureCluster, node: int) -> None:
        super().__init__(cluster, node)
        folder = cluster.admin
        self.kazoo = KazooClient(f"{HOST}:{ZOOKEEPER + node - 1}", timeout=SESSION_S, use_ssl=True, ca=str(folder / "ca.pem"),
                                 certfile=str(folder / "user.pem"), keyfile=str(folder / "user.key"))
        self.kazoo.start(PATIENCE)
        self.kazoo.ensure_path("/load")
        self.changes: list[str] = []
        self.kazoo.add_listener(self.changes.append)

    def request(self, name: str) -> None:
        assert not self.changes, self.changes
        self.kazoo.create_async(f"/load/{name}").get(timeout=PATIENCE)

    def written(self) -> set[str]:
        self.kazoo.sync("/load")
        return set(self.kazoo.get_children("/load"))

    def close(self) -> None:
        self.kazoo.stop()
        self.kazoo.close()


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Etcd(Client):
    def __init__(self, cluster: SecureCluster, node: int) -> None:
        super().__init__(cluster, node)
        self.lease = self.call(ETCD, "POST", "/v3/lease/grant", {"TTL": SESSION_S})["ID"]

    def request(self, name: str) -> None:
        self.call(ETCD, "POST", "/v3/kv/put", {"key": b64(f"load/{name}")})
        renewed = self.call(ETCD, "POST", "/v3/lease/keepalive", {"ID": self.lease})
        assert int(renewed["result"].get("TTL", 0)) > 0, renewed

    def written(self) -> set[str]:
        found = self.call(ETCD, "POST", "/v3/kv/range", {"key": b64("load/"), "range_end": b64("load0")})
        return {base64.b64decode(it["key"]).decode().removeprefix("load/") for it in found["kvs"]}


class Redis(Client):
    def __init__(self, cluster: SecureCluster, node: int) -> None:
        super().__init__(cluster, node)
        self.redis: Any = redis.Redis(HOST, REDIS + node - 1, username="admin", password=self.proof.token, ssl=True, decode_responses=True,
                                      ssl_ca_certs=str(cluster.admin / "ca.pem"), socket_timeout=PATIENCE, retry=Retry(NoBackoff(), 0))

    def request(self, name: str) -> None:
        self.redis.sadd("load", name)

    def written(self) -> set[str]:
        return set(self.redis.smembers("load"))

    def close(self) -> None:
        self.redis.close()


class Files(Client):
    def request(self, name: str) -> None:
        self.call(WEBHDFS, "PUT", f"/webhdfs/v1/load/{name}?op=MKDIRS")

    def written(self) -> set[str]:
        return {it["pathSuffix"] for it in self.call(WEBHDFS, "GET", "/webhdfs/v1/load?op=LISTSTATUS")["FileStatuses"]["FileStatus"]}


class Jobs(Client):
    """Only reads, because a job needs files."""

    def request(self, name: str) -> None:
        assert self.call(ADMIN, "GET", "/jobs")


class Guests(Client):
    def __init__(self, cluster: SecureCluster, node: int) -> None:
        super().__init__(cluster, node)
        self.stream = socket.create_connection((HOST, GUEST_PORT + node - 1), PATIENCE).makefile("rwb")

    def request(self, name: str) -> None:
        self.stream.write(b"INCR requests\r\n")
        self.stream.flush()
        assert self.stream.readline().startswith(b":")

    def close(self) -> None:
        self.stream.close()


CLIENTS: dict[str, type[Client]] = {"zookeeper": ZooKeeper, "etcd": Etcd, "redis": Redis, "files": Files, "jobs": Jobs, "guests": Guests}


class Load(threading.Thread):
    """Repeats a client's request until it is stopped, or until the first error."""

    def __init__(self, client: Client) -> None:
        super().__init__(daemon=True)
        self.client, self.stopped = client, threading.Event()
        self.acknowledged: set[str] = set()
        self.error: Exception | None = None
        self.slowest_s = 0.0

    def run(self) -> None:
        while not self.stopped.wait(0.05):
            name, began = uuid.uuid4().hex, time.monotonic()
            try:
                self.client.request(name)
            except (AssertionError, OSError, http.client.HTTPException, KazooException, KazooTimeoutError, redis.RedisError) as error:
                self.error = error
                return
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)
            self.acknowledged.add(name)


def advance(loads: dict[str, Load], count: int = 5) -> None:
    """Waits until each load has made some more requests, and checks that none has had an error."""
    goals = {load: len(load.acknowledged) + count for load in loads.values()}
    wait_until("the clients' progress", lambda: all(load.error or len(load.acknowledged) >= goal for load, goal in goals.items()), PATIENCE)
    errors = {service: load.error for service, load in loads.items() if load.error}
    assert not errors, errors


@contextlib.contextmanager
def unharmed(cluster: SecureCluster, node: int, services: Iterable[str]) -> Iterator[dict[str, Load]]:
    """Keeps clients of these services working at a node. None may see an error, or lose a write."""
    loads = {service: Load(CLIENTS[service](cluster, node)) for service in services}
    try:
        for load in loads.values():
            load.start()
        advance(loads)
        for load in loads.values():
            load.slowest_s = 0
        yield loads
        advance(loads)
        for service, load in loads.items():
            load.stopped.set()
            load.join()
            written = load.client.written()
            assert not load.error and (written is None or load.acknowledged <= written), (service, load.error)
    finally:
        for load in loads.values():
            load.stopped.set()
            load.join(PATIENCE)
            load.client.close()


def slowest(loads: dict[str, Load]) -> str:
    service = max(loads, key=lambda it: loads[it].slowest_s)
    return f"{loads[service].slowest_s * 1000:.0f} ms ({service})"
