"""Shorthands for boto3 and for browsers, and the installed clients."""

import os
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from botocore.exceptions import ClientError

from tests.harness import TARGET, Reply, User, tools

CLIENTS = tools.Script("tests/s3/setup-clients", base=("micromamba",))
INSTALLED = Path(os.environ.get("S3_CLIENTS", TARGET / "s3-clients"))
QUICK_EXPIRY = {"files.s3.expiry_pause_ms": 1000}


def read(client: Any, bucket: str, key: str, **more: object) -> bytes:
    return bytes(client.get_object(Bucket=bucket, Key=key, **more)["Body"].read())


def keys(client: Any, bucket: str, page_size: int = 3) -> list[str]:
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": page_size})
    return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


def error_code(call: Any, **arguments: object) -> str | None:
    try:
        call(**arguments)
    except ClientError as error:
        return str(error.response["Error"]["Code"])
    return None


def path_and_query(url: str) -> str:
    return urlsplit(url)._replace(scheme="", netloc="").geturl()


def browse(user: User, url: str, method: str = "GET", body: bytes | None = None, headers: dict[str, str] | None = None) -> Reply:
    """Sends a request without the user's credentials. A bare path goes to any S3 port."""
    with user.but(certificate=None, token="").http("s3", urlsplit(url).netloc or None) as connection:
        return connection.request(method, path_and_query(url), body, headers)
