"""Files that were appended to through several nodes are merged, and keep their bytes, ETags and snapshots.

    appended.py --quorate target/release/quorate
"""

import argparse
import os
import sys
from pathlib import Path

from s3_cluster import Record, S3Cluster, started, wait_until

sys.path.append(str(Path(__file__).resolve().parents[1] / "files"))
from file_cluster import WebHdfs, addresses

FILES, RECORDS = 8, 40
NAMES = [str(number) for number in range(FILES)]


def text(name: str, records: range) -> bytes:
    return b"".join(f"{name} {record:097}\n".encode() for record in records)


def bytes_read(cluster: S3Cluster) -> int:
    """What the nodes have read from files and sockets."""
    return sum(int(Path(f"/proc/{node['pid']}/io").read_text().split()[1]) for node in cluster.nodes.members().values())


def appended_files_are_merged(cluster: S3Cluster) -> str:
    s3, clients = cluster.bucket("logs"), [WebHdfs(address) for address in addresses(cluster.nodes)]
    files = clients[0]
    for name in NAMES:
        files.put(f"/logs/{name}", b"")
    files.call("PUT", "/logs", "ALLOWSNAPSHOT")
    for record in range(RECORDS):
        for name in NAMES:
            clients[record % len(clients)].call("POST", f"/logs/{name}", "APPEND", text(name, range(record, record + 1)))
        if record == RECORDS // 2:
            files.call("PUT", "/logs", "CREATESNAPSHOT", snapshotname="half")
    etags = [s3.head_object(Bucket="logs", Key=name)["ETag"] for name in NAMES]
    costs = []

    def is_cheap_to_read() -> bool:
        before = bytes_read(cluster)
        for name in NAMES:
            assert files.get(f"/logs/{name}") == text(name, range(RECORDS))
        costs.append((bytes_read(cluster) - before) // len(text("0", range(RECORDS))) // FILES)
        return costs[-1] <= 50

    wait_until("the merge", is_cheap_to_read, 120, 1)
    cluster.nodes.stop_all()
    cluster.nodes.start_all()
    files = WebHdfs(addresses(cluster.nodes)[0])
    for name, etag in zip(NAMES, etags, strict=True):
        assert s3.get_object(Bucket="logs", Key=name, IfMatch=etag)["Body"].read() == text(name, range(RECORDS))
        assert files.get(f"/logs/.snapshot/half/{name}") == text(name, range(RECORDS // 2 + 1))
    return f"bytes read for each byte served: {costs[0]} at first, {costs[-1]} in the end"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=os.path.abspath)
    record = Record()
    with started(parser.parse_args().quorate) as cluster:
        record.case("appended files are merged", appended_files_are_merged, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
