"""The arguments of packaging/release. test_ways.py and test_image.py check its files."""

import os

from tests.harness import ROOT, run

RELEASE = ROOT / "packaging/release"


def test_without_an_engine_it_stops_before_it_builds(tmp_path):
    done = run(RELEASE, tmp_path / "files", env=os.environ | {"CONTAINER_ENGINE": "false"}, code=69)
    assert "--no-images" in done.stderr and not (tmp_path / "files").exists()


def test_only_release_takes_no_images():
    assert "[--no-images]" in run(RELEASE, "--no-images", "--help").stdout
    run(ROOT / "packaging/deb", "--no-images", "--help", code=64)
