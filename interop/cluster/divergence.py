"""Changes a value in one stopped node's snapshots, and checks that the cluster notices it and rebuilds the replicas.

    divergence.py --quorate target/release/quorate

Ends with `N passed, M failed`.
"""

import argparse
import json
import struct
import sys
import tempfile
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("harness", "zookeeper", "etcd", "redis")]
from cluster import QuorateCluster, Record, wait_until
from dataset import quorate, send
from etcd_kill import Gateway, b64
from kazoo_basics import close, connect

GOOD, BAD = "good" * 8, "evil" * 8
GROUPS = ("coordination", "kv", "redis")


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def falsify(snapshot: Path, value: str) -> bool:
    """Replaces the value and corrects the checksums (docs/internals/storage.md). Returns whether the file had the value."""
    before = snapshot.read_bytes()
    data = bytearray(before.replace(GOOD.encode(), value.encode()))
    at = 48 + struct.unpack_from(">I", data, 40)[0]
    while length := struct.unpack_from(">I", data, at)[0]:
        struct.pack_into(">I", data, at + 4, crc32c(bytes(data[at + 8:at + 8 + length])))
        at += 8 + length
    snapshot.write_bytes(data)
    return data != before


def digests(cluster: QuorateCluster, node: int) -> dict[str, Any]:
    with urllib.request.urlopen(f"http://{cluster.members()[node]['admin']}/status", timeout=10) as reply:
        status = json.load(reply)
    return {group["name"]: group["digests"] for group in status["groups"]} | {"redis": status["redis"]["digests"]}


def wait_for_all(cluster: QuorateCluster, what: str, nodes: list[int], holds: Callable[[Any], Any]) -> None:
    wait_until(what, lambda: all(holds(digests(cluster, node)[group]) for node in nodes for group in GROUPS), 90, 0.2)


def wait_for_strict_status(cluster: QuorateCluster) -> None:
    def succeeds() -> bool:
        try:
            return bool(quorate(cluster.binary, "status", "--strict", "--dir", cluster.data))
        except AssertionError:
            return False

    wait_until("a strict status", succeeds, 90, 0.3)


def restart_with(cluster: QuorateCluster, node: int, value: str) -> None:
    quorate(cluster.binary, "backup", "--admin", cluster.members()[node]["admin"], "--to", Path(cluster.dir, "backup"))  # takes snapshots
    cluster.kill(node)
    changed = [file for file in Path(cluster.data, f"n{node}").glob("**/*.snap") if ".discarded" not in str(file) and falsify(file, value)]
    assert len(changed) == len(GROUPS), changed
    cluster.start(node)


def equal_states_are_compared(cluster: QuorateCluster) -> None:
    client, first = connect(cluster.hosts), cluster.members()[1]
    client.create("/value", GOOD.encode())
    close(client)
    Gateway(first["etcd"]).call("/v3/kv/put", {"key": b64("value"), "value": b64(GOOD)})
    send(first["redis"], [f"SET value {GOOD}"])
    wait_for_strict_status(cluster)
    wait_for_all(cluster, "a comparison", cluster.ids, lambda found: found["compared"])
    for node in cluster.ids:
        assert not any(found["differences"] for found in digests(cluster, node).values()), digests(cluster, node)


def a_minority_is_rebuilt(cluster: QuorateCluster) -> None:
    restart_with(cluster, 3, BAD)
    wait_for_all(cluster, "the alarm", [1, 2], lambda found: found["differences"])
    wait_for_all(cluster, "the alarm's end", cluster.ids, lambda found: found["compared"] and not found["differing"])
    wait_for_strict_status(cluster)
    node, directory = cluster.members()[3], Path(cluster.data, "n3")
    client = connect(node["zookeeper"])
    assert client.get("/value")[0] == GOOD.encode()
    close(client)
    assert Gateway(node["etcd"]).call("/v3/kv/range", {"key": b64("value"), "serializable": True})["kvs"][0]["value"] == b64(GOOD)
    assert GOOD.encode() in send(node["redis"], ["GET value"])
    kept = [*directory.glob("**/*.diverged"), *directory.glob("redis.discarded/log/*.snap")]
    assert sum(BAD.encode() in file.read_bytes() for file in kept) == len(GROUPS), kept
    assert (directory / "node.log").read_text().count("a majority contradicts this replica") == len(GROUPS)


def three_states_only_raise_the_alarm(cluster: QuorateCluster) -> None:
    for node in cluster.ids:
        quorate(cluster.binary, "backup", "--admin", cluster.members()[node]["admin"], "--to", Path(cluster.dir, "backup"))
    cluster.stop_all()
    for node in (2, 3):
        for file in Path(cluster.data, f"n{node}").glob("log/*.snap"):
            falsify(file, str(node) * len(GOOD))
    cluster.start_all()
    wait_until("the alarm", lambda: all(len(digests(cluster, node)["kv"]["differing"]) == 2 for node in cluster.ids), 60, 0.2)
    assert "the replicas of kv differ" in quorate(cluster.binary, "status", "--strict", "--dir", cluster.data, code=1)
    with urllib.request.urlopen(f"http://{cluster.members()[1]['admin']}/metrics", timeout=60) as reply:
        assert b'{finding="replicas_differ",severity="error"} 0' not in (metrics := reply.read()) and b"replicas_differ" in metrics
    assert not any(digests(cluster, node)["kv"]["contradicted"] for node in cluster.ids)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    args, record = parser.parse_args(), Record()
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        print("digest_interval_ms = 500", file=config, flush=True)
        with QuorateCluster(args.quorate, config=config.name) as cluster:
            for case in (equal_states_are_compared, a_minority_is_rebuilt, three_states_only_raise_the_alarm):
                record.case(case.__name__.replace("_", " "), case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
