"""The S3 servers that hold repositories in `s3_repository.py`: a second Quorate with TLS and a scoped user, and MinIO."""

import contextlib
import os
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Protocol

from backup_cluster import require, wait_until

# isort: split
import boto3
from botocore.config import Config
from secure_cluster import SecureCluster

BUCKET = "backups"


class Server(Protocol):
    def start_all(self) -> None: ...
    def stop_all(self) -> None: ...


@dataclass
class Target:
    server: Server
    # What a command needs in its environment.
    variables: dict[str, str]

    def client(self) -> Any:
        return boto3.client(
            "s3", endpoint_url=self.variables["AWS_ENDPOINT_URL"], verify=self.variables.get("AWS_CA_BUNDLE"), region_name="us-east-1",
            aws_access_key_id=self.variables["AWS_ACCESS_KEY_ID"], aws_secret_access_key=self.variables["AWS_SECRET_ACCESS_KEY"], config=Config(proxies={}),
        )

    def keys(self, prefix: str) -> list[str]:
        pages = self.client().get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix)
        return [it["Key"] for page in pages for it in page.get("Contents", [])]


@contextlib.contextmanager
def second_quorate(binary: str) -> Iterator[Target]:
    with SecureCluster(binary, "--nodes", "1") as cluster:
        lines = cluster.shell(cluster.add("keeper", f"s3:{BUCKET}", "s3:missing"), '. "$1/s3.env"; env').splitlines()
        target = Target(cluster, dict(line.split("=", 1) for line in lines if line.startswith("AWS_")))
        target.client().create_bucket(Bucket=BUCKET)
        yield target


class Minio:
    ADDRESS = "127.0.0.1:9500"
    KEY = "keeper"
    SECRET = "a-secret-for-tests"

    def __init__(self, place: str) -> None:
        self.place = place
        self.process: subprocess.Popen[bytes] | None = None

    def start_all(self) -> None:
        variables = {"MINIO_ROOT_USER": self.KEY, "MINIO_ROOT_PASSWORD": self.SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CI_CD": "1"}
        command = ["minio", "server", "--quiet", "--certs-dir", f"{self.place}/certs", "--address", self.ADDRESS, f"{self.place}/drive"]
        self.process = subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until("MinIO", self.is_ready, 90, 0.2)

    def is_ready(self) -> bool:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(OSError), opener.open(f"http://{self.ADDRESS}/minio/health/cluster", timeout=5):
            return True
        return False

    def stop_all(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()


@contextlib.contextmanager
def minio(_binary: str) -> Iterator[Target]:
    require("minio")
    server = Minio(tempfile.mkdtemp())
    try:
        server.start_all()
        target = Target(server, {"AWS_ENDPOINT_URL": f"http://{Minio.ADDRESS}", "AWS_ACCESS_KEY_ID": Minio.KEY, "AWS_SECRET_ACCESS_KEY": Minio.SECRET})
        target.client().create_bucket(Bucket=BUCKET)
        yield target
    finally:
        server.stop_all()
