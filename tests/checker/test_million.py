"""`quorate check` reads and checks a million operations of 20 clients in 5 s and 1 GiB. Only unique values need no search."""

import os
from pathlib import Path

import pytest

from tests.harness import QUORATE, TARGET, run, tools

WRITER = Path(os.environ.get("CARGO_TARGET_DIR", TARGET), "release/examples/well_behaved")
TIME = tools.Program("/usr/bin/time", "time")


@pytest.mark.timed
@pytest.mark.needs(TIME, tools.Script("cargo build --release -q -p quorate-checker --example well_behaved"))
@pytest.mark.parametrize(("operations", "keys", "values"), [(1_000_000, 100, "unique"), (1_000_000, 100, "few"), (200_000, 40_000, "unique")])
def test_a_long_history_is_checked_quickly(operations, keys, values, tmp_path, scaled):
    history = tmp_path / "history.jsonl"
    with history.open("w") as file:
        run(WRITER, scaled(operations), 20, keys, values, stdout=file)
    seconds, kib = map(float, run(TIME.name, "--format", "%e %M", QUORATE, "check", history, "--timeout", 60).stderr.split()[-2:])
    history.unlink()
    print(f"{seconds} s, {kib / 1024:.0f} MiB")
    assert seconds < 5 and kib < 1 << 20
