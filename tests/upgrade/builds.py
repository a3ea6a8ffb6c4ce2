"""The releases in the table of docs/reference/releases.md, and the one from which the tests upgrade."""

import re
from typing import NamedTuple

from tests.harness import ROOT, tools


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
# A rolling upgrade starts only from this release.
LATEST = tools.Release(EARLIER[-1].commit, "guest")
