"""A voter from `quorate init` and a worker that has joined it, for tests that need these commands' options or processes."""

import contextlib
import subprocess
import sys
from pathlib import Path
from typing import Self

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import wait_until
from secure_cluster import ADMIN, ETCD, GUESTS, HOST, MEMBER, REDIS, S3, SENTINEL, WEBHDFS, ZOOKEEPER, Clients, Proof, exchange

__all__ = ["ADMIN", "ETCD", "GUESTS", "HOST", "MEMBER", "REDIS", "S3", "SENTINEL", "WEBHDFS", "WORKER", "ZOOKEEPER", "Proof", "UserCluster", "exchange"]

WORKER = 100


class UserCluster(Clients):
    """Must run inside `namespaces.enter()`, since it takes the usual ports."""

    def __init__(self, binary: str, *options: str) -> None:
        """`options` are passed to `init`."""
        super().__init__(binary)
        self.options = options
        self.processes: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        self.start("n1", "init", "--voters", "1", *self.options)
        wait_until("the first node", lambda: self.is_healthy(ADMIN), 120, 0.2)
        self.start("n2", "join", self.quorate("invite", "--role", "worker").strip(), "--port-offset", str(WORKER))
        wait_until("the worker", lambda: self.is_healthy(ADMIN + WORKER), 120, 0.2)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def start(self, name: str, *arguments: str) -> None:
        with (self.dir / f"{name}.log").open("ab") as log:
            command = [self.binary, *arguments, "--dir", str(self.dir / name), "--advertise", HOST]
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def is_healthy(self, port: int) -> bool:
        assert all(process.poll() is None for process in self.processes), [log.read_text() for log in self.dir.glob("*.log")]
        with contextlib.suppress(OSError):
            return self.request(Proof(), port, "GET", "/health")[0] == 200
        return False

    def add(self, name: str, *grants: str) -> Path:
        """Adds a user, and waits until the worker knows it too."""
        self.quorate("user", "add", name, *(f"--grant={it}" for it in grants))
        wait_until(f"{name} on the worker", lambda: self.request(Proof.of(self.dir / name), ADMIN + WORKER, "GET", "/roles")[0] == 200, 60)
        return self.dir / name
