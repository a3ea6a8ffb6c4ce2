"""The file system on workers, which keep no namespace and ask the voters.

    on_workers.py --quorate target/release/quorate
"""

import json
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from file_cluster import MIB, UNKNOWN, FileNodes, QuorateCluster, WebHdfs, run_cases, wait_until
from workload import content

VOTERS, WORKERS = [1, 2, 3], [4, 5, 6, 7, 8, 9]
REFUSED = 'quorate_writes_refused{service="files"}'


@contextmanager
def cluster_with_workers(binary: str) -> Iterator[QuorateCluster]:
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        config.write(f"[files]\nchunk_bytes = {MIB}\ndead_after_ms = 5000\nreserve_bytes = 0\n")
        config.flush()
        more = ["--workers", str(len(WORKERS)), "--racks", "3"]
        with QuorateCluster(binary, config=config.name, ports_for=len(VOTERS + WORKERS), more=more) as cluster:
            yield cluster


def client(cluster: QuorateCluster, node: int) -> WebHdfs:
    return WebHdfs(cluster.members()[node]["webhdfs"])


def servers(files: WebHdfs) -> dict[int, Any]:
    return {server["node"]: server for server in files.ask("GETHEALTH")["servers"]}


def is_repaired(files: WebHdfs, dead: list[int]) -> bool:
    try:
        states = servers(files)
        return all(states[node]["state"] != "live" for node in dead) and not files.ask("FSCK")["underReplicated"]
    except UNKNOWN:
        return False


def failures(binary: str) -> None:
    """workers serve files while a voter and then a rack are lost, and a drained worker empties"""
    with cluster_with_workers(binary) as cluster:
        writer, data = client(cluster, 4), content("workers", 12 * MIB)
        writer.put("/large", data)
        writer.put("/log", b"")
        assert all(client(cluster, node).get("/large") == data for node in (1, 5, 9))
        wait_until("all chunkservers", lambda: set(servers(writer)) == set(VOTERS + WORKERS))

        first_step = f"http://{cluster.members()[1]['webhdfs']}/webhdfs/v1/large?op=OPEN"
        with urllib.request.urlopen(first_step) as reply:
            assert any(cluster.members()[node]["webhdfs"] in reply.url for node in WORKERS), reply.url
            assert reply.read() == data

        leader = writer.ask("GETHEALTH")["leader"]
        for number in range(20):
            if number == 10:
                cluster.kill(leader)
            writer.call("POST", "/log", "APPEND", b"%02d" % number)
            assert client(cluster, 5 + number % 5).get("/log") == b"".join(b"%02d" % it for it in range(number + 1))
        cluster.start(leader)

        racks = {node: entry["rack"] for node, entry in cluster.members().items()}
        lost = [node for node in racks if racks[node] == racks[5]]
        for node in lost:
            cluster.kill(node)
        assert writer.get("/large") == data
        wait_until("the repair", lambda: is_repaired(writer, lost), 90, 0.2)

        command = [binary, "fs", "--servers", cluster.members()[6]["webhdfs"], "--json", "drain", "4"]
        assert json.loads(subprocess.run(command, capture_output=True, check=True, timeout=120).stdout)["state"] == "drained"
        wait_until("an empty directory", lambda: not list(Path(cluster.data).glob("n4/files/chunks/*.chunk")))
        assert writer.get("/large") == data


def missing_chunkserver(binary: str) -> None:
    """writes are reported as refused while a chunkserver has not come back after a restart"""
    with FileNodes(binary, masters=1, chunkservers=2) as nodes:
        nodes.start_all()
        nodes.wait_healthy()
        nodes.client().put("/before", b"data")
        assert nodes.metric(1, REFUSED) == 0
        for node in nodes.ids:
            nodes.kill(node)
        nodes.start_all([1, 2])
        wait_until("a report of refused writes", lambda: nodes.metric(1, REFUSED) == 1, 20, 0.2)
        nodes.start_all([3])
        wait_until("its end", lambda: nodes.metric(1, REFUSED) == 0, 60, 0.2)
        nodes.client().put("/after", b"data")


if __name__ == "__main__":
    run_cases(__doc__, failures, missing_chunkserver)
