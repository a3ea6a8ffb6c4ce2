"""redis-py sets keys, appends unique numbers to shared lists, and reads whole lists: plainly, in transactions and in scripts.

So the checker finds any write that was lost or doubled, and any stale read.
"""

import random
from typing import Any

import redis

from tests.harness import PATIENCE_S, Node, Nodes, User

from .workload import Client, Workload

# Clients move to a new list after this many numbers, which keeps the history small.
NUMBERS_PER_LIST = 100
# The script pauses while the list ends with an element that nobody may see.
APPEND = """redis.call('RPUSH', KEYS[1], -1) for i = 1, ARGV[2] do end
    redis.call('RPOP', KEYS[1]) return redis.call('RPUSH', KEYS[1], ARGV[1])"""
READ = "for i = 1, ARGV[1] do end return redis.call('LRANGE', KEYS[1], 0, -1)"
SPINS = (0, 0, 0, 300_000)


class RedisLoad(Workload):
    service, transient = "redis", (redis.RedisError, OSError)

    def __init__(self, cluster: Nodes, *, instance: str = "", **options: Any) -> None:
        self.instance = instance
        super().__init__(cluster, **options)

    def own_grants(self) -> list[str]:
        return [f"redis@{self.instance}" if self.instance else f"redis:{self.name}:*"]

    def connect(self, user: User, node: Node, timeout_s: float) -> Any:
        return user.redis(node, self.instance, timeout_s)

    def store(self, connection: Any, number: int) -> None:
        connection.set(f"{self.name}:record:{number}", self.record(number))

    def fetch(self, connection: Any, numbers: list[int]) -> dict[int, bytes]:
        pipeline = connection.pipeline(transaction=False)
        for number in numbers:
            pipeline.get(f"{self.name}:record:{number}")
        return dict(zip(numbers, pipeline.execute(), strict=True))

    def compete(self, client: Client) -> None:
        number = next(self.numbers)
        self.read_and_append(client.number, client.connection, self.list_of(number), number)

    def list_of(self, number: int) -> str:
        return f"{self.name}:list:{number // NUMBERS_PER_LIST}"

    def read_and_append(self, client: int, connection: Any, key: str, number: int) -> None:
        self.read(client, connection, key)
        with self.history.record(client, "append", key, number) as append:
            try:
                self.append(connection, key, number)
            except redis.ResponseError:
                # A refused write must not take effect: the checker rejects a read that returns it.
                append["type"] = "fail"
                raise

    def append(self, connection: Any, key: str, number: int) -> None:
        match random.randrange(3):
            case 0:
                connection.rpush(key, number)
            case 1:
                connection.eval(APPEND, 1, key, number, random.choice(SPINS))
            case _:
                connection.pipeline().rpush(key, -1).rpop(key).rpush(key, number).execute()

    def read(self, client: int, connection: Any, key: str) -> None:
        with self.history.record(client, "read", key) as read:
            items = connection.lrange(key, 0, -1) if random.randrange(3) else connection.eval_ro(READ, 1, key, random.choice(SPINS))
            read["result"] = [int(item) for item in items] or None

    def verify(self) -> None:
        for client in filter(lambda it: it.node.is_well, self.clients):
            with self.connect(self.user.reloaded(), client.node, PATIENCE_S) as connection:
                for key in {operation["key"] for operation in self.history.operations}:
                    self.read(client.number, connection, key)
        self.history.check(self.cluster.dir / f"{self.name}.jsonl")
