"""Access checks need no replication, but a worker makes them too."""

from collections.abc import Iterator

import pytest

from tests.harness import Cluster


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    """Node 1 is the only voter, and node 2 is a worker."""
    with Cluster(1, 1) as cluster:
        yield cluster
