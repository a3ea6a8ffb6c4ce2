"""A pytest plugin that grants Ceph's second user each bucket that this user creates. In Ceph and Amazon S3, the creator owns a bucket."""

import importlib
import os
from pathlib import Path
from typing import Any

KEY = "other"


def pytest_configure() -> None:
    suite: Any = importlib.import_module("s3tests.functional")
    get_new_bucket = suite.get_new_bucket

    def grant_and_create(client: Any = None, name: str | None = None) -> Any:
        if client and "QUORATE_KEYS" in os.environ and client._request_signer._credentials.access_key == KEY:
            name, keys = name or suite.get_new_bucket_name(), Path(os.environ["QUORATE_KEYS"])
            keys.write_text("".join(f"{line} {name}\n" if line.startswith(f"{KEY} ") else f"{line}\n" for line in keys.read_text().splitlines()))
        return get_new_bucket(client, name)

    suite.get_new_bucket = grant_and_create
