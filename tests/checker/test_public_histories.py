"""Every public history gets its known verdict."""

import time

import pytest

from tests.harness import QUORATE, run, tools

HISTORIES = tools.Outside("testdata/histories")
# The history without an upstream verdict is empty.
EXIT_CODES = {"linearizable": 0, "none-upstream": 65, "not-linearizable": 1}
pytestmark = pytest.mark.needs(HISTORIES)


def check_all():
    """Returns the seconds of each check."""
    seconds = {}
    for line in (HISTORIES.path / "verdicts.tsv").read_text().splitlines()[1:]:
        file, verdict, *_ = line.split("\t")
        began = time.monotonic()
        run(QUORATE, "check", HISTORIES.path / file, "--timeout", 300, code=EXIT_CODES[verdict])
        seconds[file] = time.monotonic() - began
    return seconds


def test_each_gets_its_verdict():
    assert check_all()


@pytest.mark.timed
def test_each_takes_under_two_seconds_and_all_under_ten():
    seconds = check_all()
    assert max(seconds.values()) < 2 and sum(seconds.values()) < 10, seconds
