"""The soak: with a fresh seed, with recorded schedules, and against a release whose fault it must find."""

from pathlib import Path

import pytest

from tests.harness import tools
from tests.upgrade.builds import release_with_level

from .schedule import draw
from .soak import soak

SCHEDULES = Path(__file__).with_name("schedules")
SILENT_VOTER = SCHEDULES / "removal-beside-a-silent-voter.txt"
FAULTY_RELEASE = release_with_level(13, "guest")
pytestmark = pytest.mark.needs(tools.GUESTS)


@pytest.mark.release
def test_soak(seed, scaled, pytestconfig):
    file = pytestconfig.option.schedule
    soak(file.read_text(encoding="utf-8-sig") if file else draw(seed, scaled(180)))


@pytest.mark.parametrize("file", [pytest.param(it, id=it.stem, marks=() if it == SILENT_VOTER else pytest.mark.long) for it in sorted(SCHEDULES.iterdir())])
def test_recorded_schedule(file):
    soak(file.read_text())


@pytest.mark.long
@pytest.mark.needs(FAULTY_RELEASE)
def test_it_finds_that_a_removal_stops_an_old_release():
    with pytest.raises(AssertionError, match="no progress in zookeeper"):
        soak(SILENT_VOTER.read_text(), FAULTY_RELEASE.path, patience_s=60)
