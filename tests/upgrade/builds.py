"""The earlier builds from which the tests upgrade."""

import contextlib
import os
from collections.abc import Iterator
from typing import Any

from tests.harness import ROOT, Cluster, run, tools

# It has every service, but neither `init` nor placement: each node is a Redis replica.
BEFORE_INIT = tools.Release("3aa506fbe6e76c6ef186bf79c169dbf0657bca8c", "guest")
RELEASED = tools.Release("3a7083faa9decd29f77097749786a01d017bda50", "guest")
LATEST = tools.Release("7b20208", "guest")

_FIRST_STABLE_FORMATS = "d2b7d379db5d2c9006ec33dc9012d372cf85f46a"
_newest_tag = run("git", "describe", "--tags", "--abbrev=0", cwd=ROOT, code=None).stdout.strip()
# The commit in QUORATE_TEST_UPGRADE_FROM, or else the newest tag, or else the first commit with stable formats.
PREVIOUS = tools.Release(os.environ.get("QUORATE_TEST_UPGRADE_FROM") or _newest_tag or _FIRST_STABLE_FORMATS)


@contextlib.contextmanager
def old_cluster(build: tools.Release, workers: int = 0, **options: Any) -> Iterator[Cluster]:
    """Three voters of a build that lacks `user renew`. The administrator's folder names only n1."""
    with Cluster(0, binary=build.path, **options) as cluster:
        cluster.init()
        for role in ["voter"] * 2 + ["worker"] * workers:
            cluster.join(role)
        yield cluster


def lease_early_s(build: tools.Release) -> float:
    """How early the build may expire a lease while it leads."""
    is_exact = run("git", "merge-base", "--is-ancestor", "c765f9e4", build.commit, cwd=ROOT, code=None).returncode == 0
    return 0 if is_exact else 0.25
