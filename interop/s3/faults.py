"""Conditional writes while nodes are killed. The history must be linearizable, and no acknowledged object may be lost.

    faults.py --quorate target/release/quorate --rounds 100 --blackouts 20
"""

import argparse
import hashlib
import itertools
import os
import random
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError, EndpointConnectionError
from s3_cluster import Record, S3Cluster, started, wait_until

# isort: split
from cluster import alive
from history import History, judge

BUCKET = "faults"
KEYS = ["lock", "lock/below", "10:30"]
WRITERS = 4


def etag(value: str) -> str:
    return hashlib.md5(value.encode()).hexdigest()


class Workload:
    def __init__(self, cluster: S3Cluster) -> None:
        self.clients = [cluster.client(node, retries={"total_max_attempts": 1}) for node in cluster.nodes.ids]
        self.history, self.stop = History(), threading.Event()
        self.numbers = itertools.count()
        self.stored: list[str] = []

    def attempt(self, writer: int, f: str, key: str, value: Any) -> Any:
        operation = self.history.invoke(writer, f, key, value)
        try:
            result = self.send(random.choice(self.clients), f, key, value)
        except ClientError as error:
            # Only status 500 leaves the outcome open.
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            assert status in (404, 412, 500, 503), error
            if status >= 500:
                self.history.keep(operation, "info" if status == 500 else "fail")
                return None
            result = None if f == "read" else False
        except BotoCoreError as error:
            self.history.keep(operation, "fail" if isinstance(error, EndpointConnectionError) else "info")
            self.stop.wait(0.05)
            return None
        self.history.returned(operation, result)
        return result

    def send(self, client: Any, f: str, key: str, value: Any) -> Any:
        if f == "read":
            return client.get_object(Bucket=BUCKET, Key=key)["Body"].read().decode()
        if f == "delete":
            client.delete_object(Bucket=BUCKET, Key=key)
            return None
        old, new = value
        client.put_object(Bucket=BUCKET, Key=key, Body=new, **({"IfMatch": etag(old)} if old else {"IfNoneMatch": "*"}))
        return True

    def write(self, writer: int) -> None:
        while not self.stop.is_set():
            key, new = random.choice(KEYS), f"value-{next(self.numbers)}"
            self.attempt(writer, "cas", key, [self.attempt(writer, "read", key, None), new])
            if random.random() < 0.1:
                self.attempt(writer, "delete", key, None)
            if self.attempt(writer, "cas", new, [None, new]):
                self.stored.append(new)

    def wait_for_progress(self) -> None:
        goal = len(self.stored) + 10
        wait_until("ten more objects", lambda: len(self.stored) >= goal, 120)


def crash(cluster: S3Cluster, victims: list[int]) -> None:
    pids = [cluster.nodes.pid(victim) for victim in victims]
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    wait_until("the end of the processes", lambda: not any(map(alive, pids)))


def run(args: argparse.Namespace) -> str:
    with started(args.quorate) as cluster, ThreadPoolExecutor(WRITERS + 3) as pool:
        client, load, ids = cluster.bucket(BUCKET), Workload(cluster), cluster.nodes.ids
        writers = [pool.submit(load.write, writer) for writer in range(WRITERS)]
        try:
            for victims in [[ids[turn % 3]] for turn in range(args.rounds)] + [ids] * args.blackouts:
                load.wait_for_progress()
                crash(cluster, victims)
                if victims != ids:
                    load.wait_for_progress()
                list(pool.map(cluster.nodes.start, victims))
            load.wait_for_progress()
        finally:
            load.stop.set()
            for writer in writers:
                writer.result()
        for key in load.stored:
            assert load.send(client, "read", key, None) == key
        path = str(cluster.place / "history.jsonl")
        load.history.write(path)
        judge(args.quorate, path, "--model", "kv")
        swaps = sum(line.get("result") is False for line in load.history.lines)
        return f"{load.history.count('ok')} operations, {swaps} failed conditions, {load.history.count('info')} unknown; {len(load.stored)} objects kept"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--blackouts", type=int, default=1)
    args, record = parser.parse_args(), Record()
    record.case(f"{args.rounds} kills and {args.blackouts} blackouts", run, args)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
