#!/usr/bin/env python3
"""The test suites of Python's `hdfs` and of fsspec against the WebHDFS port (GFS-10).

    python_suites.py --quorate BINARY [hdfs] [fsspec]

The package of `hdfs` lacks some test files. Its suite runs only if HDFSCLI_GIT names a clone of github.com/mtth/hdfs.
"""

import os
import subprocess
import tempfile
from pathlib import Path

from engines import HERE, installed, run
from file_cluster import QuorateCluster, addresses, run_cases

# The suite pauses for half a second before each test, as a workaround for HttpFS.
NO_PAUSES = "from test.util import _IntegrationTest\n_IntegrationTest.delay = 0\n"


def pytest(tests: str | Path, folder: str, variables: dict[str, str]) -> str:
    command: list[str | Path] = [installed("python-suites") / "bin/python", "-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", tests]
    return run(command, folder, variables).strip().splitlines()[-1]


def hdfs(binary: str) -> str:
    """the test suite of hdfs"""
    archive = subprocess.check_output(["git", "-C", os.environ["HDFSCLI_GIT"], "archive", "HEAD"])
    with QuorateCluster(binary) as cluster, tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        Path(folder, "conftest.py").write_text(NO_PAUSES)
        return pytest("test", folder, {"HDFSCLI_TEST_URL": f"http://{addresses(cluster)[1]}"})


def fsspec(binary: str) -> str:
    """the test suite of fsspec"""
    with QuorateCluster(binary) as cluster, tempfile.TemporaryDirectory() as folder:
        return pytest(HERE / "clients/fsspec_suite.py", folder, {"WEBHDFS": addresses(cluster)[1]})


if "HDFSCLI_GIT" not in os.environ:
    print("left out: the test suite of hdfs, because HDFSCLI_GIT is not set")
run_cases(__doc__, fsspec, *([hdfs] if "HDFSCLI_GIT" in os.environ else []))
