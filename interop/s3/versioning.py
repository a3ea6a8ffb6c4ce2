"""Random operations on versioned keys while nodes are killed. The bucket must match a model, also after a rewind and after restores.

    versioning.py --quorate target/release/quorate --rounds 30
"""

import argparse
import json
import random
import shlex
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from s3_cluster import Record, error_code, wait_until

# isort: split
import namespaces
from secure_cluster import HOST, S3, SecureCluster

BUCKET = "versions"
NODES = (1, 2, 3)
# Each writer has one key. They displace each other, and need escapes.
KEYS = ["a", "a/b", "10:30 +"]


class Version(NamedTuple):
    id: str
    # A delete marker has none.
    body: bytes | None


def connect(folder: Path, port: int) -> Any:
    variables = dict(word.split("=", 1) for word in shlex.split((folder / "s3.env").read_text()) if "=" in word)
    session = boto3.Session(variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"], region_name="us-east-1")
    config = Config(proxies={}, retries={"total_max_attempts": 1}, read_timeout=60)
    return session.client("s3", endpoint_url=f"https://{HOST}:{port}", verify=str(folder / "ca.pem"), config=config)


def history(client: Any, key: str, bucket: str = BUCKET) -> list[Version]:
    """Newest first. boto3 separates the delete markers from the versions, and ids sort by age."""
    found = []
    for page in client.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=key, PaginationConfig={"PageSize": 7}):
        found += [Version(it["VersionId"], None) for it in page.get("DeleteMarkers", []) if it["Key"] == key]
        ids = [it["VersionId"] for it in page.get("Versions", []) if it["Key"] == key]
        found += [Version(it, client.get_object(Bucket=bucket, Key=key, VersionId=it)["Body"].read()) for it in ids]
    return sorted(found, key=lambda it: it.id, reverse=True)


def current(client: Any, key: str) -> bytes | None:
    try:
        return bytes(client.get_object(Bucket=BUCKET, Key=key)["Body"].read())
    except client.exceptions.NoSuchKey:
        return None


class Writer:
    """The only client that changes a key, so its model is exact but for the changes whose outcome is unknown."""

    def __init__(self, clients: list[Any], key: str, seed: int) -> None:
        self.clients, self.key, self.random = clients, key, random.Random(f"{seed} {key}")
        self.model: list[Version] = []
        self.done = self.unknown = 0

    def step(self) -> None:
        client, names = self.random.choice(self.clients), {"Bucket": BUCKET, "Key": self.key}
        kind = self.random.choice(["put", "put", "delete", "read"] + ["purge", "purge", "copy"] * bool(self.model) + ["purge"] * 4 * (len(self.model) > 20))
        chosen = self.random.choice(self.model) if self.model else Version("", None)
        body = {"put": self.random.randbytes(12), "copy": chosen.body}.get(kind)
        without = [it for it in self.model if it != chosen]
        try:
            if kind == "read" or (kind == "copy" and body is None):
                assert current(client, self.key) == (self.model[0].body if self.model else None), self.model
            elif kind == "purge":
                client.delete_object(**names, VersionId=chosen.id)
                self.model = without
            elif kind == "copy":
                self.model.insert(0, Version(client.copy_object(**names, CopySource=names | {"VersionId": chosen.id})["VersionId"], body))
            else:
                reply = client.put_object(**names, Body=body) if body else client.delete_object(**names)
                self.model.insert(0, Version(reply["VersionId"], body))
            self.done += 1
        except (ClientError, BotoCoreError) as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"] if isinstance(error, ClientError) else 500
            assert status in (500, 503), error
            if status == 500 and kind != "read" and "Could not connect" not in str(error):
                self.unknown += 1
                found = self.settled()
                is_applied = found == without if kind == "purge" else found[1:] == self.model and found[0].body == body
                assert found == self.model or is_applied, (kind, chosen, found, self.model)
                self.model = found

    def settled(self) -> list[Version]:
        """The key's versions, once a change in doubt can no longer apply: each node has committed a later one, or has restarted."""
        def is_served(client: Any) -> bool:
            try:
                return error_code(client.delete_object, Bucket=BUCKET, Key="none", VersionId="null") is None
            except BotoCoreError:
                return False
        for client in self.clients:
            wait_until("a node to serve", lambda it=client: is_served(it), 120)
        while True:
            try:
                return history(self.random.choice(self.clients), self.key)
            except (ClientError, BotoCoreError):
                time.sleep(0.1)

    def run(self, stop: threading.Event) -> None:
        while not stop.is_set():
            self.step()


def versions_match_a_model_under_kills(cluster: SecureCluster, args: argparse.Namespace) -> str:
    clients = [connect(cluster.dir / "app", S3 + node - 1) for node in NODES]
    clients[0].create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
    writers, stop = [Writer(clients, key, args.seed) for key in KEYS], threading.Event()
    with ThreadPoolExecutor(len(KEYS)) as pool:
        running = [pool.submit(it.run, stop) for it in writers]

        def wait_for_progress() -> None:
            goals = [it.done + 15 for it in writers]
            wait_until("all writers", lambda: any(it.done() for it in running) or all(it.done >= goal for it, goal in zip(writers, goals, strict=True)), 180)
        try:
            for turn in range(args.rounds):
                wait_for_progress()
                victims = NODES if turn % 4 == 1 else [NODES[turn % 3]]
                for node in victims:
                    cluster.kill(node)
                with ThreadPoolExecutor(len(NODES)) as starters:
                    list(starters.map(cluster.start, victims))
            wait_for_progress()
        finally:
            stop.set()
            for writer in running:
                writer.result()
    for it in writers:
        assert history(clients[0], it.key) == it.model, it.key
    return f"seed {args.seed}: {sum(it.done for it in writers)} operations, {sum(it.unknown for it in writers)} unknown"


def a_rewind_loses_nothing_and_can_be_undone(cluster: SecureCluster, _: argparse.Namespace) -> None:
    client = connect(cluster.dir / "app", S3)
    keys = [*KEYS, "null", *(f"many/{number}" for number in range(300))]

    def moment() -> str:
        time.sleep(0.1)
        now = datetime.now(UTC).isoformat()
        time.sleep(0.1)
        return now

    def rewind(*words: str) -> tuple[int, int]:
        totals = json.loads(cluster.quorate("fs", "rewind", "--json", *words).splitlines()[-1])
        return totals["restored"], totals["hidden"]

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: client.put_object(Bucket=BUCKET, Key=key, Body=b"good"), keys))
    good = moment()
    client.delete_objects(Bucket=BUCKET, Delete={"Objects": [{"Key": key} for key in keys]})
    for key in ("a", "ransom note"):
        client.put_object(Bucket=BUCKET, Key=key, Body=b"bad")
    bad, before = moment(), history(client, "a")
    assert rewind(f"/{BUCKET}", "--to", good, "--dry-run") == (len(keys), 1) and current(client, "a") == b"bad"
    assert "deleted for good" in cluster.run(cluster.admin, f"quorate fs rewind /{BUCKET} --to '{good}' --dry-run").stderr
    assert rewind(f"/{BUCKET}/null", "--to", good) == (1, 0)
    assert [rewind(f"/{BUCKET}", "--to", good) for _ in range(2)] == [(len(keys) - 1, 1), (0, 0)]
    assert [current(client, key) for key in ("a", "many/299", "ransom note")] == [b"good", b"good", None] and history(client, "a")[1:] == before
    assert rewind(f"/{BUCKET}/a", "--to", bad) == (1, 1) and current(client, "a") == b"bad"
    cluster.refused(cluster.admin, f"quorate fs rewind /{BUCKET} --to 1d", "enabled only after")
    cluster.refused(cluster.add("stranger", "files"), f"quorate fs rewind /{BUCKET} --to {good}", "not the owner")


def restores_keep_versions_locks_and_policies(cluster: SecureCluster, _: argparse.Namespace) -> None:
    client, until = connect(cluster.admin, S3), datetime.now(UTC) + timedelta(days=1)
    locked = client.put_object(Bucket=BUCKET, Key="a", Body=b"locked", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)["VersionId"]
    client.delete_object(Bucket=BUCKET, Key="a")
    policy = json.dumps({"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::*/denied"}]})
    client.put_bucket_policy(Bucket=BUCKET, Policy=policy)
    expected, repository = [history(client, key) for key in KEYS], f"{cluster.dir}/backups --password-file {cluster.dir}/password"

    def check(restored: Any, bucket: str) -> None:
        assert [history(restored, key, bucket) for key in KEYS] == expected
        assert error_code(restored.delete_object, Bucket=bucket, Key="a", VersionId=locked) == "AccessDenied"
        assert error_code(restored.put_object, Bucket=bucket, Key="denied") == "AccessDenied"
        restored.put_object(Bucket=bucket, Key="a", Body=b"new")
        assert history(restored, "a", bucket)[1:] == expected[0]

    cluster.shell(cluster.admin, f"echo sesame >password; quorate backup --repository {repository}")
    wait_until("the repairs after earlier kills", lambda: cluster.run(cluster.admin, f"quorate fs fsck /{BUCKET}").returncode == 0, 120, 0.5)
    cluster.refused(cluster.admin, f"quorate restore --repository {repository} --path /{BUCKET}/many --as /{BUCKET}/again", "only S3 can change")
    cluster.shell(cluster.admin, f"quorate restore --repository {repository} --path /{BUCKET} --as /copy")
    check(client, "copy")
    place = ["--dir", f"{cluster.dir}/new", "--advertise", HOST, "--port-offset", "30"]
    with subprocess.Popen([cluster.binary, "init", "--voters", "1", *place, "--from", *repository.split()], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as node:
        try:
            admin = cluster.dir / "new" / "admin"
            wait_until("the new cluster", lambda: cluster.run(admin, "quorate fs ls /").returncode == 0, 120, 0.2)
            cluster.shell(admin, f"quorate restore --repository {repository} --finish")
            check(connect(admin, S3 + 30), BUCKET)
        finally:
            node.terminate()


def a_blocked_object_stays_closed_at_another_path(cluster: SecureCluster, _: argparse.Namespace) -> None:
    client = connect(cluster.admin, S3)
    client.create_bucket(Bucket="blocked")
    client.put_object(Bucket="blocked", Key="scans/a", Body=b"x", ACL="public-read")
    client.put_public_access_block(Bucket="blocked", PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    cluster.refused(cluster.admin, "quorate fs mv /blocked/scans /scans", "would become public")
    cluster.quorate("fs", "mv", "/blocked/scans", "/blocked/kept")
    repository = "--repository backups --password-file password"
    cluster.shell(cluster.admin, f"quorate backup {repository}; quorate restore {repository} --path /blocked/kept --as /scans")
    assert [it["Permission"] for it in client.get_object_acl(Bucket="scans", Key="a")["Grants"]] == ["FULL_CONTROL"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seed", type=int, default=1)
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with SecureCluster(args.quorate) as cluster:
        cluster.add("app", f"s3:{BUCKET}")
        for case in (versions_match_a_model_under_kills, a_rewind_loses_nothing_and_can_be_undone, restores_keep_versions_locks_and_policies, a_blocked_object_stays_closed_at_another_path):
            record.case(case.__name__.replace("_", " "), case, cluster, args)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
