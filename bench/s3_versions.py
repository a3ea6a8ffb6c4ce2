#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""What versioning, a policy and a long history cost. Each load goes in turn to a plain bucket and to one that has them, on three voters with TLS.

    s3_versions.py target/release/quorate [--rounds 5] [--markers 1000000] [CASE...]
"""

import argparse
import json
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from tests.harness import Nodes, verdict

from . import setups

LISTED = 1_000
OLD_VERSIONS = 100


def policy(bucket: str) -> str:
    """Each statement concerns the benchmark's requests, and only its last condition fails."""
    statement = {"Effect": "Deny", "Principal": "*", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": f"arn:aws:s3:::{bucket}/*"}
    conditions = [{"Bool": {"aws:SecureTransport": "true"}, "IpAddress": {"aws:SourceIp": f"10.{number}.0.0/16"}} for number in range(20)]
    return json.dumps({"Version": "2012-10-17", "Statement": [statement | {"Condition": it} for it in conditions]})


class Cost(NamedTuple):
    """Of one request."""

    seconds: float
    cpu_seconds: float


def summary(ratios: list[float]) -> str:
    return f"**{statistics.median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})"


class Bench:
    def __init__(self, cluster: Nodes, options: argparse.Namespace) -> None:
        self.options = options
        self.user = cluster.add_user("bench", "s3")
        self.client = self.user.s3(signature_version="s3v4")
        self.pids = [node.pid for node in cluster]

    def create(self, bucket: str, is_versioned: bool) -> None:
        self.client.create_bucket(Bucket=bucket)
        if is_versioned:
            self.client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def load(self, bucket: str, words: str) -> Cost:
        options = f"--json --clients 16 --pids {','.join(map(str, self.pids))} --bucket {bucket} --keys {LISTED}"
        report = json.loads(self.user.quorate(f"bench s3 {options} {words}"))
        assert report["errors"] == 0, report
        return Cost(1 / report["operations_per_second"], report["servers_cpu_seconds"] / report["operations"])

    def compare(self, title: str, plain: str, other: str, measure: Callable[[str], Cost]) -> None:
        costs: dict[str, list[Cost]] = {plain: [], other: []}
        for number in range(self.options.rounds):
            for bucket in (other, plain) if number % 2 else (plain, other):
                costs[bucket].append(measure(bucket))
        pairs = list(zip(costs[plain], costs[other], strict=True))
        times = summary([after.seconds / before.seconds for before, after in pairs])
        print(f"| {title} | {times} | {summary([after.cpu_seconds / before.cpu_seconds for before, after in pairs])} |", flush=True)

    def requests(self) -> None:
        self.create("plain", is_versioned=False)
        self.create("guarded", is_versioned=True)
        self.client.put_bucket_policy(Bucket="guarded", Policy=policy("guarded"))
        for bucket in ("plain", "guarded"):
            self.load(bucket, "--fill --warmup 0 --duration 1")
        duration = f"--warmup 1 --duration {self.options.seconds}"
        self.compare("GET of 1 KiB, with versioning and 20 statements", "plain", "guarded", lambda bucket: self.load(bucket, f"--reads 100 {duration}"))
        self.compare("PUT of 1 KiB, with versioning and 20 statements", "plain", "guarded", lambda bucket: self.load(bucket, duration))

    def fill(self, bucket: str, times: int) -> None:
        """Each run writes every key once."""
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: self.load(bucket, "--size 0 --fill --reads 100 --rate 100 --warmup 0 --duration 1"), range(times)))

    def cpu_seconds(self) -> float:
        """Reads the kernel's CPU clock of each voter."""
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def listing(self, bucket: str) -> Cost:
        """The reply is not parsed, which would take longer than the listing."""
        url = self.client.generate_presigned_url("list_objects_v2", Params={"Bucket": bucket}).split(self.user.address("s3"))[1]
        connection = self.user.but(certificate=None, token="").http("s3")
        started, cpu_before, count = time.monotonic(), self.cpu_seconds(), 0
        while time.monotonic() - started < self.options.seconds:
            assert connection.request("GET", url).body.count(b"<Key>") == LISTED
            count += 1
        connection.close()
        return Cost((time.monotonic() - started) / count, (self.cpu_seconds() - cpu_before) / count)

    def versions(self) -> None:
        for bucket, is_versioned, times in [("once", False, 1), ("often", True, 1 + OLD_VERSIONS)]:
            self.create(bucket, is_versioned)
            self.fill(bucket, times)
        self.compare(f"listing of {LISTED:,} keys with {OLD_VERSIONS} old versions each", "once", "often", self.listing)

    def markers(self) -> None:
        for bucket, is_versioned in [("clean", False), ("marked", True)]:
            self.create(bucket, is_versioned)
            self.fill(bucket, 1)
        keys = [it["Key"] for it in self.client.list_objects_v2(Bucket="marked")["Contents"]]

        def mark(number: int) -> None:
            """The markers lie between the listed keys."""
            reply = self.client.delete_objects(Bucket="marked", Delete={"Quiet": True, "Objects": [{"Key": f"{keys[number % LISTED]}-{number}-{it}"} for it in range(1_000)]})
            assert not reply.get("Errors"), reply

        with ThreadPoolExecutor(2) as pool:
            list(pool.map(mark, range(self.options.markers // 1_000)))
        self.compare(f"listing of {LISTED:,} keys among {self.options.markers:,} delete markers", "clean", "marked", self.listing)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("cases", nargs="*", default=["requests", "versions", "markers"])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--markers", type=int, default=1_000_000)
    options = parser.parse_args()
    with setups.namespaces(), setups.up(options.quorate, flags="--secure", on_disk=False) as cluster:
        bench = Bench(cluster, options)
        print("| compared with a plain bucket | time | the voters' CPU time |\n| --- | --: | --: |")
        for case in options.cases:
            getattr(bench, case)()


if __name__ == "__main__":
    with verdict.judged():
        main()
