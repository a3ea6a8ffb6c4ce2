"""Writes the fixtures of a data directory's format, with the last build that writes that format.

    python -m tests.formats.make BINARY crates/quorate/tests/formats/NUMBER

`n1` is the data directory of a voter, and `n2` that of an observer that joined later. `whole.backup` is what `quorate backup --to` writes,
`znodes.backup` the same without keys, as the first builds wrote it, and `keys.db` a snapshot in etcd's format.
`cargo test` and test_fixtures.py read them. docs/internals/storage.md lists the formats.
"""

import base64
import json
import sys
from pathlib import Path

from tests.cluster.groups import wait_for_same_znodes
from tests.harness import Etcd, ManualCluster, Node, b64, eventually, verdict, wait_until
from tests.zookeeper import wire

from .fixtures import SMALL_LOG, pack

# The session outlives any test.
SESSION_MS = 2_000_000_000
BOB = [(31, "digest", "bob:fyVmFCwVbTJYrznoSu1koqYEYF0=")]
EPHEMERAL_SEQUENTIAL, SEQUENTIAL, CONTAINER, TTL = 3, 2, 4, 5
THIRTY_YEARS_MS = 30 * 365 * 24 * 3600 * 1000


def create(zk: wire.Connection, path: str, data: bytes = b"", acl: wire.Acl = wire.OPEN, flags: int = 0, more: bytes = b"") -> None:
    opcode = {CONTAINER: wire.CREATE_CONTAINER, TTL: wire.CREATE_TTL}.get(flags, wire.CREATE)
    assert zk.ask(opcode, wire.create(path, data, acl, flags) + more)[0] == "ok", path


def set_data(zk: wire.Connection, path: str, data: bytes) -> None:
    assert zk.ask(wire.SET_DATA, wire.text(path) + wire.buffer(data) + wire.integer(-1))[0] == "ok", path


def write_znodes(zk: wire.Connection) -> None:
    create(zk, "/plain", b"first")
    set_data(zk, "/plain", b"second")
    create(zk, "/secret", b"x", acl=BOB)
    for parent in ("/numbers", "/services", "/filler", "/limited"):
        create(zk, parent)
    for _ in range(5):
        create(zk, "/numbers/n-", flags=SEQUENTIAL)
    zk.ask(wire.DELETE, wire.text("/numbers/n-0000000001") + wire.integer(-1))
    create(zk, "/services/web-", b"10.0.0.7:80", flags=EPHEMERAL_SEQUENTIAL)
    create(zk, "/container", flags=CONTAINER)
    create(zk, "/container/child")
    create(zk, "/ttl", b"lives", flags=TTL, more=wire.long(THIRTY_YEARS_MS))
    create(zk, "/zookeeper/quota/limited")
    create(zk, "/zookeeper/quota/limited/zookeeper_limits", b"count=7,bytes=-1")
    create(zk, "/zookeeper/quota/limited/zookeeper_stats", b"count=1,bytes=0")


def write_keys(etcd: Etcd) -> None:
    for value in ("one", "two", "three"):
        etcd.put("k/counted", value)
    etcd.put("k/deleted", "gone")
    etcd.call("kv/deleterange", key=b64("k/deleted"))
    etcd.call("lease/grant", ID="77", TTL="1000000000")
    etcd.put("k/leased", "with a lease", lease="77")
    for user, password, role in (("root", "secret", "root"), ("ann", "pw", "reader")):
        etcd.call("auth/user/add", name=user, password=password)
        etcd.call("auth/role/add", name=role)
        etcd.call("auth/user/grant", user=user, role=role)
    etcd.call("auth/role/grant", name="reader", perm={"permType": "READ", **Etcd.range_of("k/")})


def add_observer(cluster: ManualCluster) -> Node:
    node = cluster.new_node(2)
    cluster.quorate(f"member --servers {cluster[1].address('etcd')} add --learner {node.address('member')}")
    cluster.format(node, join=True)
    node.start()
    cluster.wait_until_serving()
    wait_until("the observer's addresses", lambda: len(json.loads((node.data_dir / "members.json").read_text())["members"]["2"]["published"]) == 3)
    return node


def fill_segments(cluster: ManualCluster, zk: wire.Connection) -> None:
    """Writes until every group has a snapshot on both nodes. An idle group takes one once it pins too much of the log."""
    for _ in range(400):
        set_data(zk, "/filler", b"filler " * 1000)
        if all(len({it.name.split("-")[1] for it in node.data_dir.glob("log/*.snap")}) == 3 for node in cluster):
            set_data(zk, "/filler", b"")
            return
    raise AssertionError("a group has no snapshot")


def save_backups(observer: Node) -> None:
    """They come from the observer, so that the voter's newest writes stay in its log alone."""
    admin = observer.cluster.admin
    wait_for_same_znodes(observer.cluster)
    admin.etcd(observer).get("k")
    # `quorate backup` would ask the voter.
    keys, znodes = (admin.request("GET", f"/backup/services/{it}", at=observer).ok().body for it in ("etcd", "zookeeper"))
    (admin.home / "whole.backup").write_bytes(keys + znodes)
    (admin.home / "znodes.backup").write_bytes(znodes)
    messages = admin.etcd(observer).request("POST", "/v3/maintenance/snapshot", {}).ok().body.splitlines()
    (admin.home / "keys.db").write_bytes(b"".join(base64.b64decode(json.loads(it)["result"].get("blob", "")) for it in messages))


def make(binary: Path, to: Path) -> None:
    config = SMALL_LOG | {"zookeeper.session_timeout_max_ms": SESSION_MS, "zookeeper.reconfig_enabled": True}
    with ManualCluster(1, binary=binary, config=config, compare_digests=False) as cluster:
        zk, etcd = wire.Connection(cluster.admin, timeout_ms=SESSION_MS), cluster.admin.etcd()
        eventually(lambda: etcd.get("k"))
        write_znodes(zk)
        write_keys(etcd)
        observer = add_observer(cluster)
        fill_segments(cluster, zk)
        # Only the log has the following writes.
        set_data(zk, "/plain", b"third")
        create(zk, "/late", b"in the log")
        etcd.put("k/counted", "four")
        etcd.put("k/late", "in the log")
        cluster.quorate(f"kv --servers {etcd.address} put k/clerk once")
        etcd.call("kv/compaction", revision="3")
        save_backups(observer)
        observer.stop()
        cluster.quorate(f"member --servers {etcd.address} move 2 127.0.0.1:1")
        cluster.kill()
        pack(cluster.admin.home, to)
        for node in cluster:
            pack(node.data_dir, to / repr(node))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with verdict.judged():
        make(Path(sys.argv[1]), Path(sys.argv[2]))
