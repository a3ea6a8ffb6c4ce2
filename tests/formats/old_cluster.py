"""Freezes three voters below level 14 whose logs end differently, for the tests of `quorate migrate`.

    python -m tests.formats.old_cluster BINARY tests/formats/clusters/7b20208

The cluster is held at level 4, as after an upgrade from 3a7083f that was never finished. Its namespace is therefore in a whole
snapshot. The files are as in `frozen_cluster.py`, but there is no guest and no backup. `reads.json` also names:

    lagging       the node that was killed before the second round of writes
    ahead         the node whose log ends with a put of the key `uncommitted`, which no other node has received
    complete      the node that has exactly the acknowledged writes
"""

import contextlib
import json
import signal
import sys
from pathlib import Path

from tests.files.namespace import Notes
from tests.harness import Cluster, Node, Nodes, Unknown, eventually, verdict
from tests.redis.dataset import dataset, send

from .fixtures import pack
from .freeze import Writer, initialised
from .frozen_cluster import pack_nodes

LEVEL = 4
REDIS_WRITES, REDIS_READS = dataset("old_")


class WriterOfOldLevel(Writer):
    def has(self, verb: str) -> bool:
        return verb not in ("redis create", "backup authority", "fs rewind") and super().has(verb)


class FrozenNotes(Notes):
    """They fill many pages, but compress well."""

    COUNT = 60

    def __init__(self, cluster: Nodes) -> None:
        self.cluster, self.note_bytes, self.numbers = cluster, 2_000, iter(range(self.COUNT, 1_000))
        self.keys = {f"{number % 7}/{number:06}" for number in range(self.COUNT)}

    def note(self, key: str) -> str:
        return key * (self.note_bytes // len(key))

    def create(self) -> None:
        self.cluster.admin.s3().create_bucket(Bucket="notes")
        self.numbers = iter(range(self.COUNT))
        self.grow(self.COUNT)


def hold_old_level(node: Node) -> None:
    (node.data_dir / "level").write_text(f"{LEVEL}\n")
    (node.data_dir / "hold-level").touch()


def leave_uncommitted_put(cluster: Cluster) -> tuple[Node, Node]:
    """Kills the two nodes that are left. Returns the one that has the put, and the other."""
    leader = cluster.leader("kv")
    follower = next(node for node in cluster.others(leader) if node.is_running)
    with cluster.admin.etcd(leader, timeout=2) as etcd:
        etcd.get("uncommitted")
        follower.signal(signal.SIGSTOP)
        with contextlib.suppress(Unknown):
            etcd.put("uncommitted", "x")
    group = leader.groups()["kv"]
    assert group["durable"] > group["commit"], f"the leader has not taken the put; try again: {group}"
    cluster.kill()
    return leader, follower


def freeze(binary: Path, to: Path) -> None:
    assert not to.exists(), f"{to} exists"
    with initialised(binary.absolute(), voters=3, prepare=hold_old_level) as cluster:
        writer = WriterOfOldLevel(cluster[1])
        writer.set_up()
        writer.write("first")
        send(cluster[1], REDIS_WRITES)
        FrozenNotes(cluster).create()
        writer.take_snapshots()
        cluster.wait_until_healthy()
        cluster[3].kill()
        eventually(lambda: writer.run("zk set /filler x", "kv put filler x"))
        writer.write("second")
        reads = {"offsets": [node.port_offset for node in cluster], "nodes": json.loads(writer.answers())}
        reads["redis"] = send(cluster[1], REDIS_READS).decode("latin-1")
        assert cluster[1].status()["cluster_level"] == LEVEL
        ahead, complete = leave_uncommitted_put(cluster)
        (writer.place / "reads.json").write_text(json.dumps(reads | {"lagging": 3, "ahead": ahead.id, "complete": complete.id}, indent=1))
        pack_nodes(cluster, to)
        for name in ("reads.json", "app.json"):
            pack(writer.place / name, to / name)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with verdict.judged():
        freeze(Path(sys.argv[1]), Path(sys.argv[2]))
