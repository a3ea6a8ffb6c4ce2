"""The servers that applications move from, and back to."""

import contextlib
import pwd
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.etcd.reference import DEBIAN, Programs
from tests.harness import User, eventually, run, tools
from tests.harness.network import is_free
from tests.zookeeper import wire
from tests.zookeeper.apache import Apache
from tests.zookeeper.outside import CLIENTS, installed

DEBIAN_JARS = [Path("/usr/share/java/zookeeper.jar")]
# The Java client's jar is also the server, which needs two more libraries.
NEWEST_JARS = [CLIENTS / "java/jars/*", Path("/usr/share/java/metrics-core.jar"), Path("/usr/share/java/snappy-java.jar")]
each_zookeeper = pytest.mark.parametrize(("jars", "version"), [
    pytest.param(DEBIAN_JARS, "3.8", id="debian", marks=pytest.mark.needs(tools.ZKCLI)),
    pytest.param(NEWEST_JARS, "3.9", id="newest", marks=[pytest.mark.needs(tools.ZKCLI, installed("java")), pytest.mark.long]),
])


@contextlib.contextmanager
def running(*command: object, user: str | None = None) -> Iterator[None]:
    group, others = (pwd.getpwnam(user).pw_gid, list[int]()) if user else (None, None)
    with subprocess.Popen([str(it) for it in command], user=user, group=group, extra_groups=others, cwd="/", stdout=subprocess.DEVNULL,
                          stderr=subprocess.DEVNULL) as server:
        try:
            yield
        finally:
            server.kill()


def free_ports(first: int, count: int) -> range:
    return next(ports for it in range(first, first + 1000, count) if all(map(is_free, ports := range(it, it + count))))


@contextlib.contextmanager
def real_etcd(directory: Path, snapshot: Path | None = None, programs: Programs = DEBIAN, user: str | None = None) -> Iterator[str]:
    """Starts etcd with its default settings, on a directory or from a snapshot, and yields its address."""
    port = free_ports(27000, 2)[0]
    address, peer = f"127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
    member = ["--data-dir", str(directory), "--initial-cluster", f"default={peer}", "--initial-advertise-peer-urls", peer]
    if snapshot:
        run(programs.etcdutl, "snapshot", "restore", snapshot, *member)
    urls = ["--listen-client-urls", f"http://{address}", "--advertise-client-urls", f"http://{address}", "--listen-peer-urls", peer]

    def read() -> None:
        with User().etcd(address) as etcd:
            etcd.get("ready")

    with running(programs.etcd, *member, *urls, user=user):
        eventually(read, Exception)
        yield address


@contextlib.contextmanager
def real_zookeeper(directory: Path, *settings: str, jars: list[Path] = DEBIAN_JARS, user: str | None = None, until: str = "Mode:") -> Iterator[str]:
    """Starts ZooKeeper with its default settings, unlike `Apache`. Yields its address once `srvr` says `until`."""
    port = free_ports(28000, 1)[0]

    def ask() -> None:
        assert until in wire.four_letter_word(User(), f"127.0.0.1:{port}", "srvr", timeout=5)

    with tempfile.NamedTemporaryFile("w", dir="/tmp") as config:
        lines = [f"dataDir={directory}", f"clientPort={port}", "clientPortAddress=127.0.0.1", "admin.enableServer=false", *settings]
        print(*(it for it in lines if not it.startswith("-D")), sep="\n", file=config, flush=True)
        Path(config.name).chmod(0o644)
        java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", *(it for it in lines if it.startswith("-D"))]
        with running(*java, "-cp", ":".join(map(str, jars)), "org.apache.zookeeper.server.quorum.QuorumPeerMain", config.name, user=user):
            eventually(ask, Exception)
            yield f"127.0.0.1:{port}"


def apache_from(directory: Path, servers: int = 1) -> Apache:
    """An ensemble that will start from an export."""
    apache = Apache(servers)
    for id in range(1, servers + 1):
        shutil.copytree(directory, apache.dir / f"{id}/data")
    return apache
