"""Workloads that would notice a write that is applied twice."""

import collections
import contextlib
import http.client
import itertools
import threading
import time
from collections.abc import Callable
from typing import Any

from tests.harness import PATIENCE_S, Etcd, Node, Unknown, User, b64, background, unb64, wait_until
from tests.workloads import Client, EtcdLoad


class Watchers(EtcdLoad):
    """Each record must keep its revision and have one version. A watcher for each voter must see every change once, and in order."""

    def open(self) -> None:
        # None stands for a write whose outcome is unknown.
        self.revisions: dict[str, int | None] = {}
        self.events: dict[Node, list[tuple[int, str]]] = {node: [] for node in self.cluster.voters}
        self.closed = threading.Event()
        for node in self.events:
            background(self.watch, node)
        super().open()

    def store(self, connection: Etcd, number: int) -> None:
        key = f"/{self.name}/records/{number}"
        self.revisions[key] = None
        self.revisions[key] = connection.put(key, self.record(number))

    def watch(self, first: Node) -> None:
        """After a lost or silent connection, it continues at the next node."""
        nodes, start = itertools.cycle([first, *self.cluster.others(first)]), 1
        while not self.closed.wait(0.05):
            with contextlib.suppress(OSError, http.client.HTTPException, ValueError), self.user.etcd(next(nodes), timeout=3) as connection:
                for message in connection.watch(**Etcd.range_of(f"/{self.name}/"), start_revision=start):
                    for event in message["result"].get("events", []):
                        self.events[first].append((int(event["kv"]["mod_revision"]), unb64(event["kv"]["key"])))
                        start = int(message["result"]["header"]["revision"]) + 1

    def verify(self) -> None:
        super().verify()
        for node, events in self.events.items():
            with self.user.etcd(node) as connection:
                found = connection.call("kv/range", **Etcd.range_of(f"/{self.name}/"), keys_only=True)["kvs"]
            self.verify_keys({unb64(it["key"]): (int(it["mod_revision"]), int(it["version"])) for it in found}, events)

    def verify_keys(self, found: dict[str, tuple[int, int]], events: list[tuple[int, str]]) -> None:
        wrong = [key for key, revision in self.revisions.items() if revision and found.get(key) != (revision, 1)]
        wrong += [key for key, (_, version) in found.items() if "/records/" in key and (key not in self.revisions or version != 1)]
        assert not wrong, f"lost, invented or written twice: {wrong[:5]}"
        last, _ = max(found.values())
        wait_until("a watcher's last event", lambda: bool(events) and events[-1][0] >= last)
        assert all(earlier[0] < later[0] for earlier, later in itertools.pairwise(events)), "a watcher's revisions do not ascend"
        counts = collections.Counter(key for revision, key in events if revision <= last)
        assert counts == {key: version for key, (_, version) in found.items()}, "a watcher has missed a change"

    def close(self) -> None:
        self.closed.set()
        super().close()


class Clerks(EtcdLoad):
    """Each record is stored by `quorate kv put`, which repeats a write until it knows the outcome. It must get one version."""

    def store(self, connection: Etcd, number: int) -> None:
        servers = ",".join(dict.fromkeys([connection.address, *self.cluster.addresses("etcd").split(",")]))
        done = self.user.run(f"quorate kv put --tls --servers {servers} /{self.name}/records/{number} {self.record(number).decode()}")
        if done.returncode == 2:
            raise Unknown(done.stderr)
        assert done.returncode == 0, done.stderr

    def compete(self, client: Client) -> None:
        pass

    def verify(self) -> None:
        with self.user.etcd() as connection:
            twice = [it for it in connection.call("kv/range", **Etcd.range_of(f"/{self.name}/"), keys_only=True)["kvs"] if it["version"] != "1"]
        assert not twice, f"written twice: {twice[:5]}"


class Undisturbed(EtcdLoad):
    """No call may fail. Every second client makes writes of every kind, whose replies would show a second application. Roles need an administrator."""

    transient, keys = (), ("register",)

    def prepare(self) -> None:
        self.calls_s: list[float] = []

    def connect(self, user: User, node: Node, timeout_s: float) -> Etcd:
        calls_s = self.calls_s

        class Timed(Etcd):
            def call(self, path: str, /, **body: object) -> Any:
                began = time.monotonic()
                reply = super().call(path, **body)
                calls_s.append(time.monotonic() - began)
                return reply

        return Timed(node.address("etcd"), user.tls(), timeout=PATIENCE_S)

    def compete(self, client: Client) -> None:
        if client.number % 2:
            self.write_once(client.connection.call, f"/{self.name}/once/{next(self.numbers)}")
        else:
            super().compete(client)

    def write_once(self, call: Callable[..., Any], name: str) -> None:
        key, lease = b64(name), call("lease/grant", TTL=60)["ID"]
        assert "prev_kv" not in call("kv/put", key=key, lease=lease, prev_kv=True)
        assert [it["version"] for it in call("kv/deleterange", key=key, prev_kv=True)["prev_kvs"]] == ["1"]
        call("lock/unlock", key=call("lock/lock", name=key, lease=lease)["key"])
        leader = call("election/campaign", name=key, lease=lease, value=b64("first"))["leader"]
        call("election/proclaim", leader=leader, value=b64("second"))
        assert call("election/leader", name=key)["kv"]["version"] == "2"
        call("election/resign", leader=leader)
        call("lease/revoke", ID=lease)
        call("auth/role/add", name=name)
        call("auth/role/delete", role=name)
