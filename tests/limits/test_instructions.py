"""Counts the instructions and system calls of a request with bench/instructions.py, and compares them with the recorded ones."""

import json
from pathlib import Path

import pytest

from bench import instructions
from tests.harness import QUORATE, tools

BASELINE = json.loads(Path(instructions.BASELINE).read_text())
pytestmark = pytest.mark.needs(tools.Program("valgrind", "valgrind"))


def ratios(counts):
    found = {name: count / BASELINE[name] for name, count in counts.items()}
    print(", ".join(f"{name}: {counts[name]:.2f}, {ratio:.2f} times the baseline" for name, ratio in found.items()))
    assert all(found.values())
    return found


@pytest.mark.release
def test_a_request_costs_at_most_a_tenth_more_than_recorded():
    """It needs the release build. A stall of the host shrinks the batches, so the lowest of three counts decides."""
    with instructions.under_callgrind(QUORATE) as cluster:
        for name in instructions.LOADS:
            lowest = {}
            for _ in range(3):
                found = ratios(instructions.count_load(cluster[1], name, 5)[0])
                lowest = {key: min(ratio, lowest.get(key, ratio)) for key, ratio in found.items()}
                if max(lowest.values()) <= instructions.RATIO_MAX:
                    break
            assert max(lowest.values()) <= instructions.RATIO_MAX, lowest
