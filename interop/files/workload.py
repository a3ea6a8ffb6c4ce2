"""Clients that write during faults, and then check everything that was acknowledged."""

import random
import threading
import time
from collections.abc import Callable, Container, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Protocol, Self

from file_cluster import MIB, UNKNOWN, Refused, WebHdfs, wait_until

LARGE_FILES = 16


def content(seed: object, size: int) -> bytes:
    return random.Random(str(seed)).randbytes(size)


def record(writer: int, number: int) -> bytes:
    return f"{writer} {number} {content(number, number * 37 % 300).hex()}\n".encode()


class Gateways(Protocol):
    """A cluster's WebHDFS ports. `processes` holds the nodes that run."""

    @property
    def ids(self) -> Sequence[int]: ...
    @property
    def processes(self) -> Container[int]: ...
    def client(self, i: int | None = None) -> WebHdfs: ...


class Workload:
    """Small files, large files that are replaced in turn, and records in one shared file. A refusal fails the test."""

    def __init__(self, nodes: Gateways) -> None:
        self.nodes = nodes
        self.writers = dict(enumerate([self.small_file, self.large_file, self.append, self.append, self.append], 1))
        self.done = dict.fromkeys(self.writers, 0)
        self.files: dict[str, tuple[int, int]] = {}
        self.slowest_s = 0.0
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(len(self.writers))

    def __enter__(self) -> Self:
        self.nodes.client().put("/records", b"")
        self.running = [self.pool.submit(self.run, writer) for writer in self.writers]
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self.stopping.set()
        self.pool.shutdown()
        if kind is None:
            self.raise_failures()
            self.verify()

    def small_file(self, writer: int, number: int, client: WebHdfs) -> None:
        # Without `overwrite`, a retry that is applied twice is refused.
        path, size = f"/small/{number}", number * 131 % 4000
        client.call("PUT", path, "CREATE", content(number, size), client=writer, sequence=number)
        self.files[path] = (number, size)

    def large_file(self, writer: int, number: int, client: WebHdfs) -> None:
        path, size = f"/large/{number % LARGE_FILES}", 3 * MIB + number
        if path in self.files:
            assert client.get(path) in (content(*self.files[path]), content(number, size)), path
        client.put(path, content(number, size), client=writer, sequence=number)
        self.files[path] = (number, size)

    def append(self, writer: int, number: int, client: WebHdfs) -> None:
        client.call("POST", "/records", "RECORDAPPEND", record(writer, number), client=writer, sequence=number)

    def run(self, writer: int) -> None:
        took = 0.0
        # Resting as long as a request took bounds the load on any machine.
        while not self.stopping.wait(min(max(took, 0.02), 0.5)):
            began = time.monotonic()
            request = partial(self.writers[writer], writer, self.done[writer] + 1)
            wait_until("an acknowledgement", partial(self.attempt, request), 120, 0.01)
            self.done[writer] += 1
            took = time.monotonic() - began
            self.slowest_s = max(self.slowest_s, took)

    def attempt(self, request: Callable[[WebHdfs], None]) -> bool:
        node = random.choice(self.nodes.ids)
        if node not in self.nodes.processes:
            return False
        try:
            request(self.nodes.client(node))
        except UNKNOWN:
            return False
        except Refused as refusal:
            raise AssertionError(f"n{node} refused a request") from refusal
        return True

    def raise_failures(self) -> None:
        for writer in self.running:
            if writer.done():
                writer.result()

    def wait_for_progress(self) -> None:
        before = dict(self.done)

        def has_progressed() -> bool:
            self.raise_failures()
            return all(self.done[writer] >= count + 2 for writer, count in before.items())

        wait_until("progress of every writer", has_progressed, 120)

    def verify(self) -> None:
        client = self.nodes.client()
        for path, (number, size) in self.files.items():
            assert client.get(path) == content(number, size), path
        found = client.get("/records").splitlines(keepends=True)
        appenders = [writer for writer, act in self.writers.items() if act == self.append]
        expected = [record(writer, number + 1) for writer in appenders for number in range(self.done[writer])]
        assert sorted(found, key=lambda line: line.split()[0]) == expected, "a record is lost, doubled, torn or out of order"

    def __str__(self) -> str:
        small, large, *records = self.done.values()
        return f"{small} small files, {large} large, {sum(records)} records; slowest request {self.slowest_s:.2f} s"
