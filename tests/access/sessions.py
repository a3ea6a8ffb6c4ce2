"""Gets sessions, and tries them at every port."""

import contextlib
import dataclasses
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from tests.harness import Node, Nodes, Unknown, User, background
from tests.harness.user import boto_session, exports_in

from .probes import AUTH_FAILED, KEY, NO_AUTH, NO_NODE, OK, get, log_in, session

GRANTS = ("zookeeper:/app", "etcd:/app/", "redis:app:*", "files:/app", "s3:photos")
ROLE = "arn:aws:iam::000000000000:role/"


@dataclasses.dataclass(frozen=True)
class Session:
    cluster: Nodes
    name: str
    access_key: str
    secret: str
    token: str

    @classmethod
    def of_folder(cls, cluster: Nodes, name: str, folder: Path) -> "Session":
        variables = exports_in(folder / "s3.env")
        return cls(cluster, name, *(variables[f"AWS_{it}"] for it in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN")))

    @classmethod
    def of_answer(cls, cluster: Nodes, name: str, answer: Any) -> "Session":
        return cls(cluster, name, *(answer["Credentials"][it] for it in ("AccessKeyId", "SecretAccessKey", "SessionToken")))

    def but(self, **changes: Any) -> "Session":
        return dataclasses.replace(self, **changes)

    @property
    def user(self) -> User:
        """For the ports that take a password."""
        return User(self.cluster, self.name, ca=self.cluster.admin.ca, token=f"{self.token}.{self.secret}")

    def aws(self, service: str = "s3", at: Node | None = None, timeout: float = 60) -> Any:
        return aws(self.cluster, service, at, (self.access_key, self.secret, self.token), timeout)


def aws(cluster: Nodes, service: str, at: Node | None = None, key: tuple[str, ...] = ("none", "none"), timeout: float = 60) -> Any:
    config = Config(proxies={}, retries={"total_max_attempts": 1}, read_timeout=timeout, signature_version="s3v4" if service == "s3" else None)
    names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
    return boto_session().client(service, endpoint_url=cluster.admin.url("s3", at), verify=str(cluster.admin.ca), config=config,
                                 **dict(zip(names, key, strict=False)))


def assume_role(user: User, at: Node | None = None, policy: object = None) -> Session:
    assert user.cluster
    more = {"Policy": json.dumps(policy, indent=2)} if policy else {}
    answer = aws(user.cluster, "sts", at, user.s3_key).assume_role(RoleArn=ROLE + user.name, RoleSessionName="tool", **more)
    return Session.of_answer(user.cluster, user.name, answer)


def error_code(request: Callable[..., object], **arguments: object) -> str:
    """The code with which a request to S3 or STS must fail."""
    try:
        request(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return "none"


def _zookeeper(it: Session, node: Node) -> bool:
    with session(it.user, node.id) as connection:
        if {OK: False, AUTH_FAILED: True}[log_in(connection, it.name, it.user.token)]:
            return False
        return {NO_NODE: True, NO_AUTH: False}[get(connection, "/app/x")]


def _redis(it: Session, node: Node, timeout: float) -> bool:
    with contextlib.suppress(redis.AuthenticationError), it.user.redis(node, timeout=timeout) as client:
        return bool(client.set("app:x", 1))
    return False


def served(it: Session, node: Node, is_cut_off: bool = False) -> set[str]:
    """The ports that serve a session. Each other one must answer with its protocol's error, unless the node is cut off."""
    timeout = 3 if is_cut_off else 60
    s3 = it.aws("s3", node, timeout)

    def http(service: str, method: str, path: str, refusal: int, body: Any = None) -> bool:
        with it.user.http(service, node, timeout) as connection:
            return {200: True, refusal: False}[connection.request(method, path, body).status]

    probes = {
        "s3": lambda: {"none": True, "InvalidToken": False, "ExpiredToken": False, "SignatureDoesNotMatch": False}[
            error_code(s3.put_object, Bucket="photos", Key="a/x")],
        "redis": lambda: _redis(it, node, timeout),
        "webhdfs": lambda: http("webhdfs", "GET", "/webhdfs/v1/app?op=GETFILESTATUS", 403),
        "admin": lambda: http("admin", "GET", "/grants", 401),
    }
    if node in it.cluster.voters:
        probes |= {"etcd": lambda: http("etcd", "POST", "/v3/kv/range", 401, KEY), "zookeeper": lambda: _zookeeper(it, node)}

    def probe(service: str) -> bool:
        unavailable = (KeyError, AssertionError, OSError, Unknown, BotoCoreError, redis.RedisError) if is_cut_off else ()
        with contextlib.suppress(*unavailable):
            return probes[service]()
        return False

    running = {service: background(probe, service) for service in probes}
    return {service for service, result in running.items() if result.result()}
