"""A pytest plugin that stands in for Ceph's accounts, by editing the file of keys.

In Ceph and Amazon S3, the creator owns a bucket, so the second user is granted each bucket that it creates.
An account's root is the key of all buckets. A user of that account is the second user, with a grant for the root's bucket.
"""

import importlib
import os
from pathlib import Path
from typing import Any

import pytest

KEY = "other"


def grant(bucket: str) -> None:
    keys = Path(os.environ["QUORATE_KEYS"])
    keys.write_text("".join(f"{line} {bucket}\n" if line.startswith(f"{KEY} ") else f"{line}\n" for line in keys.read_text().splitlines()))


def pytest_configure() -> None:
    if "QUORATE_KEYS" not in os.environ:
        return
    suite: Any = importlib.import_module("s3tests.functional")
    accounts: Any = importlib.import_module("s3tests.functional.iam")
    get_new_bucket, created = suite.get_new_bucket, []

    def grant_and_create(client: Any = None, name: str | None = None) -> Any:
        created.append(name or suite.get_new_bucket_name())
        if client and client._request_signer._credentials.access_key == KEY:
            grant(created[-1])
        return get_new_bucket(client, created[-1])

    def user_of_account(_root: None) -> Any:
        grant(created[-1])
        client = suite.get_alt_client()
        client.head_bucket(Bucket=created[-1])
        return client

    def iam_root() -> None:
        pass

    suite.get_new_bucket, suite.create_iam_user_s3client = grant_and_create, user_of_account
    accounts.iam_root = pytest.fixture(iam_root)
