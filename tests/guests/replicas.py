"""Starts guests on a cluster, and watches their replicas."""

import contextlib
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.harness import PATIENCE_S, Cluster, Node, Nodes, Reply, User, eventually, run, tools, verdict, wait_until
from tests.workloads.guests import Lines

MODULES = tools.GUESTS.path


def expose_guests(node: Node) -> None:
    """Opens the ports of guests without TLS to other hosts. The nodes of a test file also share their compiled modules, to save time."""
    node.configure({"guests.listen": f"0.0.0.0:{node.port('guests')}"})
    node.variables["QUORATE_GUEST_CACHE"] = f"{tempfile.gettempdir()}/guest-cache"


def use_volatile_disk(node: Node) -> None:
    """Like `expose_guests`, and a killed replica loses what it has not synced."""
    expose_guests(node)
    library, wrapper = node.cluster.dir / "volatile.so", node.cluster.dir / "volatile-guest"
    if not wrapper.exists():
        run("cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("volatile.c"))
        wrapper.write_text(f'#!/bin/sh\nLD_PRELOAD={library} exec "{node.binary}-guest" "$@"\n')
        wrapper.chmod(0o755)
    node.variables["QUORATE_GUEST"] = str(wrapper)


def report_of(node: Node, name: str) -> Any:
    return next((guest for guest in node.status().get("guests", {}).get("all", []) if guest["name"] == name), None)


def protected(cluster: Nodes, name: str) -> Any:
    """Waits until the voters without a fault agree on a primary and a backup among them. Returns the primary's report."""

    def check() -> Any:
        reports = {node.id: report_of(node, name) for node in cluster.voters if node.is_well}
        assert all(it and it["address"] for it in reports.values()) and len({it["epoch"] for it in reports.values()}) == 1, reports
        roles = {it["role"]: it for id, it in reports.items() if it["role"] == "spare" or it.get(it["role"]) == id}
        assert len(roles) == len(reports) and {"primary", "backup"} <= roles.keys(), reports
        return roles["primary"]

    return eventually(check)


def replicas_of(cluster: Nodes, name: str) -> tuple[Node, Node]:
    """The primary's node and the backup's."""
    report = protected(cluster, name)
    return cluster[report["primary"]], cluster[report["backup"]]


def assert_no_divergence(cluster: Nodes) -> None:
    assert not [line for node in cluster for line in node.log.read().splitlines() if "differed" in line], "a backup has diverged"


def add_ballast(kv: Lines, mebibytes: int) -> None:
    for key in range(mebibytes * 16):
        assert kv.ask(f"*3\r\n$3\r\nSET\r\n$12\r\nballast{key:05}\r\n$65000\r\n{'x' * 65000}") == "+OK"


def ask_for_backup(cluster: Cluster, method: str, path: str, body: bytes | None = None, at: Node | None = None) -> Reply:
    """A request below /backup/guests, which is repeated while it gets 503."""

    def attempt() -> Reply | None:
        reply = cluster.admin.request(method, f"/backup/guests{path}", body, at)
        assert reply.headers["Content-Length"]
        return None if reply.status == 503 else reply

    return wait_until(f"an answer to {method} {path}", attempt)


@contextlib.contextmanager
def edge(user: User, name: str, port: int, flags: str = "") -> Iterator[Lines]:
    """A connection through `quorate guest edge` on the test's own host."""
    with (
        verdict.Log(user.home / f"edge-{name}.log") as log,
        log.path.open("w") as output,
        user.spawn(f"quorate guest edge {name} --listen 127.0.0.1:{port} {flags}", stdout=output) as process,
    ):
        try:
            wait_until("the edge to find its guest", lambda: "carrying" in log.read() or process.poll() is not None)
            assert process.poll() is None, log.read()
            yield Lines(socket.create_connection(("127.0.0.1", port), PATIENCE_S))
        finally:
            process.kill()
