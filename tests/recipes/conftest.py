from collections.abc import Iterator

import pytest

from tests.harness import Cluster
from tests.manual.private import private, resolve

from .recipe import Recipe


@pytest.fixture
def recipe(request: pytest.FixtureRequest) -> Iterator[Recipe]:
    """The page that the test's file is named after. The test must use all of its blocks."""
    with private("/etc", "/mnt", "/tmp", "/var/lib", "/var/log"), Cluster(init="--also-named s3.example.com") as cluster:
        resolve({"s3.example.com": cluster[1].host.address})
        recipe = Recipe(request.path.stem.removeprefix("test_"), cluster)
        yield recipe
    assert not recipe.unused, f"the test leaves out the blocks {sorted(recipe.unused)}"
