"""A bucket for each test, and a user who may use only that bucket."""

import secrets
from pathlib import Path
from typing import Any

import pytest

from tests.harness import Cluster, Nodes, User


@pytest.fixture
def bucket() -> str:
    return f"bucket-{secrets.token_hex(4)}"


@pytest.fixture
def owner(shared: Nodes, bucket: str, tmp_path: Path) -> User:
    user = shared.add_user(bucket, f"s3:{bucket}") if isinstance(shared, Cluster) else shared.admin
    return user.but(home=tmp_path)


@pytest.fixture
def s3(owner: User, bucket: str) -> Any:
    """The owner's client, which has created the bucket."""
    client = owner.s3()
    client.create_bucket(Bucket=bucket)
    return client
