"""Freezes three voters of a release, with a guest, and starts a later build on them. `freeze.py` does the same for one node.

    python -m tests.formats.frozen_cluster BINARY tests/formats/clusters/COMMIT

`quorate-guest` must be beside the binary, and the example guests must be built. All files are compressed:

    n1/, n2/, n3/         the directories from `init` and `join`, with `DIR` in the configuration. n3 was killed before the
                          second round of writes, and the others after it
    backup/               a repository with the first round
    reads.json            the nodes' port offsets, and the reads of both rounds with what the release answered
    password, recovery-secret, app.json      as in `freeze.py`
"""

import json
import shutil
import socket
import sys
from pathlib import Path
from typing import Any

from tests.guests.replicas import MODULES, report_of
from tests.harness import PATIENCE_S, Cluster, Node, User, eventually, expect_error, verdict, wait_until
from tests.workloads.guests import Lines

from .fixtures import pack, unpack
from .freeze import Writer, initialised, stable

CLUSTERS = Path(__file__).with_name("clusters")
GUEST = "kv"


def ask_guest(cluster: Cluster, line: str) -> str:
    address = wait_until("the guest's port", lambda: (report_of(cluster[1], GUEST) or {}).get("address"))
    host, _, port = address.rpartition(":")
    with Lines(socket.create_connection((host, int(port)), PATIENCE_S)) as guest:
        return guest.ask(line)


def write_round(cluster: Cluster, writer: Writer, name: str) -> None:
    writer.write(name)
    assert ask_guest(cluster, f"SET {name} kept") == "+OK"


def pack_nodes(cluster: Cluster, to: Path) -> None:
    for node in cluster:
        node.config_file.write_text(node.config_file.read_text().replace(str(node.dir), "DIR"))
        pack(node.dir, to / node.dir.name)


def freeze(binary: Path, to: Path) -> None:
    assert not to.exists(), f"{to} exists"
    with initialised(binary.absolute(), voters=3) as cluster:
        writer = Writer(cluster[1])
        writer.set_up()
        writer.run(f"guest run {GUEST} {MODULES}/kv.wasm --port 7100")
        write_round(cluster, writer, "first")
        writer.take_snapshots()
        writer.back_up()
        reads = {"offsets": [node.port_offset for node in cluster], "backup": json.loads(writer.answers())}
        cluster.wait_until_healthy()
        cluster[3].kill()
        eventually(lambda: writer.run("zk set /filler x", "kv put filler x"))
        write_round(cluster, writer, "second")
        (writer.place / "reads.json").write_text(json.dumps(reads | {"nodes": json.loads(writer.answers())}, indent=1))
        cluster.kill()
        pack_nodes(cluster, to)
        for name in ("reads.json", "backup", "password", "recovery-secret", "app.json"):
            pack(writer.place / name, to / name)


def thaw(cluster: Cluster, frozen: Path, holds_level: bool = False) -> Any:
    """Starts the frozen nodes in a cluster that has none. Returns `reads.json`; the other files are in the administrator's home."""
    reads = unpack_nodes(cluster, frozen)
    for node in cluster:
        if holds_level:
            (node.data_dir / "hold-level").touch()
        node.spawn()
    wait_until_thawed(cluster, *cluster)
    return reads


def unpack_nodes(cluster: Cluster, frozen: Path) -> Any:
    """Like `thaw`, but starts no node."""
    home = cluster.admin.home
    unpack(frozen, home)
    reads = json.loads((home / "reads.json").read_text())
    for id, offset in enumerate(reads["offsets"], 1):
        node = cluster.new_node()
        node.port_offset = offset
        shutil.move(home / f"n{id}", node.dir)
        node.config_file.write_text(node.config_file.read_text().replace("DIR", str(node.dir)))
        node.configure(cluster.config)
        # The node issues this folder again, so that its certificate is valid on any date.
        shutil.rmtree(node.dir / "local")
        cluster.nodes.append(node)
    # The cluster may have been down for years.
    expect_error("the cluster's time has jumped")
    return reads


def wait_until_thawed(cluster: Cluster, *started: Node) -> None:
    cluster.admin = host_administrator(started[0])
    for node in started:
        node.wait_until_answering()
    eventually(lambda: cluster.quorate("clock confirm $(date -u +%F)"))


def host_administrator(node: Node) -> User:
    wait_until("the host's folder", (node.dir / "local/user.json").exists)
    return node.cluster.admin.with_folder(node.dir / "local")


def known_part(found: Any, expected: Any) -> Any:
    """A later build may add fields."""
    if isinstance(found, dict) and isinstance(expected, dict):
        return {key: known_part(it, expected[key]) for key, it in found.items() if key in expected}
    if isinstance(found, list) and isinstance(expected, list) and len(found) == len(expected):
        return [known_part(*pair) for pair in zip(found, expected, strict=True)]
    return found


def check_reads(node: Node, reads: Any) -> None:
    """The user `app` logs in with the secrets that the release gave it."""
    writer, app = Writer(node), json.loads((node.cluster.admin.home / "app.json").read_text())
    writer.app = writer.admin.but(s3_key=(app["access_key"], app["secret_key"]))
    for kind, request, expected in stable(reads):
        answer = writer.answer(kind, request)
        if request == "redis list":
            # A later build also lists `default`.
            answer = [[it for it in answer[0] if it["name"] != "default" or it["name"] in [it["name"] for it in expected[0]]]]
        assert known_part(answer, expected) == expected, request


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with verdict.judged():
        freeze(Path(sys.argv[1]), Path(sys.argv[2]))
