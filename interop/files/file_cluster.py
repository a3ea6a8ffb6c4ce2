"""Clusters for tests of the file system, and a small WebHDFS client.

    with QuorateCluster(binary) as cluster:        # `quorate up`
        WebHdfs(addresses(cluster)[0]).put("/a", b"text")

    with FileNodes(binary, masters=3, chunkservers=5) as nodes:    # a `quorate serve` for each
        nodes.start_all()
"""

import argparse
import http.client
import json
import sys
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

import namespaces
from cluster import WEBHDFS_BASE, QuorateCluster, Record, require, wait_until
from nodes import MEMBER, Nodes

__all__ = [
    "MIB", "UNKNOWN", "FileNodes", "QuorateCluster", "Record", "Refused", "WebHdfs", "addresses", "namespaces", "refused", "require", "run_cases", "wait_until",
]

MIB = 1 << 20
# After these errors, a request may or may not have taken effect.
UNKNOWN = (OSError, http.client.HTTPException)


def addresses(cluster: QuorateCluster) -> list[str]:
    """The WebHDFS ports, as HOST:PORT."""
    return [node["webhdfs"] for node in cluster.members().values()]


class Refused(Exception):
    """A 4xx reply: nothing happened."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"{status} {body.decode(errors='replace')}")
        self.status = status


class WebHdfs:
    """One keep-alive connection, without retries or redirects."""

    def __init__(self, address: str, timeout: float = 60) -> None:
        self.connection = http.client.HTTPConnection(address, timeout=timeout)

    def call(self, method: str, path: str, op: str, body: bytes | Iterable[bytes] | None = None, **parameters: object) -> bytes:
        query = urllib.parse.urlencode({"op": op, "data": "true", "user.name": "test", **parameters})
        try:
            self.connection.request(method, f"/webhdfs/v1{urllib.parse.quote(path)}?{query}", body)
            reply = self.connection.getresponse()
            content = reply.read()
        except UNKNOWN:
            self.connection.close()
            raise
        if reply.status >= 500:
            raise http.client.HTTPException(f"{reply.status} {content!r}")
        if reply.status >= 300:
            raise Refused(reply.status, content)
        return content

    def put(self, path: str, body: bytes | Iterable[bytes], **parameters: object) -> None:
        self.call("PUT", path, "CREATE", body, overwrite="true", **parameters)

    def get(self, path: str, **parameters: object) -> bytes:
        return self.call("GET", path, "OPEN", None, **parameters)

    def ask(self, op: str, path: str = "/") -> Any:
        """The value inside a JSON reply."""
        (value,) = json.loads(self.call("GET", path, op)).values()
        return value


class FileNodes(Nodes):
    """With `chunkservers`, the masters store no chunks and the chunkservers do not vote. `files` has further keys of `[files]`."""

    def __init__(self, binary: str, masters: int = 3, chunkservers: int = 0, files: str = "") -> None:
        ids = list(range(1, masters + chunkservers + 1))
        self.masters, self.chunkservers, self.files = ids[:masters], ids[masters:] or ids, files
        small_logs = "segment_bytes = 4194304\nlog_reserve_bytes = 1048576"
        Nodes.__init__(self, binary, ids, keys=small_logs, per_member=lambda i: "observer = true\n" * (i > masters))

    def __enter__(self) -> Self:
        Nodes.__enter__(self)
        return self

    def write_config(self, i: int, members: list[int], join: bool = False) -> None:
        Nodes.write_config(self, i, members, join)
        with open(self.config(i), "a") as config:
            config.write(f'\n[files]\nlisten = "{self.webhdfs(i)}"\nchunkserver = {json.dumps(i in self.chunkservers)}\n')
            config.write(self.files.replace("{i}", str(i)) + "\n")

    def webhdfs(self, i: int) -> str:
        return str(self.address(WEBHDFS_BASE, i))

    def member(self, i: int) -> str:
        return str(self.address(MEMBER, i))

    def client(self, i: int | None = None) -> WebHdfs:
        """A connection to this node, or to any that runs."""
        return WebHdfs(self.webhdfs(i or min(self.processes)))

    def wait_healthy(self, seconds: float = 120) -> None:
        """Waits until exactly the running chunkservers are live, and every chunk has all its replicas."""

        def is_healthy() -> bool:
            try:
                health = self.client().ask("GETHEALTH")
                problems = self.client().ask("FSCK")["problems"]
            except UNKNOWN:
                return False
            live = {server["node"] for server in health["servers"] if server["state"] == "live"}
            return live == set(self.chunkservers) & set(self.processes) and not health["underReplicated"] and not problems

        wait_until("full replication", is_healthy, seconds, 0.2)

    def metric(self, i: int, name: str) -> float:
        with urllib.request.urlopen(f"http://{self.admin(i)}/metrics", timeout=60) as reply:
            (value,) = (line.split()[-1] for line in reply.read().decode().splitlines() if line.startswith(f"{name} "))
        return float(value)

    def chunk_files(self, i: int) -> list[Path]:
        """The chunks in a node's default directory."""
        return sorted(Path(self.directory(i)).glob("files/chunks/*.chunk"))


@contextmanager
def refused(words: str) -> Iterator[None]:
    """Expects a refusal with these words in it."""
    try:
        yield
    except Refused as refusal:
        assert words in str(refusal), refusal
    else:
        raise AssertionError(f"expected a refusal with `{words}`")


def run_cases(description: str | None, *cases: Callable[[str], str | None]) -> None:
    """The main function of a script whose cases take the binary. Their docstrings are their titles."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    by_name = {case.__name__: case for case in cases}
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*", default=list(by_name), help=", ".join(by_name))
    args, results = parser.parse_args(), Record()
    for name in args.cases:
        results.case(by_name[name].__doc__, by_name[name], args.quorate)
    sys.exit(results.close())
