"""The table in docs/reference/releases.md agrees with the sources, the binary and the frozen data."""

import re
import tomllib

from tests.formats.fixtures import RELEASES
from tests.harness import QUORATE, ROOT, run

from .builds import CURRENT, EARLIER


def test_the_last_row_has_the_workspaces_version_and_the_binarys_level():
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert (CURRENT.version, CURRENT.commit) == (version, f"v{version}")
    assert re.fullmatch(rf"quorate {re.escape(version)} \(.*format level {CURRENT.level}\)\n", run(QUORATE, "--version").stdout)


def test_every_earlier_release_is_frozen():
    assert {row.commit for row in EARLIER} <= {it.name for it in RELEASES.iterdir()}


def test_the_levels_never_fall():
    levels = [row.level for row in (*EARLIER, CURRENT)]
    assert levels == sorted(levels)


def test_the_kubernetes_manifest_names_this_version():
    assert f"image: quorate:{CURRENT.version}\n" in (ROOT / "packaging/kubernetes/quorate.yaml").read_text()
