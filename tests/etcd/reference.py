"""etcd itself, and etcdctl."""

import contextlib
import dataclasses
import json
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple, Self

import pytest

from tests.harness import Nodes, User, eventually, run, tools
from tests.harness.processes import Done
from tests.zookeeper.outside import CLIENTS, installed

# Small machines have no connection threads by default.
THREADS = {"connection_threads": 2}


class Programs(NamedTuple):
    etcd: str
    etcdctl: str
    etcdutl: str


DEBIAN = Programs("etcd", "etcdctl", "etcdctl")
NEWEST = Programs(*(f"{CLIENTS}/etcd-newest/{name}" for name in Programs._fields))
needs_debian, needs_newest = pytest.mark.needs(tools.ETCD, tools.ETCDCTL), pytest.mark.needs(installed("etcd-newest", "go"))
each_release = pytest.mark.parametrize(
    "programs", [pytest.param(DEBIAN, id="debian", marks=needs_debian), pytest.param(NEWEST, id="newest", marks=[needs_newest, pytest.mark.long])])


@dataclasses.dataclass(frozen=True)
class Ctl:
    """etcdctl at some servers. A call returns the output of a command that must succeed."""

    programs: Programs
    endpoints: list[str]
    user: User = dataclasses.field(default_factory=User)
    # NAME:PASSWORD of one of etcd's own users
    login: str = ""

    @classmethod
    def of(cls, programs: Programs, cluster: Nodes) -> Self:
        return cls(programs, cluster.addresses("etcd").split(","), cluster.admin).ready()

    def but(self, **changes: Any) -> Self:
        return dataclasses.replace(self, **changes)

    def ready(self) -> Self:
        for endpoint in self.endpoints:
            with self.user.etcd(endpoint) as gateway:
                eventually(lambda: gateway.request("GET", "/health").ok())
        return self

    def command(self, line: str) -> list[str]:
        tls = [f"--cacert={self.user.ca}", f"--cert={self.user.certificate[0]}", f"--key={self.user.certificate[1]}"] if self.user.certificate else []
        flags = [f"--endpoints={','.join(self.endpoints)}", f"--user={self.login}", "--dial-timeout=60s", "--command-timeout=120s"]
        return [self.programs.etcdctl, *flags, *tls, *shlex.split(line)]

    def run(self, line: str, stdin: str = "", code: int | None = None) -> Done:
        return run(*self.command(line), input=stdin, code=code)

    def __call__(self, line: str, stdin: str = "") -> str:
        return self.run(line, stdin, code=0).stdout

    def json(self, line: str) -> Any:
        return json.loads(self(f"{line} -w json"))

    @contextlib.contextmanager
    def running(self, line: str) -> Iterator[Path]:
        """Yields the file that gets both outputs of a command, which runs until the block ends."""
        with tempfile.NamedTemporaryFile() as file, subprocess.Popen(self.command(line), stdin=subprocess.DEVNULL, stdout=file, stderr=file) as process:
            try:
                yield Path(file.name)
            finally:
                process.terminate()

    def check_hashes(self) -> None:
        """All members must arrive at one hash."""

        def check() -> None:
            hashes = [it["HashKV"]["hash"] for it in self.json("endpoint hashkv")]
            assert hashes == hashes[:1] * len(self.endpoints)

        eventually(check)


def member_flags(directory: Path, id: int = 1, members: int = 1) -> list[str]:
    """What both etcd and `snapshot restore` take."""
    peers = ",".join(f"n{it}=http://127.0.0.1:{21100 + it}" for it in range(1, members + 1))
    return [f"--name=n{id}", f"--data-dir={directory}/n{id}", f"--initial-cluster={peers}", f"--initial-advertise-peer-urls=http://127.0.0.1:{21100 + id}"]


@contextlib.contextmanager
def real_etcd(programs: Programs, directory: Path, members: int = 1, flags: str = "") -> Iterator[Ctl]:
    """Members on loopback, with their data in n1, n2 and so on. They are killed at the end."""
    endpoints = [f"127.0.0.1:{21000 + id}" for id in range(1, members + 1)]
    with contextlib.ExitStack() as running, (directory / "etcd.log").open("ab") as log:
        for id, endpoint in enumerate(endpoints, 1):
            urls = f"--listen-client-urls=http://{endpoint} --advertise-client-urls=http://{endpoint} --listen-peer-urls=http://127.0.0.1:{21100 + id}"
            command = [programs.etcd, *member_flags(directory, id, members), *urls.split(), *flags.split()]
            running.callback(running.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)).kill)
        yield Ctl(programs, endpoints).ready()
