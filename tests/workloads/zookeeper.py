"""kazoo creates znodes, and competes for three of them."""

import random
from contextlib import AbstractContextManager
from typing import Any

from kazoo import exceptions
from kazoo.handlers.threading import KazooTimeoutError

from tests.harness import PATIENCE_S, Node, Nodes, User

from .workload import Client, Registers

# What holds for reads without `sync`, within a session.
PROMISES = "linearizable-writes,fifo,read-your-writes,monotonic-reads,session-order"


class ZooKeeperLoad(Registers):
    service, grants = "zookeeper", ("zookeeper:/{name}",)
    transient = (exceptions.ConnectionLoss, exceptions.SessionExpiredError, exceptions.OperationTimeoutError, KazooTimeoutError)

    def __init__(self, cluster: Nodes, **options: Any) -> None:
        super().__init__(cluster, **options)
        self.plain_reads: set[int] = set()

    def connect(self, user: User, node: Node, timeout_s: float) -> AbstractContextManager[Any]:
        return user.zookeeper(node, session_s=timeout_s, timeout=timeout_s)

    def prepare(self) -> None:
        with self.user.zookeeper(self.cluster.any) as session:
            for child in ("records", *self.keys):
                session.ensure_path(f"/{self.name}/{child}")

    def store(self, connection: Any, number: int) -> None:
        connection.create_async(f"/{self.name}/records/{number}", self.record(number)).get(timeout=self.timeout_s)

    def fetch(self, connection: Any, numbers: list[int]) -> dict[int, bytes]:
        connection.sync(f"/{self.name}")
        present = set(map(int, connection.get_children(f"/{self.name}/records"))).intersection(numbers)
        replies = {number: connection.get_async(f"/{self.name}/records/{number}") for number in present}
        return {number: reply.get(timeout=PATIENCE_S)[0] for number, reply in replies.items()}

    def read_plainly(self, connection: Any, key: str) -> tuple[int | None, Any]:
        data, stat = connection.get_async(f"/{self.name}/{key}").get(timeout=self.timeout_s)
        return int(data) if data else None, stat.version

    def read(self, connection: Any, key: str) -> tuple[int | None, Any]:
        connection.sync_async(f"/{self.name}/{key}").get(timeout=self.timeout_s)
        return self.read_plainly(connection, key)

    def write(self, connection: Any, key: str, value: int) -> None:
        assert self.swap(connection, key, -1, value)

    def swap(self, connection: Any, key: str, version: Any, value: int) -> bool:
        try:
            connection.set_async(f"/{self.name}/{key}", b"%d" % value, version).get(timeout=self.timeout_s)
        except exceptions.BadVersionError:
            return False
        return True

    def compete(self, client: Client) -> None:
        super().compete(client)
        key = random.choice(self.keys)
        with self.history.record(client.number, "read", key) as read:
            self.plain_reads.add(read["id"])
            read["result"], _ = self.read_plainly(client.connection, key)

    def verify(self) -> None:
        self.history.check(self.cluster.dir / f"{self.name}.jsonl", "--model", "kv", only=lambda it: it["id"] not in self.plain_reads)
        self.history.check(self.cluster.dir / f"{self.name}-all.jsonl", "--model", "kv", "--promise", PROMISES)
