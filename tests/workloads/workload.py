"""The clients' loop, their progress, and the record of what was acknowledged."""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager
from typing import Any, ClassVar, NamedTuple, Self

from tests.harness import PATIENCE_S, Node, Nodes, User, background, eventually, wait_until
from tests.harness.history import History
from tests.harness.verdict import Watched

_names = itertools.count(1)


@dataclasses.dataclass
class Client:
    number: int
    node: Node
    connection: Any = None
    # When each round without an error began and ended.
    rounds: list[tuple[float, float]] = dataclasses.field(default_factory=list)

    def __repr__(self) -> str:
        return f"client {self.number} at {self.node}"


class Error(NamedTuple):
    time: float
    node: Node
    text: str


class Workload(Watched):
    """In each round, a client stores a record that is never changed, and then competes with the others for a few shared keys.

    The `with` block begins and ends with progress of every client. Then all records are read back, and the history is checked.
    """

    service: ClassVar[str]
    # Those of the workload's own user. `{name}` is the workload's name.
    grants: ClassVar[tuple[str, ...]]
    # After these errors, a client connects again. Any other fails the test.
    transient: tuple[type[Exception], ...] = (OSError,)

    def __init__(self, cluster: Nodes, *, user: User | None = None, nodes: Iterable[Node] = (), roaming: bool = False, local: bool = False,
                 pause_s: float = 0.05, timeout_s: float = 10, name: str = "") -> None:
        """
        user: by default, a new user who may use only the workload's own data.
        nodes: each gets a client; by default, the voters.
        roaming: after an error, a client turns to the next voter. Otherwise, it stays with its node.
        local: each client runs on its node's host, so it is on that side of a cut.
        name: that of its user, and of its znode, prefix, directory or bucket.
        """
        self.cluster, self.roaming, self.local, self.pause_s, self.timeout_s = cluster, roaming, local, pause_s, timeout_s
        self.name = name or f"{self.service}-{next(_names)}"
        self.user = user or (cluster.add_user(self.name, *self.own_grants()) if cluster.admin.certificate and cluster.admin.folder else cluster.admin)
        self.clients = [Client(number, node) for number, node in enumerate(list(nodes) or cluster.voters)]
        self.history, self.numbers = History(), itertools.count(1)
        # When each record was acknowledged.
        self.stored: dict[int, float] = {}
        self.errors: list[Error] = []
        self.patience_s = PATIENCE_S
        self.stopping = threading.Event()
        self._threads: list[Future[None]] = []

    def own_grants(self) -> list[str]:
        return [grant.format(name=self.name) for grant in self.grants]

    def connect(self, user: User, node: Node, timeout_s: float) -> AbstractContextManager[Any]:
        raise NotImplementedError

    def prepare(self) -> None:
        """Creates what the clients need. It is repeated after a transient error."""

    def store(self, connection: Any, number: int) -> None:
        raise NotImplementedError

    def fetch(self, connection: Any, numbers: list[int]) -> dict[int, bytes]:
        """Those of the records that exist."""
        raise NotImplementedError

    def compete(self, client: Client) -> None:
        pass

    def verify(self) -> None:
        """Checks what `compete` has seen."""

    def record(self, number: int) -> bytes:
        return random.Random(number).randbytes(8 + number * 37 % 200).hex().encode()

    def open(self) -> None:
        eventually(self.prepare, *self.transient)
        self._threads = [background(self._run, client) for client in self.clients]
        self.wait_for_progress()

    def _run(self, client: Client) -> None:
        while not self.stopping.is_set():
            host = client.node.host.enter() if self.local else contextlib.nullcontext()
            try:
                with host, self.connect(self.user.reloaded(), client.node, self.timeout_s) as client.connection:
                    while not self.stopping.is_set():
                        self._round(client)
            except self.transient as error:
                self.errors.append(Error(time.monotonic(), client.node, f"{type(error).__name__}: {error}"))
                if self.roaming:
                    voters = self.cluster.voters
                    client.node = next((node for node in voters if node.id > client.node.id), voters[0])
                self.stopping.wait(max(self.pause_s, 0.2))

    def _round(self, client: Client) -> None:
        began, number = time.monotonic(), next(self.numbers)
        self.store(client.connection, number)
        self.stored[number] = time.monotonic()
        self.compete(client)
        client.rounds.append((began, time.monotonic()))
        # Resting as long as the round took bounds the load on any machine.
        self.stopping.wait(self.pause_s and max(self.pause_s, min(time.monotonic() - began, 0.5)) * random.uniform(0.5, 1.5))

    def wait_for_progress(self, *nodes: Node, rounds: int = 1, since: float | None = None) -> float:
        """Waits for new rounds of every client at these nodes, or at any node without a fault. Returns the seconds until the first had ended."""
        start = since or time.monotonic()
        clients = [it for it in self.clients if (it.node in nodes if nodes else self.roaming or it.node.is_well)]
        assert clients, f"no client of {self.name} can make progress"

        def have_progressed() -> bool:
            for thread in filter(Future.done, self._threads):
                thread.result()
            late = [it for it in clients if len(it.rounds) < rounds or it.rounds[-rounds][0] < start]
            assert not late or time.monotonic() < start + self.patience_s, f"no progress in {self.name} of {late}; the last errors: {self.errors[-4:]}"
            return not late

        wait_until(f"progress of {self.name}", have_progressed, float("inf"))
        return min(ended for it in clients for began, ended in it.rounds if began >= start) - start

    def slowest_s(self, since: float = 0) -> float:
        """The duration of the slowest round."""
        return max(ended - began for it in self.clients for began, ended in it.rounds if ended > since)

    def longest_pause_s(self, since: float = 0) -> float:
        """The longest time in which no record was acknowledged."""
        return max(later - earlier for earlier, later in itertools.pairwise(sorted(self.stored.values())) if later > since)

    def read_back(self, user: User | None = None, node: Node | None = None, before: float = float("inf")) -> None:
        """Checks the records that were acknowledged before a `time.monotonic()`. With another cluster's user, it checks a restored backup."""
        reader = user or self.user.reloaded()
        numbers = [number for number, when in self.stored.copy().items() if when < before]
        assert numbers, f"{self.name} has no record to check"

        def fetch() -> dict[int, bytes]:
            with self.connect(reader, node or (reader.cluster or self.cluster).any, PATIENCE_S) as connection:
                return self.fetch(connection, numbers)

        found = eventually(fetch, *self.transient)
        wrong = [number for number in numbers if found.get(number) != self.record(number)]
        assert not wrong, f"{self.name} has lost or changed {len(wrong)} of {len(numbers)} acknowledged records: {wrong[:20]}"

    def finish(self) -> None:
        self.wait_for_progress()
        self.stopping.set()
        for thread in self._threads:
            thread.result(self.patience_s)
        assert all(it.rounds for it in self.clients), f"no progress in {self.name} of {[it for it in self.clients if not it.rounds]}"
        self.read_back()
        self.verify()
        print(f"{self.name}: {len(self.stored)} records, {len(self.errors)} errors")

    def close(self) -> None:
        self.stopping.set()
        concurrent.futures.wait(self._threads, 2 * self.timeout_s)


class Registers(Workload):
    """The clients read, write and swap shared registers. No value is written twice."""

    def read(self, connection: Any, key: str) -> tuple[int | None, Any]:
        """Returns the value, and the version that `swap` takes."""
        raise NotImplementedError

    def write(self, connection: Any, key: str, value: int) -> None:
        raise NotImplementedError

    def swap(self, connection: Any, key: str, version: Any, value: int) -> bool:
        raise NotImplementedError

    keys: ClassVar[tuple[str, ...]] = ("x", "y", "z")

    def compete(self, client: Client) -> None:
        key, value = random.choice(self.keys), next(self.numbers)
        with self.history.record(client.number, "read", key) as read:
            read["result"], version = self.read(client.connection, key)
        if random.random() < 0.3:
            with self.history.record(client.number, "write", key, value):
                self.write(client.connection, key, value)
        else:
            with self.history.record(client.number, "cas", key, [read["result"], value]) as swap:
                swap["result"] = self.swap(client.connection, key, version, value)

    def verify(self) -> None:
        self.history.check(self.cluster.dir / f"{self.name}.jsonl", "--model", "kv")


class Loads(contextlib.ExitStack[bool | None]):
    """Several workloads at once: `with Loads(cluster, STORES) as loads`. The options go to each of them."""

    def __init__(self, cluster: Nodes, kinds: Iterable[Callable[..., Workload]], **options: Any) -> None:
        super().__init__()
        self.loads = [kind(cluster, **{"pause_s": 0.3} | options) for kind in kinds]

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as entered:
            for load in self.loads:
                entered.enter_context(load)
            self.push(entered.pop_all())
        return self

    def __iter__(self) -> Iterator[Workload]:
        return iter(self.loads)

    @property
    def errors(self) -> dict[str, list[Error]]:
        return {load.name: load.errors for load in self if load.errors}

    def wait_for_progress(self, *nodes: Node, rounds: int = 1) -> float:
        since = time.monotonic()
        return max(load.wait_for_progress(*nodes, rounds=rounds, since=since) for load in self)
