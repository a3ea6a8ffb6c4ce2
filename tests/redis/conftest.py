"""A cluster with several instances."""

from collections.abc import Callable, Iterator

import pytest

from tests.harness import Cluster, User

from .chains import create_instance, retry, settled, start_chain


@pytest.fixture(scope="module")
def four_nodes() -> Iterator[Cluster]:
    """Three voters and a worker, so that each chain leaves a node out."""
    with Cluster(workers=1, config={"digest_interval_ms": 2000}, init="--also-named '*.direct.example.com,shop.example.com'") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def users(four_nodes: Cluster) -> dict[str, User]:
    """A user of each instance, by the instance's name."""
    shop = create_instance(four_nodes, "shop", "--maxmemory 32M")
    blog = create_instance(four_nodes, "blog", "--maxmemory 16M --policy allkeys-lru --durability everysec")
    start_chain(four_nodes)
    for name in ("shop", "blog"):
        settled(four_nodes, name)
    return {"shop": shop, "blog": blog, "default": four_nodes.add_user("plain", "redis")}


@pytest.fixture
def check_names(four_nodes: Cluster, users: dict[str, User]) -> Callable[[], None]:
    """Writes each instance's name to its key `whose`. Returns a check that every node without a fault takes writes and has these values."""
    for name, user in users.items():
        assert user.redis(instance=name).set("whose", name)

    def check() -> None:
        for node in filter(lambda it: it.is_well, four_nodes):
            for name, user in users.items():
                with user.redis(node, name) as client:
                    retry(client.set, "probe", 1)
                    assert client.get("whose") == name.encode(), (name, node)

    return check
