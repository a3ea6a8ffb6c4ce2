"""Counts the instructions for a request with bench/instructions.py, on the node of `quorate up` and the profile that its baseline had."""

import json
import os
import warnings
from pathlib import Path

import pytest

from bench import instructions
from tests.harness import TARGET, isolation, tools

DIST = Path(os.environ.get("CARGO_TARGET_DIR", TARGET), "dist/quorate")
pytestmark = [pytest.mark.long, pytest.mark.needs(tools.Program("valgrind", "valgrind"), tools.Script("cargo build --profile dist -p quorate", ("cargo",)))]


def compare_with_the_baseline(name, count):
    """A rise only warns, because the counts also depend on the compiler and on batching."""
    ratio = count / json.loads(Path(instructions.BASELINE).read_text())[name]
    print(f"{name}: {count:.0f} instructions, {ratio:.2f} times the baseline")
    assert count > 0
    if ratio > instructions.WARN_ABOVE:
        warnings.warn(f"{name} takes {ratio:.2f} times the instructions of the baseline", stacklevel=1)


def test_the_instructions_of_the_microbenchmarks_are_counted():
    program = isolation.online(instructions.compiled_parts)
    for name in instructions.PARTS:
        compare_with_the_baseline(name, instructions.count_part(program, name))


def test_the_instructions_for_a_request_are_counted(scaled):
    with instructions.under_callgrind(DIST) as cluster:
        for name in instructions.LOADS:
            compare_with_the_baseline(name, instructions.count_load(cluster[1], name, scaled(5))[0])
