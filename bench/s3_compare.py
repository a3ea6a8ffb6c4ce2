"""`bench/compare s3`: PUT and GET against MinIO, Garage and SeaweedFS, and the cost of many objects."""

import argparse
import os
import statistics
import sys
from contextlib import ExitStack
from pathlib import Path

from . import production, report, s3_systems
from .hdfs_systems import MIB, memory_mib
from .headline_rows import FEW_OBJECTS
from .s3_systems import LARGE_MB

RIVALS = ["MinIO", "Garage", "SeaweedFS"]
ROWS = {
    "PUT of 1 KiB, 16 clients, a second": "put",
    "GET of them": "get",
    f"PUT of {LARGE_MB} MB, one client, MB/s": "put-large",
    "GET of it": "get-large",
}


def measure(options: argparse.Namespace, name: str) -> dict[str, float]:
    rates = {}
    with ExitStack() as stack:
        enter = stack.enter_context
        store = enter(s3_systems.rival(options, name)) if name in RIVALS else s3_systems.of(enter(production.started(options.quorate)))
        loads = enter(store.loads(options.quorate))
        for row, load in ROWS.items():
            os.sync()
            loads[load](1)
            sample = loads[load](options.seconds)
            assert name in RIVALS or not sample["errors"], "Quorate has failed requests"
            rates[row] = sample["count"] / sample["seconds"]
    print(name, rates, file=sys.stderr, flush=True)
    return rates


def many_objects(binary: str, more: int) -> str:
    with production.started(binary) as cluster:
        store, resident = s3_systems.of(cluster), []
        for count in (FEW_OBJECTS, FEW_OBJECTS + more):
            store.fill(binary, count)
            resident.append(memory_mib(store.pids[0]) * MIB)
    return f"Each of {more:,} small objects adds {(resident[1] - resident[0]) / more:.0f} bytes to a voter's resident memory."


def compare(options: argparse.Namespace) -> None:
    names = ["Quorate", *RIVALS]
    rounds = [{name: measure(options, name) for name in names} for _ in range(options.rounds)]
    lines = [f"| load | {' | '.join(names)} |", "| --- |" + " --: |" * len(names)]
    for row in ROWS:
        cells = {name: report.figure(statistics.median(it[name][row] for it in rounds)) for name in names}
        for name in RIVALS:
            cells[name] += "; " + report.pairs([it["Quorate"][row] / it[name][row] for it in rounds if it[name][row]])
        lines.append(f"| {row} | {' | '.join(cells.values())} |")
    table = "\n".join([*lines, "", many_objects(options.quorate, options.entries), ""])
    Path(options.out, "s3.md").write_text(table)
    print(table)
