"""Measures the workloads of rows.py on two systems. The two figures of a ratio are taken back to back, because the machine's speed varies."""

import contextlib
import itertools
import sys
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from . import report, rows

# Figures by system, row and name.
Round = dict[str, dict[str, dict[str, float]]]


def alternate(turns: Sequence[Callable[[], dict[str, float]]], rounds: int) -> list[list[dict[str, float]]]:
    """Every second round runs in reverse. The results are always in the order of `turns`."""
    steps = itertools.islice(itertools.cycle((1, -1)), rounds)
    return [[turn() for turn in turns[::step]][::step] for step in steps]


def record(seen: Round, running: Any, row: Any, seconds: int) -> None:
    figures = seen[running.system.name][row.name] = row.measure(running, seconds)
    print(f"  {running.system.name:10} {row.name:22} {report.brief(figures)}", file=sys.stderr)


def loads(pair: list[Any], chosen: list[Any], rounds: list[Round], seconds: int) -> None:
    """Both clusters stay up for all rounds, because a JVM needs a long warm-up."""
    with contextlib.ExitStack() as stack:
        clusters = [stack.enter_context(system.running()) for system in pair]
        for running in clusters:
            running.system.warm_up(partial(rows.WARM_UP.measure, running, 5))
        for row in chosen:
            for running in clusters:
                running.system.warm_up(partial(row.measure, running, 3))
            for seen, running in itertools.product(rounds, clusters):
                record(seen, running, row, seconds)
        for running in clusters:
            rounds[0][running.system.name]["loaded"] = {"resident_mib": running.resident_mib()}


def measure(pair: list[Any], chosen: list[Any], count: int, seconds: int) -> list[Round]:
    rounds: list[Round] = [{system.name: {} for system in pair} for _ in range(count)]
    failovers = [row for row in chosen if isinstance(row, rows.Failover)]
    if shared := [row for row in chosen if not row.alone and row not in failovers]:
        loads(pair, shared, rounds, seconds)
    for seen, system in itertools.product(rounds, pair):
        with system.running() as running:
            seen[system.name] |= {"start": {"seconds": running.restart()}, "idle": {"resident_mib": running.resident_mib()}}
            for row in failovers:
                record(seen, running, row, seconds)
    for row, system in itertools.product([row for row in chosen if row.alone], pair):
        with system.running() as running:
            record(rounds[0], running, row, seconds)
    return rounds
