"""Writes the files with which `cargo test` checks that later builds read this build's file system.

    QUORATE_BINARY=target/release/quorate python -m tests.files.fixture crates/quorate/tests/files-formats/VERSION

`n1` is a data directory with the effect of every change, both in a snapshot and in the log after it.
`reads` is a JSON object of requests, with what this build answered. All are compressed.
"""

import gzip
import json
import sys
import urllib.parse
from pathlib import Path

from tests.harness import LocalCluster, WebHdfs

CONFIG = {"segment_bytes": 65536, "log_reserve_bytes": 65536, "snapshot_log_bytes": 16384, "files.trash_ms": 9_000_000_000_000}
# The method, the path below the top directory `@`, the operation, its parameters, and the number of lines in the body.
CHANGES = [
    ("PUT", "/small", "CREATE", "client=@7&sequence=1", 3),
    ("PUT", "/large", "CREATE", "", 30_000),
    ("PUT", "/part", "CREATE", "", 1),
    ("PUT", "/records", "CREATE", "", 0),
    ("POST", "/records", "RECORDAPPEND", "client=9&sequence=1", 1),
    ("POST", "/small", "APPEND", "", 2),
    ("PUT", "", "ALLOWSNAPSHOT", "", 0),
    ("PUT", "", "CREATESNAPSHOT", "snapshotname=first", 0),
    ("PUT", "", "RENAMESNAPSHOT", "oldsnapshotname=first&snapshotname=kept", 0),
    ("PUT", "", "CREATESNAPSHOT", "snapshotname=dropped", 0),
    ("DELETE", "", "DELETESNAPSHOT", "snapshotname=dropped", 0),
    ("POST", "/small", "CONCAT", "sources=/@/part", 0),
    ("PUT", "/large", "CLONE", "destination=/@/clone", 0),
    ("POST", "/clone", "TRUNCATE", "newlength=25", 0),
    ("PUT", "/clone", "RENAME", "destination=/@/short", 0),
    ("DELETE", "/short", "DELETE", "", 0),
    ("PUT", "/short", "UNDELETE", "", 0),
    ("DELETE", "", "EXPUNGE", "", 0),
    ("PUT", "/deleted", "MKDIRS", "", 0),
    ("DELETE", "/deleted", "DELETE", "", 0),
    ("PUT", "/small", "SETREPLICATION", "replication=2", 0),
    ("PUT", "/small", "SETOWNER", "owner=ann&group=staff", 0),
    ("PUT", "/small", "SETPERMISSION", "permission=640", 0),
    ("PUT", "/small", "SETTIMES", "modificationtime=1000&accesstime=2000", 0),
    ("PUT", "", "MODIFYACLENTRIES", "aclspec=user:bob:r-x,default:user:bob:r--", 0),
    ("PUT", "", "SETQUOTA", "namespacequota=100", 0),
]
READS = [("", op) for op in ("LISTSTATUS", "GETCONTENTSUMMARY", "GETACLSTATUS", "LISTTRASH")]
READS += [(path, "OPEN") for path in ("/small", "/large", "/short", "/records", "/.snapshot/kept/small", "/.snapshot/kept/part")]


def fill(client: WebHdfs, top: str) -> dict[str, str]:
    for method, path, op, query, lines in CHANGES:
        parameters = dict(urllib.parse.parse_qsl(query.replace("@", top)))
        client.call(method, f"/{top}{path}", op, f"{top} {op} {path}\n".encode() * lines, **parameters)
    return {f"/{top}{path}?op={op}": client.call("GET", f"/{top}{path}", op).decode() for path, op in READS}


def make() -> dict[Path, bytes]:
    """The Rust test opens the directory with `quorate up`."""
    with LocalCluster(voters=1, config=CONFIG, compare_digests=False) as cluster, cluster.admin.webhdfs() as client:
        data, reads = cluster.data_dir, fill(client, "1")
        while not any(data.glob("n1/log/snapshot-5-*.snap")):
            client.call("PUT", "/" + "x" * 200, "MKDIRS")
        reads |= fill(client, "2")
        cluster.down()
        kept = [data / "n1/identity.json", *data.glob("n1/log/*"), *data.glob("n1/files/**/*.*"), *data.glob("n1/namespace/*")]
        return {path.relative_to(data): path.read_bytes() for path in kept} | {Path("reads"): json.dumps(reads).encode()}


if __name__ == "__main__":
    (folder,) = map(Path, sys.argv[1:])
    folder.mkdir(parents=True)
    for name, content in make().items():
        (folder / name.parent).mkdir(parents=True, exist_ok=True)
        (folder / f"{name}.gz").write_bytes(gzip.compress(content, mtime=0))
