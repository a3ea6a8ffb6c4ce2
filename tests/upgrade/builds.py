"""The earlier builds from which the tests upgrade."""

import os

from tests.harness import ROOT, run, tools

# It has every service, but neither `init` nor placement: each node is a Redis replica.
BEFORE_INIT = tools.Release("3aa506fbe6e76c6ef186bf79c169dbf0657bca8c", "guest")
RELEASED = tools.Release("3a7083faa9decd29f77097749786a01d017bda50", "guest")

_FIRST_STABLE_FORMATS = "d2b7d379db5d2c9006ec33dc9012d372cf85f46a"
_newest_tag = run("git", "describe", "--tags", "--abbrev=0", cwd=ROOT, code=None).stdout.strip()
# The commit in QUORATE_TEST_UPGRADE_FROM, or else the newest tag, or else the first commit with stable formats.
PREVIOUS = tools.Release(os.environ.get("QUORATE_TEST_UPGRADE_FROM") or _newest_tag or _FIRST_STABLE_FORMATS)


def lease_early_s(build: tools.Release) -> float:
    """How early the build may expire a lease while it leads."""
    is_exact = run("git", "merge-base", "--is-ancestor", "c765f9e4", build.commit, cwd=ROOT, code=None).returncode == 0
    return 0 if is_exact else 0.25
