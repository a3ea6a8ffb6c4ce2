"""fsspec's tests for any file system, on its WebHDFS client. WEBHDFS is the server's HOST:PORT."""

import getpass
import os
import posixpath
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import fsspec
import pytest
from fsspec.tests import abstract

FAILURES = Path(__file__).with_name("fsspec_failures.txt").read_text().splitlines()


@pytest.fixture(autouse=True)
def known_failure(request: pytest.FixtureRequest) -> None:
    if request.node.name in FAILURES:
        request.applymarker(pytest.mark.xfail(reason="it fails against HDFS too", strict=True))


class TestWebHdfs(
    abstract.AbstractCopyTests,
    abstract.AbstractGetTests,
    abstract.AbstractOpenTests,
    abstract.AbstractPipeTests,
    abstract.AbstractPutTests,
    abstract.AbstractFixtures,
):
    @pytest.fixture
    def fs(self) -> Any:
        host, port = os.environ["WEBHDFS"].split(":")
        return fsspec.filesystem("webhdfs", host=host, port=int(port), user=getpass.getuser())

    @pytest.fixture
    def fs_join(self) -> Callable[..., str]:
        return posixpath.join

    @pytest.fixture
    def fs_path(self) -> str:
        return f"/fsspec-suite/{uuid.uuid4().hex}"
