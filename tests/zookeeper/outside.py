"""What other people's programs need: their installation, and a command with which they make servers fail."""

import contextlib
import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.harness import TARGET, TLS, Nodes, background, faults, tools

from .recipes import wait_until_serving

CLIENTS = TARGET / "interop-clients"
# What kazoo's own suite expects of its servers. The superuser's password is `test`.
KAZOO_CONFIG = {
    "zookeeper.super_digest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=", "zookeeper.reconfig_enabled": True, "zookeeper.read_only_mode": True,
    "zookeeper.sasl_passwords.jaasuser": "jaas_password",
    "zookeeper.tls.certificate": TLS / "server.pem", "zookeeper.tls.key": TLS / "server.key", "zookeeper.tls.ca": TLS / "ca.pem",
    "zookeeper.tls.client_certificate": "need",
}


def installed(name: str, *base: str) -> tools.Script:
    return tools.Script(f".ci/setup-clients {name}", base)


@contextlib.contextmanager
def hook(act: Callable[..., object]) -> Iterator[Path]:
    """Yields a program that calls `act` with its arguments, and waits for it."""
    folder = Path(tempfile.mkdtemp())
    os.mkfifo(folder / "calls")
    os.mkfifo(folder / "replies")
    (folder / "hook").write_text(f'#!/bin/sh\necho "$*" >{folder}/calls && read -r _ <{folder}/replies\n')
    (folder / "hook").chmod(0o755)
    with open(folder / "calls", "r+b", buffering=0) as calls, open(folder / "replies", "r+b", buffering=0) as replies:

        def serve() -> None:
            while words := calls.readline().decode().split():
                act(*words)
                replies.write(b"\n")

        serving = background(serve)
        try:
            yield folder / "hook"
        finally:
            calls.write(b"\n")
            serving.result()


@contextlib.contextmanager
def leader_hooks(cluster: Nodes, *failures: faults.Fault, group: str = "coordination") -> Iterator[dict[str, str]]:
    """The commands LEADER_KILL, which applies the next of the failures to the leader, and LEADER_START. Each failure must be used."""
    count, lasting = 0, contextlib.ExitStack()

    def act(verb: str) -> None:
        nonlocal count
        if verb == "fail":
            lasting.enter_context(failures[count % len(failures)](cluster.leader(group)))
            count += 1
        else:
            lasting.close()
            wait_until_serving(cluster)

    with lasting, hook(act) as program:
        yield {"LEADER_KILL": f"{program} fail", "LEADER_START": f"{program} recover"}
    assert count >= len(failures), f"the leader has failed only {count} times"
