"""Where the fixtures are. Each of their files is compressed by itself."""

import gzip
from pathlib import Path

from tests.harness import ROOT

FORMATS, RELEASES = ROOT / "crates/quorate/tests/formats", ROOT / "crates/quorate/tests/release-formats"
# The least that the log works with.
SMALL_LOG = {"segment_bytes": 65536, "log_reserve_bytes": 65536, "snapshot_log_bytes": 65536}


def pack(source: Path, to: Path) -> None:
    """Takes a file or a directory."""
    if source.is_dir():
        for child in source.iterdir():
            pack(child, to / child.name)
    elif source.is_file() and source.name != "lock":
        to.parent.mkdir(parents=True, exist_ok=True)
        Path(f"{to}.gz").write_bytes(gzip.compress(source.read_bytes(), mtime=0))


def unpack(source: Path, to: Path) -> None:
    for packed in source.rglob("*.gz"):
        file = to / packed.relative_to(source).with_suffix("")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(gzip.decompress(packed.read_bytes()))
