"""Variants of the Redis workload, and clients that may get no error."""

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

from redis.crc import key_slot

from tests.harness import PATIENCE_S, Nodes, background, wait_until
from tests.workloads import Client, RedisLoad

from .chains import settled, tag_of


class ChainLoad(RedisLoad):
    """Each voter also gets a client that only reads. A node that is cut off blocks its writer, but must not give its reader stale data."""

    def __init__(self, cluster: Nodes, **options: Any) -> None:
        super().__init__(cluster, nodes=cluster.voters * 2, local=True, timeout_s=30, **options)
        self.writers = self.clients[: len(cluster.voters)]

    def _round(self, client: Client) -> None:
        if client.number < len(self.writers):
            super()._round(client)
            return
        began = time.monotonic()
        self.read(client.number, client.connection, self.list_of(next(self.numbers)))
        client.rounds.append((began, time.monotonic()))
        self.stopping.wait(self.pause_s * random.uniform(0, 2))


class ShardLoad(RedisLoad):
    """Each round uses every shard. Half of the clients follow the map of slots; the others send every key to their node."""

    def prepare(self) -> None:
        self.tags = [tag_of(shard) for shard in settled(self.cluster, self.instance)["shards"]]
        self.routes: dict[int, tuple[Any, list[Any]]] = {}

    def route(self, client: Client) -> list[Any]:
        """A connection for each shard. After an error, the client has a new connection, and fetches the map again."""
        if client.number % 2:
            return [client.connection] * len(self.tags)
        if client.number not in self.routes or self.routes[client.number][0] is not client.connection:
            # The number of shards may have changed since the tags were chosen.
            rows = client.connection.execute_command("CLUSTER", "SLOTS")
            slots = [key_slot(tag.encode()) for tag in self.tags]
            primaries = [f"{row[2][0].decode()}:{row[2][1]}" for slot in slots for row in rows if row[0] <= slot <= row[1]]
            own = self.user.address("redis", client.node)
            connections = [client.connection if it == own else self.user.redis(it, self.instance, self.timeout_s) for it in primaries]
            self.routes[client.number] = client.connection, connections
        return self.routes[client.number][1]

    def compete(self, client: Client) -> None:
        for tag, connection in random.sample(list(zip(self.tags, self.route(client), strict=True)), len(self.tags)):
            number = next(self.numbers)
            self.read_and_append(client.number, connection, tag + self.list_of(number // len(self.tags)), number)


@contextlib.contextmanager
def repeating(*requests: Callable[[], object], pause_s: float = 0.05, rounds: int = 3) -> Iterator[Callable[[], None]]:
    """Repeats each request in a thread, and allows no error. Yields a function that waits for new rounds of all, as both ends of the block do."""
    stopping, counts = threading.Event(), [0] * len(requests)

    def repeat(index: int) -> None:
        while not stopping.wait(pause_s):
            requests[index]()
            counts[index] += 1

    def wait_for_progress() -> None:
        goals = [count + rounds for count in counts]
        wait_until("progress of the clients", lambda: any(it.done() for it in threads) or all(map(int.__ge__, counts, goals)))
        for thread in threads:
            if thread.done():
                thread.result()

    threads = [background(repeat, index) for index in range(len(requests))]
    try:
        wait_for_progress()
        yield wait_for_progress
        wait_for_progress()
    finally:
        stopping.set()
    for thread in threads:
        thread.result(PATIENCE_S)


def counter(client: Any, *keys: str) -> Callable[[], None]:
    """A request for `repeating` that increments the keys, and finds any lost or doubled write."""
    values = {key: client.incr(key) for key in keys}

    def count() -> None:
        for key in keys:
            values[key] += 1
            assert client.incr(key) == values[key], key

    return count


def counting(client: Any, prefix: object) -> Callable[[], None]:
    """The same for 50 new counters, of which each call increments one."""
    calls = itertools.count()

    def count() -> None:
        turn, number = divmod(next(calls), 50)
        assert client.incr(f"{prefix}:{number}") == turn + 1

    return count
