"""Warms up Java servers. On a few cores, the JIT compiler needs minutes to bring them to full speed."""

import contextlib
import sys
import time
from collections.abc import Callable
from pathlib import Path

# The servers are warm once their compiler threads together use less than this share of a core.
COMPILING_MAX = 0.15
SECONDS_MAX = 180


def compiler_seconds(pids: list[int]) -> float:
    total = 0
    for thread in (it for pid in pids for it in Path(f"/proc/{pid}/task").iterdir()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if "CompilerThre" in (thread / "comm").read_text():
                total += int((thread / "schedstat").read_text().split()[0])
    return total / 1e9


def warm_up(pids: list[int], load: Callable[[], object]) -> None:
    """Repeats `load`, which should last some seconds. A server without a JVM gets it once."""
    began, share = time.monotonic(), 1.0
    while share >= COMPILING_MAX and time.monotonic() - began < SECONDS_MAX:
        started, before = time.monotonic(), compiler_seconds(pids)
        load()
        share = (compiler_seconds(pids) - before) / (time.monotonic() - started)
    if share:
        print(f"  warmed up for {time.monotonic() - began:.0f} s; the compilers use {share:.0%} of a core", file=sys.stderr)
