"""S3 servers that hold repositories: a second Quorate with TLS and a scoped user, and MinIO."""

import contextlib
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from tests.harness import TARGET, Cluster, User, eventually, faults, tools
from tests.harness.http import Http
from tests.harness.network import Host

BUCKET = "backups"
MINIO = tools.Script("tests/s3/setup-clients", base=("micromamba",))


@dataclass
class Target:
    keeper: User
    address: str
    # The server is down during this block.
    outage: Callable[[], contextlib.AbstractContextManager[None]]

    def __post_init__(self) -> None:
        self.s3: Any = self.keeper.s3(self.address)
        self.s3.create_bucket(Bucket=BUCKET)
        key, secret = self.keeper.s3_key
        self.variables = {"AWS_ENDPOINT_URL": self.keeper.url("s3", self.address), "AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": secret}
        if self.keeper.ca:
            self.variables["AWS_CA_BUNDLE"] = str(self.keeper.ca)

    def sizes(self, prefix: str = "") -> dict[str, int]:
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix)
        return {it["Key"]: it["Size"] for page in pages for it in page.get("Contents", [])}

    def get(self, key: str) -> bytes:
        return bytes(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())

    def put(self, key: str, content: bytes) -> None:
        self.s3.put_object(Bucket=BUCKET, Key=key, Body=content)


@contextlib.contextmanager
def second_quorate() -> Iterator[Target]:
    with Cluster(1) as cluster:
        yield Target(cluster.add_user("keeper", f"s3:{BUCKET}", "s3:missing"), cluster[1].address("s3"), lambda: faults.stopped(cluster[1]))


@contextlib.contextmanager
def minio() -> Iterator[Target]:
    host, key, secret = Host.create("10.78.0.1"), "keeper", "a-secret-for-tests"
    address = f"{host.address}:9500"
    variables = {"MINIO_ROOT_USER": key, "MINIO_ROOT_PASSWORD": secret, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CI_CD": "1"}

    def start() -> None:
        command = [f"{TARGET}/s3-clients/tools/bin/minio", "server", "--quiet", "--certs-dir", f"{place}/certs", "--address", address, f"{place}/drive"]
        with host.enter():
            running.callback(running.enter_context(subprocess.Popen(command, env=os.environ | variables)).kill)
        eventually(lambda: Http(address).request("GET", "/minio/health/cluster").ok())

    @contextlib.contextmanager
    def outage() -> Iterator[None]:
        running.close()
        yield
        start()

    try:
        with tempfile.TemporaryDirectory() as place, contextlib.ExitStack() as running:
            start()
            yield Target(User(s3_key=(key, secret)), address, outage)
    finally:
        host.remove()


TARGETS = [second_quorate, pytest.param(minio, marks=pytest.mark.needs(MINIO))]
