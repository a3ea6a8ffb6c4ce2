"""A user whose shell has `quorate`, `hadoop` and `mapred`."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import Cluster, User

from .job import EAGER, add_ann


@pytest.fixture(scope="module", autouse=True)
def own_python(isolated: None) -> None:
    """Tasks inherit the path, and find the tests' interpreter as `python3`."""
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    with Cluster(config=EAGER, prepare=lambda node: node.configure({"jobs.readable": [os.path.relpath(node.cluster.dir / "hadoop", node.dir)]})) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def hadoop_user(shared: Cluster) -> User:
    ann, home = add_ann(shared), shared.dir / "hadoop"
    ann.quorate(f"hadoop install {home}")
    return ann.but(variables={"LC_ALL": "C", "HADOOP_HOME": str(home), "PATH": f"{home}/bin:{shared.dir}/bin:{os.environ['PATH']}"})
