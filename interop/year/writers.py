"""Writers that never stop, and remember what was acknowledged."""

import contextlib
import itertools
import logging
import threading
import time
from collections.abc import Callable
from pathlib import Path

from stores import Store
from year_hosts import PATIENCE_S

PAUSE_S = 1.0


class Writer(threading.Thread):
    """Writes each number once. After an error, it connects to the next host, with what is in the folder then."""

    def __init__(self, kind: type[Store], folder: Path, hosts: Callable[[], list[str]]) -> None:
        super().__init__(daemon=True)
        self.kind = kind
        self.folder = folder
        self.hosts = hosts
        self.acknowledged: list[int] = []
        self.errors: list[str] = []
        self.stopping = threading.Event()

    def connect(self, host: str) -> contextlib.closing[Store]:
        return contextlib.closing(self.kind(self.folder, host))

    def run(self) -> None:
        numbers = itertools.count()
        while not self.stopping.wait(PAUSE_S):
            hosts = self.hosts()
            host = hosts[len(self.errors) % len(hosts)]
            try:
                with self.connect(host) as store:
                    while not self.stopping.is_set():
                        number = next(numbers)
                        store.write(number)
                        self.acknowledged.append(number)
                        self.stopping.wait(PAUSE_S)
            except Exception as error:  # noqa: BLE001  Each client has its own errors.
                self.errors.append(f"{host}: {error!r}")
                logging.getLogger(self.kind.name).warning(self.errors[-1])

    def stop(self) -> None:
        self.stopping.set()
        self.join()

    def wait_for_progress(self) -> None:
        """Waits for a write that begins after this call."""
        wanted = len(self.acknowledged) + 2
        end = time.monotonic() + PATIENCE_S
        while len(self.acknowledged) < wanted:
            assert time.monotonic() < end, f"{self.kind.name} takes no writes: {self.errors[-3:]}"
            time.sleep(0.2)

    def missing(self, host: str, numbers: list[int]) -> list[int]:
        """Reads through a new connection. A wrong value is never acceptable."""
        with self.connect(host) as store:
            found = store.read(numbers)
        wrong = [number for number in numbers if number in found and found[number] != self.kind.value(number)]
        assert not wrong, f"{self.kind.name} at {host} has wrong values for {wrong}"
        return [number for number in numbers if number not in found]

    def read_back(self) -> str:
        """Reads all acknowledged writes at one host, and the latest at the others. Returns a summary."""
        self.wait_for_progress()
        numbers = list(self.acknowledged)
        first, *others = self.hosts()
        for host, wanted in [(first, numbers), *((other, numbers[-3:]) for other in others)]:
            lost = self.missing(host, wanted)
            assert not lost, f"{self.kind.name} at {host} has lost the acknowledged writes {lost}"
        return f"{self.kind.name} {len(numbers)}"
