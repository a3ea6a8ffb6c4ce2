"""A cluster of Valkey or Redis, with which the tests of the cluster protocol are compared."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Iterator

from instance_cluster import HOST, REDIS, connect, eventually

SHARDS, NODES = 3, 6


@contextlib.contextmanager
def valkey_cluster(program: str, offset: int = 0) -> Iterator[dict[int, subprocess.Popen[bytes]]]:
    """Runs three shards with one replica each, from Redis' default port plus `offset` on. Yields the servers, by port."""
    ports, servers = range(REDIS + offset, REDIS + offset + NODES), {}
    options = ["--bind", HOST, "--save", "", "--cluster-enabled", "yes", "--cluster-node-timeout", "2000"]
    # A replica appears in CLUSTER SLOTS only after its first ping from the primary.
    options += ["--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1"]
    with contextlib.ExitStack() as stack:
        for port in ports:
            folder = stack.enter_context(tempfile.TemporaryDirectory())
            servers[port] = stack.enter_context(subprocess.Popen([os.path.abspath(program), "--port", str(port), *options], cwd=folder, stdout=subprocess.DEVNULL))
            stack.callback(servers[port].kill)
        clients = [connect(f"redis://{HOST}:{port}", protocol=2) for port in ports]
        eventually("the servers' start", lambda: all(it.ping() for it in clients))
        create = ["redis-cli", "--cluster", "create", *(f"{HOST}:{port}" for port in ports), "--cluster-replicas", "1", "--cluster-yes"]
        subprocess.run(create, check=True, stdout=subprocess.DEVNULL, timeout=120)
        eventually("a whole cluster", lambda: all(sum(len(row) - 2 for row in it.execute_command("CLUSTER", "SLOTS")) == NODES for it in clients))
        eventually("a cluster that serves", lambda: all(it.cluster("info")["cluster_state"] == "ok" for it in clients))
        yield servers
