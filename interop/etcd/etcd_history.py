"""Overwrites one key until its old versions have left memory, and reads them back before and after a restart (KV-1, KV-6).

    etcd_history.py --quorate target/release/quorate

The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster, Record, wait_until
from etcd_kill import Gateway, b64

# 80 MiB in total, which is enough to cause a snapshot.
REVISIONS = range(2, 1282)
KEY = b64("key")


def value(revision: int) -> str:
    return str(b64(f"{revision:8}" * 8192))


def connect(cluster: QuorateCluster) -> Gateway:
    return Gateway(cluster.members()[1]["etcd"])


def archived_mib(cluster: QuorateCluster) -> int:
    size = 0
    for file in Path(f"/proc/{cluster.pid(1)}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            size += file.stat().st_size if file.readlink().name.startswith("scratch-") else 0
    return size >> 20


def read_back(cluster: QuorateCluster) -> None:
    wait_until("the history on disk", lambda: archived_mib(cluster) >= 70)
    gateway = connect(cluster)
    for revision in REVISIONS[::-7]:
        assert gateway.call("/v3/kv/range", {"key": KEY, "revision": revision})["kvs"][0]["value"] == value(revision), revision


def overwrite(cluster: QuorateCluster) -> None:
    gateway = connect(cluster)
    for revision in REVISIONS:
        gateway.call("/v3/kv/put", {"key": KEY, "value": value(revision)})
    read_back(cluster)


def restart(cluster: QuorateCluster) -> None:
    wait_until("a snapshot", lambda: cluster.status()[1]["snapshot_bytes"] > 32 << 20)
    cluster.kill(1)
    cluster.start(1)
    read_back(cluster)


def compact(cluster: QuorateCluster) -> None:
    connect(cluster).call("/v3/kv/compaction", {"revision": REVISIONS[-1], "physical": True})
    wait_until("the deletion of all full files", lambda: archived_mib(cluster) < 32)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    record = Record()
    with QuorateCluster(parser.parse_args().quorate) as cluster:
        record.case("old versions are read from disk", overwrite, cluster)
        record.case("a restart rebuilds the files", restart, cluster)
        record.case("compaction frees the disk space", compact, cluster)
    return int(record.close())


sys.exit(main())
