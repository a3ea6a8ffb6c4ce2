"""Stock clients of the five protocols. Each writes numbered values with a user's folder, and reads them back."""

import base64
import hashlib
import json
import re
import subprocess
from pathlib import Path
from typing import ClassVar

import boto3
import redis
import wall_clock
from botocore.config import Config
from kazoo.client import KazooClient
from redis.backoff import NoBackoff
from redis.retry import Retry

TIMEOUT_S = 30
READ_ALL_S = 600
GRANTS = "--grant zookeeper:/shop --grant etcd:/shop/ --grant 'redis:shop:*' --grant s3:shop --grant files:/data/shop"


def output(*command: str | Path, given: bytes = b"") -> bytes:
    done = subprocess.run(command, input=given, capture_output=True, timeout=READ_ALL_S, check=False)
    if done.returncode != 0:
        raise OSError(f"{command[0]}: {done.stderr.decode(errors='replace')[-500:]}")
    return done.stdout


class Store:
    """A connection to one host."""

    name: ClassVar[str]
    value_bytes: ClassVar[int] = 64

    def __init__(self, folder: Path, host: str) -> None:
        self.folder = folder
        self.host = host

    @classmethod
    def value(cls, number: int) -> bytes:
        return hashlib.shake_128(f"{cls.name} {number}".encode()).hexdigest(cls.value_bytes // 2).encode()

    def curl(self, *words: str, given: bytes = b"") -> bytes:
        return output(
            "curl", "--silent", "--show-error", "--fail", "--fail-early", "--location", "--noproxy", "*", "--connect-timeout", "5", "--max-time",
            str(TIMEOUT_S), "--cacert", self.folder / "ca.pem", "--cert", self.folder / "user.pem", "--key", self.folder / "user.key", *words, given=given)

    def prepare(self) -> None:
        """Creates what the values go into."""

    def write(self, number: int) -> None:
        raise NotImplementedError

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        """Leaves out what does not exist."""
        raise NotImplementedError

    def close(self) -> None:
        pass


def connect_zookeeper(folder: Path, host: str) -> KazooClient:
    client = KazooClient(
        f"{host}:2281", timeout=TIMEOUT_S, use_ssl=True, ca=str(folder / "ca.pem"), certfile=str(folder / "user.pem"), keyfile=str(folder / "user.key"),
        check_hostname=True, connection_retry={"max_tries": 1})
    client.start(TIMEOUT_S)
    return client


class ZooKeeper(Store):
    name = "ZooKeeper"

    def __init__(self, folder: Path, host: str) -> None:
        super().__init__(folder, host)
        self.client = connect_zookeeper(folder, host)

    def prepare(self) -> None:
        self.client.ensure_path("/shop")

    def write(self, number: int) -> None:
        self.client.create_async(f"/shop/{number}", self.value(number)).get(timeout=TIMEOUT_S)

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        self.client.sync_async("/shop").get(timeout=TIMEOUT_S)
        names = set(self.client.get_children_async("/shop").get(timeout=TIMEOUT_S))
        return {number: self.client.get_async(f"/shop/{number}").get(timeout=TIMEOUT_S)[0] for number in numbers if str(number) in names}

    def close(self) -> None:
        self.client.stop()
        self.client.close()


class Etcd(Store):
    """A Go program cannot be given another time of day, so curl replaces etcdctl once days have passed."""

    name = "etcd"

    def etcdctl(self, *words: str) -> bytes:
        return output(
            "etcdctl", f"--endpoints=https://{self.host}:2379", f"--cacert={self.folder}/ca.pem", f"--cert={self.folder}/user.pem",
            f"--key={self.folder}/user.key", "--command-timeout=15s", *words)

    def gateway(self, call: str, **fields: bytes) -> bytes:
        body = {name: base64.b64encode(value).decode() for name, value in fields.items()}
        return self.curl("--data", json.dumps(body), f"https://{self.host}:2379/v3/kv/{call}")

    def write(self, number: int) -> None:
        if wall_clock.is_ahead():
            self.gateway("put", key=f"/shop/{number}".encode(), value=self.value(number))
        else:
            self.etcdctl("put", f"/shop/{number}", self.value(number).decode())

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        if wall_clock.is_ahead():
            reply = self.gateway("range", key=b"/shop/", range_end=b"/shop0")
        else:
            reply = self.etcdctl("get", "--prefix", "/shop/", "--write-out=json")
        pairs = json.loads(reply).get("kvs", [])
        return {int(base64.b64decode(pair["key"]).removeprefix(b"/shop/")): base64.b64decode(pair["value"]) for pair in pairs}


class Redis(Store):
    name = "Redis"

    def __init__(self, folder: Path, host: str) -> None:
        super().__init__(folder, host)
        token = (folder / "token").read_text().strip()
        self.client = redis.Redis(host, password=token, ssl=True, ssl_ca_certs=str(folder / "ca.pem"), socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0))

    def write(self, number: int) -> None:
        self.client.set(f"shop:{number}", self.value(number))

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        values = self.client.mget([f"shop:{number}" for number in numbers])
        return {number: value for number, value in zip(numbers, values, strict=True) if isinstance(value, bytes)}

    def close(self) -> None:
        self.client.close()


class S3(Store):
    name = "S3"
    value_bytes = 8192

    def __init__(self, folder: Path, host: str) -> None:
        super().__init__(folder, host)
        keys = dict(re.findall(r"export (AWS_\w+)=(\S+)", (folder / "s3.env").read_text()))
        config = Config(proxies={}, connect_timeout=5, read_timeout=TIMEOUT_S, retries={"total_max_attempts": 1}, s3={"addressing_style": "path"})
        self.client = boto3.Session(keys["AWS_ACCESS_KEY_ID"], keys["AWS_SECRET_ACCESS_KEY"]).client(
            "s3", "us-east-1", endpoint_url=f"https://{host}:9000", verify=str(folder / "ca.pem"), config=config)

    def prepare(self) -> None:
        self.client.create_bucket(Bucket="shop")

    def write(self, number: int) -> None:
        self.client.put_object(Bucket="shop", Key=str(number), Body=self.value(number))

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        keys = {entry["Key"] for page in self.client.get_paginator("list_objects_v2").paginate(Bucket="shop") for entry in page.get("Contents", [])}
        return {number: self.client.get_object(Bucket="shop", Key=str(number))["Body"].read() for number in numbers if str(number) in keys}

    def close(self) -> None:
        self.client.close()


class WebHdfs(Store):
    """With a certificate instead of the token, curl is redirected to the workers."""

    name = "WebHDFS"
    value_bytes = 8192

    def url(self, name: int | str, operation: str) -> str:
        return f"https://{self.host}:9870/webhdfs/v1/data/shop/{name}?op={operation}"

    def write(self, number: int) -> None:
        self.curl("--request", "PUT", "--data-binary", "@-", self.url(number, "CREATE"), given=self.value(number))

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        names = {entry["pathSuffix"] for entry in json.loads(self.curl(self.url("", "LISTSTATUS")))["FileStatuses"]["FileStatus"]}
        present = [number for number in numbers if str(number) in names]
        if not present:
            return {}
        contents = self.curl("--write-out", "\\n", *(self.url(number, "OPEN") for number in present))
        return dict(zip(present, contents.splitlines(), strict=True))


PROTOCOLS: tuple[type[Store], ...] = (ZooKeeper, Etcd, Redis, S3, WebHdfs)
