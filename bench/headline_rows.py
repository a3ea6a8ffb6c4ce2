"""What `bench/headline.py` measures. A part is a pair of systems that run side by side, and its results are one file."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Row:
    # The load's name in headline_sides.py.
    name: str
    title: str
    unit: str = "/s"
    # The service whose snapshot Quorate's turn waits for.
    snapshot: str = ""
    # What the table says of the rival, unless this is a part's first row.
    rival: str = "the same"
    # Whether the command that starts the load does a part of the work, so that its CPU time counts.
    is_job: bool = False


@dataclass(frozen=True)
class Part:
    rows: tuple[Row, ...]
    # What the rival is spared.
    caveat: str = ""


MB_S = " MB/s"
HEADLINE = {
    "zookeeper": Part((Row("write", "ZooKeeper writes", snapshot="zk"), Row("read", "ZooKeeper reads"))),
    "etcd": Part((Row("put", "etcd puts", snapshot="kv"), Row("get", "etcd linearizable gets"))),
    "redis": Part((
        Row("set", "Redis SET", snapshot="redis"),
        Row("get", "Redis GET"),
        Row("set-synced", "Redis SET, synced on three", snapshot="redis", rival="the same, with `WAITAOF`"),
    ), "does not wait for replicas"),
    "s3-put": Part((Row("put", "S3 PUT of 1 KiB", snapshot="s3"),), "one copy of metadata"),
    "s3-get": Part((Row("get", "S3 GET of 1 KiB"),), "no TLS"),
    "s3-large": Part((Row("put-large", "S3 PUT of 64 MB", MB_S), Row("get-large", "S3 GET of 64 MB", MB_S)), "one process"),
    "coded": Part((Row("get-large", "S3 GET of 64 MB, erasure-coded 4+2", MB_S),), "one process"),
    "files": Part((Row("put", "writing a large file", MB_S), Row("get", "reading a large file", MB_S)), "no TLS, login or sync"),
    "wordcount": Part((Row("wordcount", "a word count", MB_S, is_job=True),), "local files, no TLS or login"),
    "sort": Part((Row("sort", "a sort", MB_S, is_job=True),), "local files, no TLS or login"),
    "hadoop": Part((Row("sort", "the same sort", MB_S, is_job=True),), "no TLS, login or YARN"),
    "guests": Part((Row("set", "SET in a guest"),), "no TLS or disk"),
}
TLS = Part((
    Row("redis-set", "Redis SET, 50 clients"),
    Row("redis-pipeline", "Redis SET, pipelines of 32"),
    Row("redis-get", "Redis GET, 50 clients"),
    Row("kv", "etcd puts, 100 clients"),
    Row("zk", "ZooKeeper writes, 24 clients x 32"),
    Row("put", "S3 PUT of 1 KiB, 16 clients"),
    Row("get", "S3 GET of 1 KiB, 16 clients"),
    Row("put-large", "S3 PUT of 64 MB, one client", MB_S),
    Row("get-large", "S3 GET of 64 MB, one client", MB_S),
))
PARTS = HEADLINE | {"tls": TLS}
