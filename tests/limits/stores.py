"""One client with a model for each service, which adds and deletes numbered values through faults and refusals."""

import contextlib
import itertools
import random
import time
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

import redis

from tests.harness import Node, Refused, User, b64, eventually
from tests.zookeeper import wire
from tests.zookeeper.wire import create, flag, integer, multi, text

from .floods.zookeeper import NO_NODE, QUOTA_EXCEEDED

T = TypeVar("T")
Items = dict[int, int]
UNKNOWN = (OSError, wire.Closed, redis.ConnectionError, redis.TimeoutError)
BATCH_BYTES = 400_000


def value(number: int, size: int) -> bytes:
    return (b"%011d," % number * (size // 12 + 1))[:size]


class Store:
    """`model` has the size of each value that must exist. A batch is atomic, and adds only new numbers."""

    name = ""
    batch_max = 100
    retry_seconds = 120

    def __init__(self, user: User, nodes: Iterable[Node | str], memory_bytes: int) -> None:
        self.user, self.nodes, self.memory_bytes = user, itertools.cycle(nodes), memory_bytes
        self.random, self.numbers = random.Random(random.random()), itertools.count()
        self.model: Items = {}
        self.deleted: list[int] = []
        self.bytes = self.refusals = 0
        self.node = next(self.nodes)
        self.link: Any = None

    def connect(self, node: Node | str) -> Any:
        raise NotImplementedError

    def write(self, items: Items) -> bool:
        """Returns False if the service is full."""
        raise NotImplementedError

    def erase(self, numbers: list[int]) -> None:
        raise NotImplementedError

    def holds(self, number: int, size: int) -> bool:
        """Whether the value exists. It must be right if so."""
        raise NotImplementedError

    def count(self) -> int:
        raise NotImplementedError

    def make_room(self) -> None:
        """Does what the manual asks for after deletions."""

    def use(self, node: Node | str) -> None:
        self.node, self.link = node, None

    def once(self, request: Callable[[], T]) -> T:
        try:
            if self.link is None:
                self.link = self.connect(self.node)
            return request()
        except UNKNOWN:
            self.use(next(self.nodes))
            raise

    def retry(self, request: Callable[[], T]) -> T:
        return eventually(lambda: self.once(request), *UNKNOWN, seconds=self.retry_seconds)

    def settle(self, number: int, size: int) -> bool:
        """Finds out whether a value exists, after a request with an unknown outcome has had time to end."""
        # A silent host may still pass the request on when it comes back.
        time.sleep(20)
        return self.retry(lambda: self.holds(number, size))

    def add(self, sizes: range) -> int:
        """Adds one batch, and returns its bytes. That is 0 if the service is full."""
        items = {next(self.numbers): self.random.choice(sizes) for _ in range(max(1, min(self.batch_max, BATCH_BYTES // sizes.stop)))}
        self.retry(lambda: None)
        try:
            is_done = self.once(lambda: self.write(items))
        except UNKNOWN:
            if not self.settle(*next(iter(items.items()))):
                return self.add(sizes)
            is_done = True
        if not is_done:
            self.refusals += 1
            return 0
        self.model |= items
        self.bytes += sum(items.values())
        return sum(items.values())

    def fill(self, sizes: range) -> None:
        """Adds values until a refusal lasts, as it does not while a loan is on its way."""
        before = -1
        while self.bytes > before:
            before = self.bytes + self.memory_bytes // 100
            self.make_room()
            while self.add(sizes):
                pass
            time.sleep(2)

    def delete(self, numbers: list[int]) -> int:
        """Deletes one batch, and returns its bytes."""
        while True:
            self.retry(lambda: None)
            try:
                self.once(lambda: self.erase(numbers))
                break
            except UNKNOWN:
                if not self.settle(numbers[0], self.model[numbers[0]]):
                    break
        self.deleted = [*self.deleted[-200:], numbers[0]]
        freed = sum(map(self.model.pop, numbers))
        self.bytes -= freed
        return freed

    def scattered(self, part: float) -> Iterator[list[int]]:
        """A random part of the values, in batches."""
        numbers = self.random.sample(list(self.model), int(len(self.model) * part))
        return (numbers[at : at + self.batch_max] for at in range(0, len(numbers), self.batch_max))

    def turn_over(self, part: float, sizes: range, go_on: Callable[[], bool] = lambda: True) -> None:
        """Replaces a part of the values by as many bytes in new ones."""
        owed, since_room = 0, 0
        for numbers in itertools.takewhile(lambda _: go_on(), self.scattered(part)):
            freed = self.delete(numbers)
            owed, since_room = owed + freed, since_room + freed
            if since_room > self.memory_bytes // 100:
                self.make_room()
                since_room = 0
            while owed > 0 and (added := self.add(sizes)):
                owed -= added

    def verify(self, samples: int = 200) -> None:
        assert (count := self.retry(self.count)) == len(self.model), f"{self.name} has {count} values, not {len(self.model)}"
        for number in self.random.sample(list(self.model), min(samples, len(self.model))):
            assert self.retry(lambda: self.holds(number, self.model[number])), f"{self.name} has lost {number}"  # noqa: B023
        for number in self.deleted:
            assert not self.retry(lambda: self.holds(number, 0)), f"{self.name} still has {number}"  # noqa: B023


class Redis(Store):
    name, db = "redis", 0

    def connect(self, node: Node | str) -> Any:
        return self.user.redis(node, timeout=60, db=self.db, protocol=2, single_connection_client=True)

    def once(self, request: Callable[[], T]) -> T:
        def with_outages() -> T:
            try:
                return request()
            except redis.ResponseError as error:
                if any(word in f"{type(error).__name__} {error}".upper() for word in ("NOREPLICAS", "MASTERDOWN")):
                    raise redis.ConnectionError from error
                raise

        return super().once(with_outages)

    def write(self, items: Items) -> bool:
        try:
            self.store(items)
        except redis.exceptions.OutOfMemoryError:
            return False
        return True

    def store(self, items: Items) -> None:
        self.link.mset({number: value(number, size) for number, size in items.items()})

    def erase(self, numbers: list[int]) -> None:
        self.link.delete(*numbers)

    def holds(self, number: int, size: int) -> bool:
        found = self.link.get(number)
        assert found in (None, value(number, size)), number
        return found is not None

    def count(self) -> int:
        return int(self.link.dbsize())


class RedisHashes(Redis):
    """Each hash begins with 40 fields and keeps 10."""

    name, db, batch_max = "redis hashes", 1, 20
    SCRIPT = """for i, key in ipairs(KEYS) do
        for field = 1, 40 do redis.call('HSET', key, field, ARGV[i]) end
        for field = 1, 40 do if field % 4 > 0 then redis.call('HDEL', key, field) end end end"""

    def store(self, items: Items) -> None:
        self.link.eval("#!lua\n" + self.SCRIPT, len(items), *items, *(value(number, size // 10) for number, size in items.items()))

    def holds(self, number: int, size: int) -> bool:
        found = self.link.hgetall(number)
        assert found in ({}, {b"%d" % field: value(number, size // 10) for field in range(4, 41, 4)}), number
        return bool(found)


class Etcd(Store):
    name = "etcd"

    def connect(self, node: Node | str) -> Any:
        return self.user.etcd(node, 30)

    def write(self, items: Items) -> bool:
        puts = [{"request_put": {"key": b64(f"v/{number}"), "value": b64(value(number, size))}} for number, size in items.items()]
        try:
            self.link.call("kv/txn", success=puts)
        except Refused as error:
            if "database space exceeded" in str(error):
                return False
            raise
        return True

    def erase(self, numbers: list[int]) -> None:
        self.link.call("kv/txn", success=[{"request_delete_range": {"key": b64(f"v/{number}")}} for number in numbers])

    def holds(self, number: int, size: int) -> bool:
        found = [b64decode(it["value"]) for it in self.link.call("kv/range", key=b64(f"v/{number}")).get("kvs", [])]
        assert found in ([], [value(number, size)]), number
        return bool(found)

    def count(self) -> int:
        return int(self.link.call("kv/range", **self.link.range_of("v/"), count_only=True).get("count", 0))

    def make_room(self) -> None:
        def compact() -> None:
            revision = self.link.call("kv/range", key=b64("none"))["header"]["revision"]
            try:
                self.link.call("kv/compaction", revision=revision, physical=True)
            except Refused as error:
                if "has been compacted" not in str(error):
                    raise
            for alarm in self.link.call("maintenance/alarm").get("alarms", []):
                self.link.call("maintenance/alarm", action="DEACTIVATE", **alarm)

        self.retry(compact)


class ZooKeeper(Store):
    name = "zookeeper"

    def connect(self, node: Node | str) -> Any:
        link = wire.Connection(self.user, node)
        link.socket.settimeout(30)
        link.ask(wire.CREATE, create("/v", b""))
        link.ask(wire.SYNC, text("/"))
        return link

    def write(self, items: Items) -> bool:
        reply = self.link.ask(wire.MULTI, multi((wire.CREATE, create(f"/v/{number}", value(number, size))) for number, size in items.items()))
        codes = {reply[1]} if reply[0] == "error" else {result[1] for result in reply[1] if result[0] == wire.ERROR}
        assert not codes or QUOTA_EXCEEDED in codes, reply
        return not codes

    def erase(self, numbers: list[int]) -> None:
        reply = self.link.ask(wire.MULTI, multi((wire.DELETE, text(f"/v/{number}") + integer(-1)) for number in numbers))
        assert reply[0] == "ok" and all(result[0] == wire.DELETE for result in reply[1]), reply

    def holds(self, number: int, size: int) -> bool:
        reply = self.link.ask(wire.GET_DATA, text(f"/v/{number}") + flag(False))
        assert reply[1] in (NO_NODE, value(number, size)), number
        return bool(reply[0] == "ok")

    def count(self) -> int:
        return int(self.link.ask(wire.EXISTS, text("/v") + flag(False))[1]["children"])


class Files(Store):
    """A value is a chain of directories with long names, because only names take the master's memory."""

    name, batch_max = "files", 1

    def connect(self, node: Node | str) -> Any:
        return self.user.webhdfs(node, 30)

    @staticmethod
    def path(number: int, size: int) -> str:
        return f"/v/{number}" + f"/{value(number, 250).decode()}" * min(30, size // 250)

    def write(self, items: Items) -> bool:
        try:
            self.link.call("PUT", self.path(*next(iter(items.items()))), "MKDIRS")
        except Refused as refusal:
            assert "NSQuotaExceededException" in str(refusal), refusal
            return False
        return True

    def erase(self, numbers: list[int]) -> None:
        self.link.call("DELETE", f"/v/{numbers[0]}", "DELETE", recursive="true", skiptrash="true")

    def holds(self, number: int, size: int) -> bool:
        with contextlib.suppress(Refused):
            return bool(self.link.ask("GETFILESTATUS", self.path(number, size)))
        return False

    def count(self) -> int:
        return int(self.link.ask("GETFILESTATUS", "/v")["childrenNum"])
