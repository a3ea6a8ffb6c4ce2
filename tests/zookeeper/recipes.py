"""Workloads whose kazoo sessions move between the servers, and must never expire."""

import collections
import contextlib
import threading
import time
from typing import Any

from kazoo import exceptions
from kazoo.client import KazooState
from kazoo.retry import RetryFailedError

from tests.harness import PATIENCE_S, Node, Nodes, User, eventually, wait_until
from tests.workloads import Client, ZooKeeperLoad
from tests.workloads.workload import Error

from . import wire

EAGER = {"max_tries": -1, "delay": 0.02, "max_delay": 0.2}


class Sessions(ZooKeeperLoad):
    """Each client has a busy and an idle session, which own an ephemeral znode each. They begin at its node, and know the nodes of all clients."""

    def __init__(self, cluster: Nodes, *, session_s: float = 10, **options: Any) -> None:
        super().__init__(cluster, **{"roaming": True, "timeout_s": PATIENCE_S} | options)
        self.session_s, self.root = session_s, f"/{self.name}"
        # The id that each session began with, and how often it has lost its connection.
        self.sessions: dict[Any, int] = {}
        self.breaks: collections.Counter[Any] = collections.Counter()
        self._closing = contextlib.ExitStack()

    def open(self) -> None:
        eventually(self.prepare, *self.transient)
        for client in self.clients:
            client.connection = self.open_session(client.number)
            self.open_session(client.number)
        self.begin()
        super().open()

    def open_session(self, first: int) -> Any:
        nodes = dict.fromkeys(it.node for it in self.clients[first:] + self.clients[:first])
        session = self._closing.enter_context(self.user.zookeeper(*nodes, session_s=self.session_s, command_retry=EAGER))
        session.add_listener(lambda state: self.breaks.update({session: state != KazooState.CONNECTED}))
        self.sessions[session] = session.client_id[0]
        session.create(f"{self.root}/session-{self.sessions[session]}", ephemeral=True)
        return session

    def begin(self) -> None:
        """Is called once the sessions are open."""

    def _run(self, client: Client) -> None:
        while not self.stopping.is_set():
            try:
                self._round(client)
            except (*self.transient, RetryFailedError) as error:
                self.errors.append(Error(time.monotonic(), client.node, repr(error)))
                self.stopping.wait(0.02)

    def read(self, connection: Any, key: str) -> tuple[int | None, Any]:
        """A `sync` promises nothing about a read on a later connection."""
        breaks = self.breaks[connection]
        found = super().read(connection, key)
        if self.breaks[connection] != breaks:
            raise exceptions.ConnectionLoss
        return found

    def verify(self) -> None:
        super().verify()
        for session, id in self.sessions.items():
            session.retry(session.sync, self.root)
            assert session.client_id[0] == id, f"the session {id:x} of a live client has expired"
        for node in filter(lambda it: it.is_well, self.cluster.voters):
            self.read_back(node=node)
            with self.user.reloaded().zookeeper(node) as reader:
                reader.sync(self.root)
                self.verify_at(reader)

    def verify_at(self, reader: Any) -> None:
        """Checks the tree of one server."""
        for id in self.sessions.values():
            assert reader.get(f"{self.root}/session-{id}")[1].ephemeralOwner == id

    def close(self) -> None:
        self.stopping.set()
        self._closing.close()
        super().close()


class Recipes(Sessions):
    """In each round, a client also commits a transaction, raises a Counter, holds a Lock and wins an Election. Watches follow the first client."""

    def begin(self) -> None:
        self.committed, self.increments = [0] * len(self.clients), [0] * len(self.clients)
        # An object that is used again finds the znode that it has created before a lost reply.
        self.locks = [it.connection.Lock(f"{self.root}/lock") for it in self.clients]
        self.elections = [it.connection.Election(f"{self.root}/election") for it in self.clients]
        self.held = {"lock": threading.Lock(), "election": threading.Lock()}
        self.values: list[int] = []
        self.children: list[int] = []
        watcher = self.open_session(0)
        for client in self.clients:
            watcher.create(f"{self.root}/{client.number}", b"0")
        watcher.DataWatch(f"{self.root}/0", lambda data, _: self.values.append(int(data)))
        watch = watcher.ChildrenWatch(f"{self.root}/0", lambda names: self.children.append(len(names)))

        def watch_again(state: str) -> None:
            # kazoo forgets to, if the connection drops between a reply and its callback.
            if state == KazooState.CONNECTED:
                watcher.handler.spawn(watch._get_children)

        watcher.add_listener(watch_again)

    def compete(self, client: Client) -> None:
        super().compete(client)
        self.commit(client)
        counter = client.connection.Counter(f"{self.root}/counter")
        counter += 1
        self.increments[client.number] += 1
        lock, election = self.locks[client.number], self.elections[client.number]
        try:
            with lock:
                self.hold("lock", 0.01)
            # It is held for longer than the lock, so that the next candidate has to wait.
            election.run(self.hold, "election", 0.05)
        finally:
            client.connection.retry(lock.release)
            client.connection.retry(election.lock.release)

    def commit(self, client: Client) -> None:
        """Creates the next child of the client's znode, and writes its number into that znode."""
        path, number, attempts = f"{self.root}/{client.number}", self.committed[client.number] + 1, 0

        def attempt() -> Any:
            nonlocal attempts
            attempts += 1
            transaction = client.connection.transaction()
            transaction.create(f"{path}/{number}")
            transaction.set_data(path, b"%d" % number)
            return transaction.commit()[0]

        created = client.connection.retry(attempt)
        assert created == f"{path}/{number}" or (attempts > 1 and isinstance(created, exceptions.NodeExistsError)), repr(created)
        self.committed[client.number] = number
        assert int(client.connection.retry(client.connection.get, path)[0]) == number, f"{client} does not read its own write"

    def hold(self, name: str, seconds: float) -> None:
        assert self.held[name].acquire(blocking=False), f"two clients hold the {name}"
        time.sleep(seconds)
        self.held[name].release()

    def verify(self) -> None:
        super().verify()
        wait_until("the watches' last events", lambda: self.values[-1] == self.children[-1] == self.committed[0])
        assert self.values == sorted(self.values), "DataWatch has gone back in time"

    def verify_at(self, reader: Any) -> None:
        super().verify_at(reader)
        for number, last in enumerate(self.committed):
            assert sorted(map(int, reader.get_children(f"{self.root}/{number}"))) == list(range(1, last + 1)), "a transaction is lost"
            assert int(reader.get(f"{self.root}/{number}")[0]) == last, "half of a transaction has taken effect"
        # kazoo repeats an increment whose outcome is unknown.
        assert reader.Counter(f"{self.root}/counter").value >= sum(self.increments), "an increment is lost"


def check_expiry(user: User, path: str, at: Node | str | None = None, within_s: float = PATIENCE_S) -> None:
    """ZK-11: a client that vanishes keeps its ephemeral znode for its timeout of 4 s, and then loses it."""
    gone = threading.Event()
    with user.zookeeper(at) as watcher:
        with wire.Connection(user, at, timeout_ms=4000) as owner:
            assert owner.ask(wire.CREATE, wire.create(path, flags=1))[0] == "ok"
            assert watcher.exists(path, watch=lambda _: gone.set())
            heard = time.monotonic()
            owner.ask(wire.PING)
        assert gone.wait(within_s) and not watcher.exists(path), "the ephemeral znode of a dead client stays"
        assert time.monotonic() - heard > 2, "the session has expired early"


def wait_until_serving(cluster: Nodes) -> None:
    """Waits until every voter has caught up. Unlike `wait_until_healthy`, it does not wait for the other services."""

    def sync_everywhere() -> None:
        for node in cluster.voters:
            with wire.Connection(cluster.admin, node) as connection:
                assert connection.ask(wire.SYNC, wire.text("/"))[0] == connection.ask(wire.CLOSE_SESSION)[0] == "ok"

    eventually(sync_everywhere)
