#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Times each feature at one size and at ten times that, and prints a Markdown table. docs/performance/scaling.md has the method.

    bench/scaling.py --quorate target/release/quorate [FEATURE...]
"""

import argparse
import contextlib
import json
import os
import random
import re
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.harness import MIB, Cluster, User, verdict
from tests.redis.chains import settled

from . import production, setups
from .headline_report import table

CLIENTS = 8
REPOSITORY = "--repository repository --password-file password"
# A step is a command of the administrator, or a function. Whatever a feature does between its steps is not timed.
Step = tuple[str, str | Callable[[], object]]


@dataclass(frozen=True)
class Feature:
    steps: Callable[[Cluster, int], Iterator[Step]]
    size: int
    unit: str


def in_parallel(request: Callable[[int], object], count: int) -> Callable[[], object]:
    def run() -> None:
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(request, range(count)))

    return run


def words(count: int) -> list[str]:
    """Names of uneven length, in no order. Few share a prefix."""
    source = random.Random(count)
    return ["".join(source.choices("etaoinshrdlucmfwyp", k=source.randint(2, 14))) + f"-{number}" for number in range(count)]


def write_tree(top: Path, count: int) -> None:
    """Files of up to 16 KB, about 20 in each directory."""
    source = random.Random(count)
    names = words(count)
    for name in names:
        path = top.joinpath(*(f"d{part}" for part in f"{source.randrange(count // 20):x}"), name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(source.randbytes(source.randrange(16_000)))


def zookeeper(cluster: Cluster, count: int) -> Iterator[Step]:
    names = words(count)

    def pipelined(request: Callable[[str], Any]) -> Callable[[], object]:
        return lambda: [[it.get() for it in [request(f"/tree/{name}") for name in names[start:start + 200]]] for start in range(0, count, 200)]

    with cluster.admin.zookeeper() as client:
        client.create("/tree")
        yield "kazoo: create", pipelined(lambda path: client.create_async(path, b"x" * 200))
        yield "kazoo: get with a watch", pipelined(lambda path: client.get_async(path, watch=lambda _: None))
        yield "kazoo: set, which fires it", pipelined(lambda path: client.set_async(path, b"y" * 200))
    yield "`zk ls -r`", "quorate zk ls -r /tree"
    yield "`export zookeeper`", "quorate export zookeeper --znode /tree --to znodes"
    yield "`import zookeeper`", "quorate import zookeeper --from znodes --znode /tree --as /imported"
    cluster.quorate(f"backup {REPOSITORY}")
    yield "`restore --znode`", f"quorate restore {REPOSITORY} --znode /tree --as /restored"
    yield "`zk rm -r`", "quorate zk rm -r /tree"


def etcd(cluster: Cluster, count: int) -> Iterator[Step]:
    yield "gRPC: put", f"quorate bench create kv --count {count} --size 200"
    yield "`kv get --prefix`", "quorate kv get --prefix quorate-bench"
    yield "`export etcd`", "quorate export etcd --prefix quorate-bench --to keys.db"
    yield "`import etcd`", "quorate import etcd --from keys.db --prefix quorate-bench --as imported"
    cluster.quorate(f"backup {REPOSITORY}")
    yield "`restore --prefix`", f"quorate restore {REPOSITORY} --prefix quorate-bench --as restored"
    yield "`kv del --prefix`", "quorate kv del --prefix quorate-bench"


def redis(cluster: Cluster, count: int) -> Iterator[Step]:
    cluster.quorate("redis create app --maxmemory 64M")
    settled(cluster, "app")
    client, names = cluster.admin.redis(instance="app"), words(count)

    def pipelined(*command: str) -> Callable[[], object]:
        def run() -> None:
            for start in range(0, count, 500):
                pipeline = client.pipeline(transaction=False)
                for name in names[start:start + 500]:
                    pipeline.execute_command(*(word.format(name) for word in command))
                pipeline.execute()

        return run

    yield "redis-py: `SET` with a deadline", pipelined("SET", "{}", "x" * 100, "EX", "3600")
    yield "redis-py: `ZADD` to one key", pipelined("ZADD", "ranking", "1", "{}")
    yield "redis-py: `XADD` to one key", pipelined("XADD", "events", "*", "name", "{}")
    yield "redis-py: `EVAL`", pipelined("EVAL", "return redis.call('append', KEYS[1], '!')", "1", "{}")
    yield "redis-py: `SCAN`", lambda: list(client.scan_iter(count=500))
    yield "`export redis`", "quorate export redis --instance app --to app.rdb"
    yield "`import redis`", "quorate import redis --from app.rdb --instance imported --maxmemory 64M"
    cluster.quorate(f"backup {REPOSITORY}")
    yield "`restore --instance`", f"quorate restore {REPOSITORY} --instance app --as restored"
    yield "`redis set --shards 2`", "quorate redis set app --shards 2 --maxmemory 128M --force"


def files(cluster: Cluster, count: int) -> Iterator[Step]:
    write_tree(cluster.admin.home / "tree", count)
    yield "`fs put -r`", "quorate fs put -r tree /tree"
    cluster.quorate("fs sync tree /tree")
    yield "`fs sync`, unchanged", "quorate fs sync tree /tree"
    yield "`fs ls -R`", "quorate fs ls -R /tree"
    yield "`hadoop fs -ls -R`", "quorate hadoop fs -ls -R /tree"
    yield "`fs get -r`", "quorate fs get -r /tree fetched"
    yield "`fs cp -r`", "quorate fs cp -r /tree /copy"
    yield "`fs chmod -R`", "quorate fs chmod -R 750 /copy"
    yield "`fs fsck --read`", "quorate fs fsck --read /tree"
    yield "`fs snapshot create`", "quorate fs snapshot create /tree first"
    yield "`backup`", f"quorate backup {REPOSITORY}"
    yield "`backup`, unchanged", f"quorate backup {REPOSITORY}"
    yield "`backup verify`", f"quorate backup verify {REPOSITORY}"
    yield "`restore --path`", f"quorate restore {REPOSITORY} --path /tree --as /restored"
    yield "`fs rm -r`", "quorate fs rm -r /copy"


def large_files(cluster: Cluster, megabytes: int) -> Iterator[Step]:
    large = cluster.admin.home / "large"
    large.write_bytes(os.urandom(megabytes * MIB))
    client = cluster.admin.s3()
    yield "`fs put`", "quorate fs put large /large"
    yield "`fs get`", "quorate fs get /large fetched"
    yield "boto3: upload in parts", lambda: client.upload_file(str(large), "objects", "large")
    yield "boto3: download in ranges", lambda: client.download_file("objects", "large", str(large))
    yield "boto3: copy in parts", lambda: client.copy({"Bucket": "objects", "Key": "large"}, "objects", "copy")
    yield "`backup` of a large file", f"quorate backup {REPOSITORY}"
    yield "`restore --path` of it", f"quorate restore {REPOSITORY} --path /large --as /restored"


def s3(cluster: Cluster, count: int) -> Iterator[Step]:
    client, keys = cluster.admin.s3(), [f"{name[0]}/{name}" for name in words(count)]
    client.put_bucket_versioning(Bucket="objects", VersioningConfiguration={"Status": "Enabled"})

    def pages(operation: str) -> Callable[[], object]:
        return lambda: list(client.get_paginator(operation).paginate(Bucket="objects"))

    def delete_all() -> None:
        for start in range(0, count, 1000):
            client.delete_objects(Bucket="objects", Delete={"Objects": [{"Key": key} for key in keys[start:start + 1000]]})

    yield "boto3: put, with versioning", in_parallel(lambda at: client.put_object(Bucket="objects", Key=keys[at], Body=b"x" * 3000), count)
    yield "boto3: get", in_parallel(lambda at: client.get_object(Bucket="objects", Key=keys[at])["Body"].read(), count)
    yield "boto3: list", pages("list_objects_v2")
    time.sleep(1)
    moment = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    time.sleep(1)
    yield "boto3: delete in batches", delete_all
    yield "boto3: list versions", pages("list_object_versions")
    yield "`fs rewind`", f"quorate fs rewind /objects --to {moment}"
    yield "`audit`", "quorate audit --service s3 --lines 100000"


def jobs(cluster: Cluster, megabytes: int) -> Iterator[Step]:
    source, names = random.Random(megabytes), words(50_000)
    with (cluster.admin.home / "rows.csv").open("w") as file:
        file.write("city,visits,note\n")
        while file.tell() < megabytes * MIB:
            file.write(f'{source.choice(names)},{source.randrange(10**6)},"{" ".join(source.choices(names, k=6))}"\n')
    cluster.quorate("fs put rows.csv /rows.csv")
    for number, (title, flags) in enumerate({
        "`mr run wordcount`": "wordcount", "`mr run sort`": "sort", "`mr run index`": "index", "`mr run top` of a CSV field": "top --format csv --field city",
        "`mr run --mapper`": "--mapper 'cut -d, -f1' --reducer 'uniq -c'", "`mr run sort --compress`": "sort --compress gzip",
    }.items()):
        yield title, f"quorate mr run {flags} --input /rows.csv --output /out{number}"
    yield "`mr run sort --local`", "quorate mr run sort --local --input ./rows.csv --output ./sorted"


def users(cluster: Cluster, count: int) -> Iterator[Step]:
    sections = (f'[buckets.team{it}]\n[users.team{it}]\ngrants = ["s3:team{it}", "etcd:team{it}/"]\n' for it in range(count))
    (cluster.admin.home / "teams.toml").write_text("".join(sections))
    yield "`apply`", "quorate apply teams.toml --credentials teams"
    yield "`apply`, unchanged", "quorate apply teams.toml --credentials teams"
    yield "`user list`", "quorate user list"
    yield "`user add` of one more", "quorate user add last --grant s3:team0"
    yield "`status`", "quorate status"


FEATURES = {
    "zookeeper": Feature(zookeeper, 3_000, "znodes"),
    "etcd": Feature(etcd, 10_000, "keys"),
    "redis": Feature(redis, 10_000, "keys"),
    "files": Feature(files, 1_000, "files"),
    "large-files": Feature(large_files, 40, "MiB"),
    "s3": Feature(s3, 500, "objects"),
    "jobs": Feature(jobs, 10, "MiB"),
    "users": Feature(users, 50, "users"),
}


def nodes_cpu_seconds(cluster: Cluster) -> float:
    """With that of their children, also of those that have ended."""
    ticks = 0
    for pid in (pid for node in cluster for pid in node.pids()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            ticks += sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def perform(admin: User, action: str | Callable[[], object]) -> float:
    """Returns the CPU seconds of a command. Those of a Python client are left out."""
    if callable(action):
        action()
        return 0
    times = re.findall(r"(\d+)m([\d.]+)s", admin.shell(f"{action} >/dev/null; LC_ALL=C times"))
    return sum(60 * int(minutes) + float(seconds) for minutes, seconds in times)


def measure(binary: str, feature: Feature, size: int) -> dict[str, tuple[float, float]]:
    """The seconds and the CPU seconds of each step, on a new cluster."""
    found = {}
    with production.started(binary) as cluster:
        (cluster.admin.home / "password").write_text(os.urandom(16).hex())
        for title, action in feature.steps(cluster, size):
            before, began = nodes_cpu_seconds(cluster), time.monotonic()
            of_command = perform(cluster.admin, action)
            found[title] = (time.monotonic() - began, of_command + nodes_cpu_seconds(cluster) - before)
            print(f"{size} {feature.unit}, {title}: {json.dumps([round(it, 2) for it in found[title]])}", file=sys.stderr)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("features", nargs="*", default=list(FEATURES), help=f"{', '.join(FEATURES)} (default: all)")
    parser.add_argument("--quorate", type=os.path.abspath, required=True)
    parser.add_argument("--dir", type=os.path.abspath, default=setups.temporary_folder_on_disk(), help="where the servers keep their data")
    options = parser.parse_args()
    if unknown := set(options.features) - set(FEATURES):
        parser.error(f"there is no feature {min(unknown)}")
    rows = []
    with setups.namespaces(), tempfile.TemporaryDirectory(dir=options.dir) as folder:
        os.environ["TMPDIR"] = tempfile.tempdir = folder
        for feature in map(FEATURES.__getitem__, options.features):
            small, large = (measure(options.quorate, feature, feature.size * factor) for factor in (1, 10))
            for title, (seconds, cpu) in large.items():
                rows.append([title, f"{feature.size:,} {feature.unit}", f"{small[title][0]:.2f}", f"{seconds:.2f}", f"{seconds / small[title][0]:.1f}", f"{cpu:.2f}"])
    print(table(["step", "size", "s", "s at ten times", "ratio", "its CPU s"], rows))


if __name__ == "__main__":
    with verdict.judged():
        main()
