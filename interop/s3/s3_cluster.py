"""A `quorate up` cluster, and clients that know only its endpoint and its key."""

import os
import shlex
import ssl
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "files"))

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from file_cluster import MIB, QuorateCluster, Record, WebHdfs, require, wait_until

__all__ = ["MIB", "TLS", "Record", "S3Cluster", "WebHdfs", "error_code", "fetch", "require", "started", "wait_until"]

TLS = Path(__file__).resolve().parents[1] / "harness" / "tls"


class S3Cluster:
    def __init__(self, nodes: QuorateCluster, has_tls: bool) -> None:
        self.nodes, self.has_tls, self.place = nodes, has_tls, Path(nodes.dir)
        lines = Path(nodes.data, "s3.env").read_text().splitlines()
        self.environment = {
            **dict(shlex.split(line)[1].split("=", 1) for line in lines),
            **({name: str(TLS / "ca.pem") for name in ["AWS_CA_BUNDLE", "SSL_CERT_FILE"]} if has_tls else {}),
            "AWS_EC2_METADATA_DISABLED": "true",
            "HOME": nodes.dir,
            "PATH": os.environ["PATH"],
        }
        self.key = self.environment["AWS_ACCESS_KEY_ID"], self.environment["AWS_SECRET_ACCESS_KEY"]

    def endpoint(self, node: int = 1) -> str:
        return f"{'https' if self.has_tls else 'http'}://{self.nodes.members()[node]['s3']}"

    def client(self, node: int = 1, key: tuple[str, str] | None = None, **config: object) -> Any:
        identifier, secret = key or self.key
        session = boto3.Session(identifier, secret, region_name="us-east-1")
        return session.client("s3", endpoint_url=self.endpoint(node), verify=str(TLS / "ca.pem"), config=Config(proxies={}, **config))

    def bucket(self, name: str) -> Any:
        """Creates a bucket, and returns a client."""
        client = self.client()
        client.create_bucket(Bucket=name)
        return client

    def add_key(self, line: str) -> None:
        with Path(self.nodes.data, "s3.keys").open("a") as keys:
            keys.write(f"{line}\n")


@contextmanager
def started(binary: str, has_tls: bool = False, workers: int = 0) -> Iterator[S3Cluster]:
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        config.write("[files.s3]\nexpiry_pause_ms = 1000\n")
        config.write(f"[files.tls]\ncertificate = '{TLS}/server.pem'\nkey = '{TLS}/server.key'\nclient_certificate = 'none'\n" if has_tls else "")
        config.flush()
        with QuorateCluster(binary, config=config.name, ports_for=3 + workers, more=["--workers", str(workers)] if workers else []) as nodes:
            yield S3Cluster(nodes, has_tls)


def fetch(url: str, data: bytes | None = None, method: str = "GET", headers: dict[str, str] | None = None) -> tuple[int, bytes]:
    https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=TLS / "ca.pem"))
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(urllib.request.Request(url, data, headers or {}, method=method)) as reply:
            return reply.status, reply.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def error_code(call: Any, **arguments: object) -> str | None:
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return None
