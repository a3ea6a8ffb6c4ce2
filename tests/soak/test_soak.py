"""The soak: with a fresh seed, with recorded schedules, and against a planted bug that it must find."""

from pathlib import Path

import pytest

from tests.harness import tools

from .schedule import draw
from .soak import soak

SCHEDULES = Path(__file__).with_name("schedules")
SILENT_VOTER = SCHEDULES / "removal-beside-a-silent-voter.txt"
UNGUARDED_REMOVAL = tools.Planted("removal")
pytestmark = pytest.mark.needs(tools.GUESTS)


@pytest.mark.release
def test_soak(seed, scaled, pytestconfig):
    file = pytestconfig.option.schedule
    soak(file.read_text(encoding="utf-8-sig") if file else draw(seed, scaled(180)))


@pytest.mark.parametrize("file", [pytest.param(it, id=it.stem, marks=() if it == SILENT_VOTER else pytest.mark.long) for it in sorted(SCHEDULES.iterdir())])
@pytest.mark.slow
def test_recorded_schedule(file):
    soak(file.read_text())


@pytest.mark.long
@pytest.mark.needs(UNGUARDED_REMOVAL)
def test_it_finds_that_an_unguarded_removal_stops_the_cluster():
    """Neither the controller nor the groups notice that the remaining voters need the silent one."""
    with pytest.raises(AssertionError, match="no progress in zookeeper"):
        soak(SILENT_VOTER.read_text(), UNGUARDED_REMOVAL.path, patience_s=60)
