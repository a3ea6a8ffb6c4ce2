#!/usr/bin/env python3
"""The test suites of Python's `hdfs` and of fsspec against the WebHDFS port (GFS-10).

    python_suites.py --quorate BINARY [hdfs] [fsspec]

Both suites come from the packages on PyPI, which setup-engines installs.
"""

import re
import shutil
import tempfile
from pathlib import Path

from engines import HERE, installed, run
from file_cluster import QuorateCluster, addresses, run_cases

# The other files use no server, except for test_examples.py, whose example programs are not in the package.
HDFS_TESTS = ["test_client.py", "test_main.py", "test_ext_avro.py", "test_ext_dataframe.py"]
# The authors of `hdfs` have disabled this many of these tests. Others skip themselves if a module or a server feature is missing.
HDFS_DISABLED = 3


def pytest(package: str, arguments: list[str | Path], folder: str, binary: str) -> str:
    """Runs pytest against a new cluster, and returns its summary."""
    command: list[str | Path] = [installed(package) / "bin/python", "-B", "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", *arguments]
    with QuorateCluster(binary) as cluster:
        return run(command, folder, {"WEBHDFS": addresses(cluster)[1]}).strip().splitlines()[-1]


def hdfs(binary: str) -> str:
    """the test suite of hdfs"""
    place = installed("hdfs")
    with tempfile.TemporaryDirectory() as folder:
        tests = shutil.copytree(place / "test", Path(folder, "test"))
        (tests / "__init__.py").touch()
        shutil.copy(HERE / "clients/hdfs_util.py", tests / "util.py")
        run([place / "bin/python", tests / "util.py"], folder, {})
        summary = pytest("hdfs", [tests / name for name in HDFS_TESTS], folder, binary)
    assert re.search(rf"\b{HDFS_DISABLED} skipped", summary), f"expected {HDFS_DISABLED} skipped tests: {summary}"
    return summary


def fsspec(binary: str) -> str:
    """the test suite of fsspec"""
    with tempfile.TemporaryDirectory() as folder:
        return pytest("fsspec", [HERE / "clients/fsspec_suite.py"], folder, binary)


run_cases(__doc__, fsspec, hdfs)
