"""A workload of random operations on versioned keys, and its model."""

import random
from typing import Any, NamedTuple

from botocore.exceptions import BotoCoreError, ClientError, EndpointConnectionError

from tests.harness import PATIENCE_S, Nodes
from tests.workloads import Client, S3Load
from tests.workloads.s3 import status_of

from .objects import read

# These keys displace each other, and need escapes.
KEYS = ("a", "a/b", "10:30 +")


class Version(NamedTuple):
    id: str
    # A delete marker has none.
    body: bytes | None


def history(client: Any, bucket: str, key: str) -> list[Version]:
    """Newest first. boto3 separates the delete markers from the versions, and ids sort by age."""
    found = []
    for page in client.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=key, PaginationConfig={"PageSize": 7}):
        found += [Version(it["VersionId"], None) for it in page.get("DeleteMarkers", []) if it["Key"] == key]
        found += [Version(it["VersionId"], read(client, bucket, key, VersionId=it["VersionId"])) for it in page.get("Versions", []) if it["Key"] == key]
    return sorted(found, key=lambda it: it.id, reverse=True)


def current(client: Any, bucket: str, key: str) -> bytes | None:
    try:
        return read(client, bucket, key)
    except client.exceptions.NoSuchKey:
        return None


class VersionsLoad(S3Load):
    """Each client is the only writer of a key, so its model is exact but for one change whose outcome is unknown.

    A client runs on its node's host and waits for each answer, so no request arrives late. It reads through any node.
    """

    def __init__(self, cluster: Nodes, **options: Any) -> None:
        super().__init__(cluster, local=True, timeout_s=PATIENCE_S, **options)
        self.models: dict[str, list[Version]] = {key: [] for key in KEYS}
        # The model if the change in doubt has applied. A new version's id is empty.
        self.doubts: dict[str, list[Version]] = {}
        self.readers = {node: self.user.s3(node, 5) for node in cluster.voters}

    def prepare(self) -> None:
        self.user.s3().create_bucket(Bucket=self.name, ObjectLockEnabledForBucket=True)

    def compete(self, client: Client) -> None:
        # The node has just committed a later write, so the change in doubt can no longer apply.
        if (key := KEYS[client.number]) in self.doubts:
            self.compare(client.connection, key)
        for _ in range(4):
            self.change(client.connection, key)
        model, reader = self.models[key], random.choice([node for node in self.readers if node.is_well] or [client.node])
        assert current(self.readers[reader], self.name, key) == (model[0].body if model else None), model

    def change(self, s3: Any, key: str) -> None:
        model, names = self.models[key], {"Bucket": self.name, "Key": key}
        chosen = random.choice(model) if model else Version("", None)
        kind = random.choice(["put", "put", "delete"] + ["copy"] * bool(chosen.body) + ["purge"] * (6 if len(model) > 20 else 2 * bool(model)))
        body = {"put": random.randbytes(12), "copy": chosen.body}.get(kind)
        changed = [it for it in model if it != chosen] if kind == "purge" else [Version("", body), *model]
        try:
            if kind == "purge":
                s3.delete_object(**names, VersionId=chosen.id)
            elif kind == "copy":
                changed[0] = Version(s3.copy_object(**names, CopySource=names | {"VersionId": chosen.id})["VersionId"], body)
            else:
                changed[0] = Version((s3.put_object(**names, Body=body) if body else s3.delete_object(**names))["VersionId"], body)
        except (ClientError, BotoCoreError) as error:
            if status_of(error) == 500 if isinstance(error, ClientError) else not isinstance(error, EndpointConnectionError):
                self.doubts[key] = changed
            raise
        self.models[key] = changed

    def compare(self, s3: Any, key: str) -> None:
        found, model = history(s3, self.name, key), self.models[key]
        doubt = self.doubts.pop(key, model)
        assert [it if it in model else Version("", it.body) for it in found] in (model, doubt), f"{key} has {found}, not {model} or {doubt}"
        self.models[key] = found

    def verify(self) -> None:
        for key in KEYS:
            self.compare(self.readers[self.cluster.any], key)
