"""The servers that applications move from, and back to."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.harness import User, eventually, run
from tests.harness.network import is_free
from tests.zookeeper.apache import Apache


@contextlib.contextmanager
def real_etcd(directory: Path, snapshot: Path | None = None) -> Iterator[str]:
    """Starts etcd, empty or from a snapshot, and yields its address."""
    port = next(port for port in range(27000, 28000, 2) if is_free(port) and is_free(port + 1))
    address, peer = f"127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
    member = ["--data-dir", str(directory), "--initial-cluster", f"default={peer}", "--initial-advertise-peer-urls", peer]
    if snapshot:
        run("etcdctl", "snapshot", "restore", snapshot, *member)
    urls = ["--listen-client-urls", f"http://{address}", "--advertise-client-urls", f"http://{address}", "--listen-peer-urls", peer]

    def read() -> None:
        with User().etcd(address) as etcd:
            etcd.get("ready")

    with subprocess.Popen(["etcd", *member, *urls], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            eventually(read, Exception)
            yield address
        finally:
            server.kill()


def apache_from(directory: Path) -> Apache:
    """A ZooKeeper that will start from an export."""
    apache = Apache()
    shutil.copytree(directory, apache.data)
    return apache
