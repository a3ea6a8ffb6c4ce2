"""The users of `quorate fs`."""

import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import MIB, Cluster, User

from .chunks import wait_for_replicas


@pytest.fixture(scope="module")
def account(shared: Cluster) -> User:
    wait_for_replicas(shared)
    shared.quorate("fs chmod 777 /")
    return shared.add_user("ann", "files")


@pytest.fixture
def ann(account: User, tmp_path: Path) -> Iterator[User]:
    """She may use only files. Her working directory holds the file `big`."""
    mask = os.umask(0o022)
    (tmp_path / "big").write_bytes(random.randbytes(5 * MIB + 17))
    yield account.but(home=tmp_path)
    os.umask(mask)
