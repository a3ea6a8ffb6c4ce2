"""Data directories and backups that released builds wrote, read by this build with real clients.

    formats.py --quorate target/release/quorate                     starts each of them, and reads it with kazoo and etcd's API
    formats.py --quorate RELEASED-BUILD --make NUMBER               writes the files of format NUMBER, with the build that is released

The files are in crates/quorate/tests/formats/NUMBER, each compressed: `n1` is the data directory of a voter, `n2` that of an observer that joined
later, `whole.backup` is what `quorate backup` wrote, `znodes.backup` the same without keys, as the first builds wrote it, and `keys.db` a snapshot in
etcd's format. `cargo test` reads the same files; docs/internals/storage.md lists the formats. Ends with `N passed, M failed`.
"""

from __future__ import annotations

import argparse
import base64
import gzip
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
import zkwire as zk
from cluster import QuorateCluster, Record, agree, wait_until
from etcd_kill import Gateway, b64, unb64
from nodes import Nodes

FORMATS = os.path.join(os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))), "crates", "quorate", "tests", "formats")
# The least that the log works with, and sessions that outlive any test.
SMALL = """segment_bytes = 65536
log_reserve_bytes = 65536
snapshot_log_bytes = 65536
session_timeout_max_ms = 2000000000
reconfig_enabled = true
"""
OPEN = [(31, "world", "anyone")]
BOB = [(31, "digest", "bob:fyVmFCwVbTJYrznoSu1koqYEYF0=")]
EPHEMERAL_SEQUENTIAL, SEQUENTIAL, CONTAINER, TTL = 3, 2, 4, 5
THIRTY_YEARS_MS = 30 * 365 * 24 * 3600 * 1000


class Maker:
    """Two nodes of a released build, and what is written to them."""

    def __init__(self, binary: str, to: str) -> None:
        self.nodes, self.to = Nodes(binary, ids=(1,), most=2, keys=SMALL), to

    def run(self) -> None:
        with self.nodes as nodes:
            nodes.start_all()
            self.znodes, self.keys = zk.Connection(nodes.host(1), timeout_ms=2_000_000_000), Gateway(nodes.etcd(1), timeout=30)
            wait_until("the keys being served", self.serves_keys)
            self.write()
            self.add_an_observer()
            self.fill_segments()
            self.write_more()
            self.save_backups()
            nodes.stop(2)
            nodes.quorate("member", "--servers", nodes.etcd(1), "move", "2", "127.0.0.1:1")
            nodes.kill(1)
            for node in (1, 2):
                self.save(nodes.directory(node), f"n{node}")

    def serves_keys(self) -> bool:
        try:
            self.keys.call("/v3/kv/range", {"key": b64("k")})
            return True
        except OSError:
            return False

    def create(self, path: str, data: bytes = b"", acl: list[tuple[int, str, str]] = OPEN, flags: int = 0, more: bytes = b"") -> None:
        opcode = {CONTAINER: zk.CREATE_CONTAINER, TTL: zk.CREATE_TTL}.get(flags, zk.CREATE)
        told = self.znodes.ask(opcode, zk.text(path) + zk.buffer(data) + zk.acl(acl) + zk.integer(flags) + more)
        assert told[0] == "ok", (path, told)

    def set(self, path: str, data: bytes) -> None:
        told = self.znodes.ask(zk.SET_DATA, zk.text(path) + zk.buffer(data) + zk.integer(-1))
        assert told[0] == "ok", (path, told)

    def put(self, key: str, value: str, **more: Any) -> None:
        self.keys.call("/v3/kv/put", {"key": b64(key), "value": b64(value), **more})

    def write(self) -> None:
        self.create("/plain", b"first")
        self.set("/plain", b"second")
        self.create("/secret", b"x", acl=BOB)
        for parent in ("/numbers", "/services", "/filler", "/limited"):
            self.create(parent)
        for _ in range(5):
            self.create("/numbers/n-", flags=SEQUENTIAL)
        self.znodes.ask(zk.DELETE, zk.text("/numbers/n-0000000001") + zk.integer(-1))
        self.create("/services/web-", b"10.0.0.7:80", flags=EPHEMERAL_SEQUENTIAL)
        self.create("/container", flags=CONTAINER)
        self.create("/container/child")
        self.create("/ttl", b"lives", flags=TTL, more=zk.long(THIRTY_YEARS_MS))
        self.create("/zookeeper/quota/limited")
        self.create("/zookeeper/quota/limited/zookeeper_limits", b"count=7,bytes=-1")
        self.create("/zookeeper/quota/limited/zookeeper_stats", b"count=1,bytes=0")
        for value in ("one", "two", "three"):
            self.put("k/counted", value)
        self.put("k/deleted", "gone")
        self.keys.call("/v3/kv/deleterange", {"key": b64("k/deleted")})
        self.keys.call("/v3/lease/grant", {"ID": "77", "TTL": "1000000000"})
        self.put("k/leased", "with a lease", lease="77")
        for path, body in (("user/add", {"name": "root", "password": "secret"}), ("role/add", {"name": "root"}),
                           ("user/grant", {"user": "root", "role": "root"}), ("user/add", {"name": "ann", "password": "pw"}),
                           ("role/add", {"name": "reader"}), ("user/grant", {"user": "ann", "role": "reader"}),
                           ("role/grant", {"name": "reader", "perm": {"permType": "READ", "key": b64("k/"), "range_end": b64("k0")}})):
            self.keys.call("/v3/auth/" + path, body)

    def add_an_observer(self) -> None:
        """The list of members changes; the new one is known by the identity of its directory."""
        nodes = self.nodes
        nodes.quorate("member", "--servers", nodes.etcd(1), "add", "--learner", nodes.address(7400, 2))
        with open(os.path.join(nodes.directory(1), "identity.json")) as file:
            cluster = json.load(file)["cluster"]
        nodes.quorate("format", "--dir", nodes.directory(2), "--cluster", f"{cluster:x}", "--node", "2")
        nodes.write_config(2, (1, 2), join=True)
        nodes.start(2)
        nodes.wait_serving([2])

        def is_published() -> bool:
            with open(os.path.join(nodes.directory(2), "members.json")) as file:
                return len(json.load(file)["members"]["2"]["published"]) == 3
        wait_until("the observer's addresses being known", is_published)

    def fill_segments(self) -> None:
        """Until every group has a snapshot on both nodes: also one that hardly writes, since it keeps too much of the log."""
        def snapshots(node: int) -> int:
            names = os.listdir(os.path.join(self.nodes.directory(node), "log"))
            return len({name.split("-")[1] for name in names if name.endswith(".snap")})
        for _ in range(400):
            self.set("/filler", b"filler " * 1000)
            if snapshots(1) == 3 == snapshots(2):
                break
        else:
            raise AssertionError(f"no snapshots: {snapshots(1)} and {snapshots(2)}")
        self.set("/filler", b"")

    def write_more(self) -> None:
        """What only the log has, behind the snapshots."""
        self.set("/plain", b"third")
        self.create("/late", b"in the log")
        self.put("k/counted", "four")
        self.put("k/late", "in the log")
        self.nodes.quorate("kv", "--servers", self.nodes.etcd(1), "put", "k/clerk", "once")
        self.keys.call("/v3/kv/compaction", {"revision": "3"})

    def save_backups(self) -> None:
        """Of the observer, so that the voter's newest writes stay in its log alone."""
        nodes, whole = self.nodes, os.path.join(self.nodes.dir, "whole.backup")
        agree(lambda: [nodes.status(1), nodes.status(2)])
        observer = Gateway(nodes.etcd(2), timeout=30)
        observer.call("/v3/kv/range", {"key": b64("k")})
        nodes.quorate("backup", "--admin", nodes.admin(2), "--to", whole)
        self.save(whole, "whole.backup")
        with open(whole, "rb") as file:
            content = file.read()
        # The snapshot of the znodes comes last, and was alone in the first builds' backups.
        with open(whole, "wb") as file:
            file.write(content[content.rindex(b"QRTESNP1"):])
        self.save(whole, "znodes.backup")
        observer.connection.request("POST", "/v3/maintenance/snapshot", "{}", {"Content-Type": "application/json"})
        with open(whole, "wb") as file:
            answer = observer.connection.getresponse()
            file.writelines(base64.b64decode(json.loads(line)["result"].get("blob", "")) for line in answer)
        self.save(whole, "keys.db")

    def save(self, source: str, name: str) -> None:
        """Compresses a file, or those of a directory."""
        if os.path.isdir(source):
            for below in sorted(os.listdir(source)):
                if below != "lock":
                    self.save(os.path.join(source, below), os.path.join(name, below))
            return
        path = os.path.join(self.to, name + ".gz")
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(source, "rb") as file, open(path, "wb") as out, gzip.GzipFile("", "wb", 9, out, mtime=0) as packed:
            packed.write(file.read())


def unpack(source: str, to: str) -> None:
    """Copies files, decompressed."""
    for folder, _, names in os.walk(source):
        place = os.path.join(to, os.path.relpath(folder, source))
        os.makedirs(place, exist_ok=True)
        for name in names:
            with gzip.open(os.path.join(folder, name)) as packed, open(os.path.join(place, name.removesuffix(".gz")), "wb") as out:
                shutil.copyfileobj(packed, out)


def read_znodes(cluster: QuorateCluster) -> str:
    # Files can be made without kazoo.
    from kazoo_basics import close, connect

    client = connect(cluster.hosts)
    client.add_auth("digest", "bob:secret")
    found = {path: client.get(path)[0] for path in ("/plain", "/secret", "/late", "/ttl")}
    assert found == {"/plain": b"third", "/secret": b"x", "/late": b"in the log", "/ttl": b"lives"}, found
    assert client.get("/plain")[1].version == 2
    assert client.create("/numbers/n-", sequence=True) == "/numbers/n-0000000005"
    services = client.get_children("/services")
    close(client)
    return f"{len(services)} services are registered"


def read_keys(cluster: QuorateCluster) -> str:
    gateway = Gateway(min(cluster.members().items())[1]["etcd"], timeout=30)
    reply = gateway.call("/v3/kv/range", {"key": b64("k/"), "range_end": b64("k0")})
    found = {unb64(kv["key"]): unb64(kv["value"]) for kv in reply["kvs"]}
    assert found == {"k/clerk": "once", "k/counted": "four", "k/late": "in the log", "k/leased": "with a lease"}, found
    past = gateway.call("/v3/kv/range", {"key": b64("k/counted"), "revision": "4"})["kvs"]
    assert unb64(past[0]["value"]) == "three", past
    assert gateway.call("/v3/lease/timetolive", {"ID": "77", "keys": True})["keys"] == [b64("k/leased")]
    gateway.call("/v3/auth/enable", {})
    assert gateway.call("/v3/auth/authenticate", {"name": "ann", "password": "pw"})["token"]
    return f"revision {reply['header']['revision']}"


def read(record: Record, binary: str, number: str) -> None:
    """Starts a node on the directory, and one on each backup."""
    def case(name: str, prepare: Callable[[str, str], None], *reads: Callable[[QuorateCluster], str]) -> None:
        def run() -> str:
            place = tempfile.mkdtemp(prefix="quorate-formats-")
            files, data = os.path.join(place, "files"), os.path.join(place, "data")
            unpack(os.path.join(FORMATS, number), files)
            os.makedirs(data)
            prepare(files, os.path.join(data, "n1"))
            with QuorateCluster(binary, 1, place) as cluster:
                notes = [read(cluster) for read in reads]
            shutil.rmtree(place)
            return ", ".join(notes)
        record.case(f"format {number}: {name}", run)

    def restore(name: str, *verb: str) -> Callable[[str, str], None]:
        def prepare(files: str, node: str) -> None:
            subprocess.run([binary, *verb, "--from", os.path.join(files, name), "--to", node], check=True, capture_output=True, timeout=60)
        return prepare

    case("a data directory", lambda files, node: shutil.move(os.path.join(files, "n1"), node), read_znodes, read_keys)
    case("a backup", restore("whole.backup", "restore", "--keep-revisions"), read_znodes, read_keys)
    case("a backup without keys", restore("znodes.backup", "restore"), read_znodes)
    case("a snapshot in etcd's format", restore("keys.db", "import", "etcd"), read_keys)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--make", metavar="NUMBER", help="write the files of this format")
    args = parser.parse_args()
    if args.make:
        Maker(args.quorate, os.path.join(FORMATS, args.make)).run()
        return 0
    record = Record()
    for number in sorted(os.listdir(FORMATS)):
        read(record, os.path.abspath(args.quorate), number)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
