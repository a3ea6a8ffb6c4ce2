"""Files that were appended to through several nodes."""

from pathlib import Path

import pytest

from tests.harness import wait_until

from .objects import read

NAMES, RECORDS = "01234567", 40


def text(name, records):
    return b"".join(f"{name} {record:097}\n".encode() for record in records)


@pytest.mark.release
def test_appended_files_are_merged_and_keep_their_bytes_etags_and_snapshots(cluster):
    def bytes_read():
        return sum(int(Path(f"/proc/{node.pid}/io").read_text().split()[1]) for node in cluster)

    def read_cheaply():
        before = bytes_read()
        assert all(files.get(f"/logs/{name}") == text(name, range(RECORDS)) for name in NAMES)
        return (bytes_read() - before) // len(text("0", range(RECORDS))) // len(NAMES) <= 50

    s3, clients = cluster.admin.s3(), [cluster.admin.webhdfs(node) for node in cluster]
    s3.create_bucket(Bucket="logs")
    files = clients[0]
    for name in NAMES:
        files.put(f"/logs/{name}", b"")
    for record in range(RECORDS):
        for name in NAMES:
            clients[record % 3].call("POST", f"/logs/{name}", "APPEND", text(name, [record]))
        if record == RECORDS // 2:
            cluster.quorate("fs snapshot create /logs half")
    etags = {name: s3.head_object(Bucket="logs", Key=name)["ETag"] for name in NAMES}
    wait_until("the merge", read_cheaply)
    for node in cluster:
        node.stop()
    cluster.start()
    cluster.wait_until_healthy()
    for name in NAMES:
        assert read(s3, "logs", name, IfMatch=etags[name]) == text(name, range(RECORDS))
        assert cluster.admin.webhdfs().get(f"/logs/.snapshot/half/{name}") == text(name, range(RECORDS // 2 + 1))
