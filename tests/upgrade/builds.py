"""The earlier builds from which the tests upgrade. They come from the table in docs/reference/releases.md."""

import contextlib
import os
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

from tests.harness import ROOT, Cluster, run, tools


class Row(NamedTuple):
    version: str
    # A hash or a tag.
    commit: str
    level: int


def read_table() -> list[Row]:
    page = (ROOT / "docs/reference/releases.md").read_text()
    rows = re.findall(r"^\| (\d+\.\d+\.\S+) \| `(\S+)` \| (\d+) \|", page, re.MULTILINE)
    return [Row(version, commit, int(level)) for version, commit, level in rows]


# The last row is the working tree's own version. No test upgrades from it, whether or not it has its tag yet.
*EARLIER, CURRENT = read_table()


def release_with_level(level: int, extras: str = "") -> tools.Release:
    """The last release with this format level."""
    return tools.Release({row.level: row.commit for row in EARLIER}[level], extras)


FIRST = tools.Release(EARLIER[0].commit)
# It has every service, but neither `init` nor placement: each node is a Redis replica.
BEFORE_INIT = release_with_level(1, "guest")
RELEASED = release_with_level(4, "guest")
LATEST = tools.Release(EARLIER[-1].commit, "guest")

# It is older than every release.
_FIRST_STABLE_FORMATS = "d2b7d379db5d2c9006ec33dc9012d372cf85f46a"
_tags = [row.commit for row in EARLIER if row.commit == f"v{row.version}"]
# The commit in QUORATE_TEST_UPGRADE_FROM, or else the last earlier release with a tag, or else the first commit with stable formats.
PREVIOUS = tools.Release(os.environ.get("QUORATE_TEST_UPGRADE_FROM") or (_tags[-1] if _tags else _FIRST_STABLE_FORMATS))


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
