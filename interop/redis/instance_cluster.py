"""What the tests of named instances share: the commands of `quorate redis`, and a secure cluster with a user for each instance."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import redis
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.retry import Retry

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, alive, wait_until
from secure_cluster import ADMIN, HOST, REDIS, SENTINEL, Proof, SecureCluster

__all__ = [
    "ADMIN", "HOST", "REDIS", "SENTINEL", "InstanceCluster", "Instances", "Proof", "Record",
    "alive", "at_port", "connect", "eventually", "namespaces", "refusal", "tag_of", "wait_until", "wait_until_busy",
]

# These limits detect a hang, not a slow machine.
PATIENCE_S = 120


class Instances:
    """`quorate` runs a command at the cluster, and returns its output or raises an `AssertionError`."""

    def __init__(self, quorate: Callable[..., str]) -> None:
        self.quorate = quorate

    def create(self, name: str, *options: str) -> Any:
        return json.loads(self.quorate("redis", "create", name, *options, "--json"))

    def listed(self) -> dict[str, Any]:
        return {it["name"]: it for it in json.loads(self.quorate("redis", "list", "--json"))}

    def settled(self, name: str, is_expected: Callable[[Any], object] = lambda _: True) -> Any:
        """Waits until every shard has all its replicas and no other, and the instance is as expected. Returns its entry in the list."""
        seen: list[object] = [None]

        def entry() -> Any:
            try:
                seen[0] = instance = self.listed()[name]
            except (AssertionError, KeyError) as error:
                seen[0] = error
                return None
            is_whole = all(sorted(it["serving"]) == sorted(it["placed"]) and len(it["placed"]) == instance["replicas"] for it in instance["shards"])
            return is_whole and is_expected(instance) and instance

        try:
            return wait_until(f"{name} settling", entry, PATIENCE_S, 0.3)
        except AssertionError as error:
            raise AssertionError(f"{error}: {seen[0]}") from None


class InstanceCluster(SecureCluster):
    def __init__(self, binary: str, *options: str) -> None:
        super().__init__(binary, *options)
        self.instances, self.ca = Instances(self.quorate), str(self.admin / "ca.pem")
        self.joined: dict[int, subprocess.Popen[bytes]] = {}

    def create(self, name: str, *options: str) -> str:
        """Creates an instance and its user `NAME-app`. Returns that user's URL."""
        self.instances.create(name, *options)
        return self.add_user(f"{name}-app", f"redis@{name}")[name]

    def add_user(self, name: str, *grants: str) -> dict[str, str]:
        """Waits until every running node knows the new user. Returns its URLs, by instance."""
        added = json.loads(self.quorate("user", "add", name, *(f"--grant={it}" for it in grants), "--json"))
        proof = Proof.of(self.dir / name)
        wait_until(f"{name} on all nodes", lambda: all(self.request(proof, ADMIN + i - 1, "GET", "/roles")[0] != 401 for i in self.running()), PATIENCE_S)
        return dict(added.get("redis_urls", {}))

    def client(self, url: str, node: int | None = None, **options: Any) -> Any:
        return connect(at_port(url, REDIS + node - 1) if node else url, ssl_ca_certs=self.ca, **options)

    def admin_url(self, instance: str | None) -> str:
        """The administrator's URL for an instance, or for `default`."""
        return f"rediss://{f'admin.{instance}' if instance else ''}:{Proof.of(self.admin).token}@{HOST}:{REDIS}"

    def running(self) -> list[int]:
        return [i for i, pid in self.pids().items() if alive(pid)]

    def status(self, node: int) -> Any:
        return json.loads(self.request(Proof.of(self.admin), ADMIN + node - 1, "GET", "/status")[1])

    def replicas(self, name: str) -> list[Any]:
        """What the running nodes say of their replicas of an instance, each with its `node`."""
        return [{**it, "node": i} for i in self.running() for it in self.status(i)["redis"].get("instances", []) if it["instance"] == name]

    def kill_processes(self, name: str) -> int:
        """Kills all processes of an instance at once, and returns their number."""
        pids = [it["pid"] for it in self.replicas(name)]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        wait_until("the end of the processes", lambda: not any(map(alive, pids)))
        return len(pids)

    def join_worker(self) -> int:
        """Adds a worker with `invite` and `join`, and returns its id. It runs until the script's namespace ends."""
        node = max(self.pids()) + 1
        token = self.quorate("invite", "--role", "worker").strip()
        command = [self.binary, "join", token, "--dir", str(self.dir / f"joined{node}"), "--advertise", HOST, "--port-offset", str(node - 1)]
        with (self.dir / f"joined{node}.log").open("wb") as log:
            self.joined[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

        def reported_id() -> Any:
            with contextlib.suppress(OSError, ValueError, KeyError):
                return self.status(node)["id"]

        assert wait_until("the new worker", reported_id, PATIENCE_S, 0.2) == node
        return node

    def pids(self) -> dict[int, int]:
        return super().pids() | {i: process.pid for i, process in self.joined.items()}

    def stop_all(self) -> None:
        for process in self.joined.values():
            process.kill()
            process.wait()
        super().stop_all()

    def logs(self, size: int = 2_000) -> str:
        return "\n".join(f"{log.relative_to(self.dir)}:\n{log.read_text()[-size:]}" for log in sorted([*self.dir.glob("n*/node.log"), *self.dir.glob("joined*.log")]))


def connect(url: str, **options: Any) -> Any:
    """A client that never sends a command twice."""
    return redis.Redis.from_url(url, **{"socket_timeout": PATIENCE_S, "socket_connect_timeout": PATIENCE_S, "retry": Retry(NoBackoff(), 0), **options})


def at_port(url: str, port: int) -> str:
    parts = urlsplit(url)
    return parts._replace(netloc=f"{parts.netloc.rsplit(':', 1)[0]}:{port}").geturl()


def tag_of(shard: Any) -> str:
    """A hash tag that puts a key into this shard."""
    first, last = shard["slots"]
    return next(f"{{{number}}}" for number in itertools.count() if first <= key_slot(str(number).encode()) <= last)


def refusal(request: Callable[..., object], *arguments: object) -> str:
    """The error that a request must get, with its code."""
    try:
        reply = request(*arguments)
    except (redis.ResponseError, redis.AuthenticationError) as error:
        return f"{getattr(error, 'status_code', None) or ''} {error}".strip()
    raise AssertionError(f"{arguments} was answered with {reply!r}")


def wait_until_busy(client: Any) -> None:
    """Asks with a read, because a write that arrives before a script is overdue waits for it."""

    def is_busy() -> bool:
        try:
            client.get("probe")
        except redis.ResponseError as error:
            return "BUSY" in str(error)
        return False

    wait_until("a busy instance", is_busy, 50)


def eventually(what: str, request: Callable[..., object], *arguments: object) -> None:
    """Repeats a request until it gives a true reply instead of an error."""
    errors: list[redis.RedisError] = []

    def attempt() -> object:
        try:
            return request(*arguments)
        except redis.RedisError as error:
            errors.append(error)
            return None

    try:
        wait_until(what, attempt, PATIENCE_S, 0.1)
    except AssertionError as error:
        raise AssertionError(f"{error}: {errors[-1:]}") from None
