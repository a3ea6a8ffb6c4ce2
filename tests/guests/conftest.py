"""A cluster whose guests are reachable without TLS, and a user who may only manage guests."""

from collections.abc import Iterator

import pytest

from tests.harness import Cluster, User

from .replicas import expose_guests


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(prepare=expose_guests) as cluster:
        yield cluster


@pytest.fixture
def ann(cluster: Cluster) -> User:
    return cluster.add_user("ann", "guests")
