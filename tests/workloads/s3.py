"""boto3 uploads objects, and competes for three of them with conditional writes and deletions."""

import contextlib
import random
from collections.abc import Iterator
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError

from tests.harness import Node, Unknown, User

from .workload import Client, Registers


def status_of(error: ClientError) -> int:
    return int(error.response["ResponseMetadata"]["HTTPStatusCode"])


class S3Load(Registers):
    service, grants, transient = "s3", ("s3:{name}",), (BotoCoreError, OSError)
    keys = ("lock", "lock/below", "10:30")

    @contextlib.contextmanager
    def connect(self, user: User, node: Node, timeout_s: float) -> Iterator[Any]:
        with contextlib.closing(user.s3(node, timeout_s)) as connection:
            try:
                yield connection
            except ClientError as error:
                if status_of(error) < 500:
                    raise
                raise Unknown(str(error)) from error

    def prepare(self) -> None:
        with self.connect(self.user, self.cluster.any, self.timeout_s) as connection:
            connection.create_bucket(Bucket=self.name)

    def store(self, connection: Any, number: int) -> None:
        connection.put_object(Bucket=self.name, Key=f"records/{number}", Body=self.record(number), IfNoneMatch="*")

    def fetch(self, connection: Any, numbers: list[int]) -> dict[int, bytes]:
        found = {}
        for number in numbers:
            with contextlib.suppress(connection.exceptions.NoSuchKey):
                found[number] = connection.get_object(Bucket=self.name, Key=f"records/{number}")["Body"].read()
        return found

    def read(self, connection: Any, key: str) -> tuple[int | None, Any]:
        try:
            found = connection.get_object(Bucket=self.name, Key=key)
        except connection.exceptions.NoSuchKey:
            return None, {"IfNoneMatch": "*"}
        return int(found["Body"].read()), {"IfMatch": found["ETag"]}

    def write(self, connection: Any, key: str, value: int) -> None:
        assert self.swap(connection, key, {}, value)

    def swap(self, connection: Any, key: str, version: Any, value: int) -> bool:
        try:
            connection.put_object(Bucket=self.name, Key=key, Body=str(value), **version)
        except ClientError as error:
            if status_of(error) not in (404, 412):
                raise
            return False
        return True

    def compete(self, client: Client) -> None:
        try:
            super().compete(client)
            if random.random() < 0.1:
                with self.history.record(client.number, "delete", key := random.choice(self.keys)):
                    client.connection.delete_object(Bucket=self.name, Key=key)
        except ClientError as error:
            # Only status 500 leaves the outcome open.
            if status_of(error) == 503:
                next(it for it in reversed(self.history.operations) if it["client"] == client.number)["type"] = "fail"
            raise
