"""Voters and workers that serve Redis, each with its own build, rack and settings, and a client that counts its writes."""

import contextlib
import functools
import json
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import redis
from hosts import DIRECT, wait_until
from instance_cluster import Instances, at_port
from redis.backoff import NoBackoff
from redis.retry import Retry

# Importing `hosts` has put the harness on the path.
from cluster import REDIS_BASE  # isort: skip
from nodes import ADMIN, MEMBER, Nodes  # isort: skip


class Layout:
    """`racks` has a letter for each node, or `-` for no rack. The nodes after the first `voters` are workers."""

    def __init__(self, binary: str, voters: int, racks: str) -> None:
        self.ids, self.voters, self.racks = list(range(1, len(racks) + 1)), voters, racks
        self.nodes: Any = Nodes(binary, self.ids)
        self.settings = dict.fromkeys(self.ids, "")

    def start(self, *ids: int) -> None:
        for i in ids:
            Path(self.nodes.config(i)).write_text(self.configuration(i))
            self.nodes.start(i)
        wait_until(f"nodes {ids} starting", lambda: all(map(self.status, ids)), 60)

    def configuration(self, i: int) -> str:
        text = f'node = {i}\ndata_dir = "n{i}"\nsegment_bytes = 1048576\n' + f'rack = "{self.racks[i - 1]}"\n' * (self.racks[i - 1] != "-")
        for node in sorted({*self.ids[: self.voters], i}):
            text += f'[[members]]\nid = {node}\nmember = "{self.nodes.address(MEMBER, node)}"\nadmin = "{self.nodes.address(ADMIN, node)}"\n'
            text += f'zookeeper = "{self.nodes.host(node)}"\n' + "worker = true\n" * (node > self.voters)
        return f'{text}[redis]\nlisten = "{self.nodes.address(REDIS_BASE, i)}"\n{self.settings[i]}\n'

    def use_build(self, binary: str) -> None:
        """Sets the build of the commands, and of the nodes that start from here on."""
        self.nodes.binary = os.path.abspath(binary)

    def instances(self) -> Instances:
        return Instances(lambda noun, *words: self.nodes.quorate(noun, "--admin", self.nodes.admin(1), *words, timeout=120))

    def redis_address(self, i: int) -> str:
        return str(self.nodes.address(REDIS_BASE, i))

    def url_at(self, url: str, i: int) -> str:
        return at_port(url, int(self.redis_address(i).split(":")[1]))

    def client(self, i: int, timeout: float = 30) -> Any:
        """A client that never sends a command twice."""
        host, port = self.redis_address(i).split(":")
        return redis.Redis(host, int(port), socket_timeout=timeout, socket_connect_timeout=1, retry=Retry(NoBackoff(), 0))

    def status(self, i: int) -> Any:
        try:
            with DIRECT.open(f"http://{self.nodes.admin(i)}/status", timeout=5) as answer:
                return json.load(answer)
        except OSError:
            return None

    def has_files(self, i: int) -> bool:
        return any(Path(self.nodes.directory(i)).glob("redis*"))

    def wait_for_chain(self, is_expected: Callable[[list[int]], bool]) -> list[int]:
        """Waits until the placed nodes are as expected and serve, and no other running node has the files of a replica. Returns them."""

        def chain() -> list[int] | None:
            statuses = {i: self.status(i) for i in self.nodes.processes}
            if not all(statuses.values()):
                return None
            serving = sorted(i for i, status in statuses.items() if status["redis"]["state"] == "serving")
            lists = [sorted(view["serving"]) for status in statuses.values() for view in status["views"]]
            lists += [status["redis"].get("placed") or serving for status in statuses.values()]
            lists += [sorted(filter(self.has_files, statuses))]
            return serving if all(it == serving for it in lists) and is_expected(serving) else None

        try:
            return list(wait_until("the expected chain", chain, 90, 0.1))
        except AssertionError as error:
            raise AssertionError("\n".join(f"n{i}:\n{self.nodes.log(i)[-1500:]}" for i in self.nodes.processes)) from error

    def restart(self, i: int, settings: str) -> None:
        self.settings[i] = settings
        self.nodes.stop(i)
        self.start(i)

    def wait_until_strict(self) -> None:
        admins = ",".join(map(self.nodes.admin, self.ids))

        def passes() -> bool:
            with contextlib.suppress(AssertionError):
                return bool(self.nodes.quorate("status", "--strict", "--admin", admins))
            return False

        wait_until("`status --strict` passing", passes, 90, 0.3)

    @contextlib.contextmanager
    def writing(self, through: list[int]) -> Iterator[set[int]]:
        """Adds numbers to a set in the background, through these nodes in turn. Yields the acknowledged ones."""
        acknowledged: set[int] = set()
        is_over = threading.Event()

        def write() -> None:
            clients, number = [self.client(i, 3) for i in through], 0
            while not is_over.wait(0.01):
                number += 1
                with contextlib.suppress(redis.RedisError):
                    clients[number % len(clients)].sadd("numbers", number)
                    acknowledged.add(number)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield acknowledged
        finally:
            is_over.set()
            thread.join()

    def check(self, acknowledged: set[int], at: list[int]) -> None:
        """Waits for some more writes, and checks that the nodes have all that were acknowledged."""
        count = len(acknowledged)
        wait_until("further writes", lambda: len(acknowledged) > count + 3, 60)
        for i in at:
            expected = acknowledged.copy()
            lost = expected - set(map(int, wait_until(f"a read at n{i}", functools.partial(self.read, i), 60)))
            assert not lost, f"n{i} lacks {sorted(lost)}"

    def read(self, i: int) -> Any:
        with contextlib.suppress(redis.RedisError):
            return self.client(i).smembers("numbers")
