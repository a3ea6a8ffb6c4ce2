"""Floods each service of a cluster whose nodes have 500 MB and 1,024 descriptors, and prints a table of the refusals.

    run.py --quorate target/release/quorate [--short] [--pairs] [--cgroup DIR] [PATTERN]

Each flood must get a refusal that names the limit. No process may exit, no leader or view may change, the other services'
clients must see no error, and the flooded service must serve again after the clean-up (see flood.py).

Each process is capped by rlimits, and the memory of a node and its children together is sampled. With `--cgroup`, the kernel
enforces that sum too: name a cgroup with the memory controller that has been delegated to you.
"""

import argparse
import importlib
import logging
import re
import resource
import sys
from pathlib import Path

from flood import DESCRIPTORS, FLOODS, CappedNodes, Flood, Record, run


def take_pair(waiting: list[Flood]) -> list[Flood]:
    """Takes the first flood, and the last one of another service. Jobs need the files."""
    first = waiting.pop(0)
    partners = [at for at, it in enumerate(waiting) if it.service != first.service and {it.service, first.service} != {"files", "jobs"}]
    return [first, waiting.pop(partners[-1])] if partners else [first]


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--short", action="store_true", help="only the floods that take seconds")
    parser.add_argument("--pairs", action="store_true", help="run the floods two at a time, of different services")
    parser.add_argument("--cgroup", type=Path, metavar="DIR", help="create a cgroup for each node in this one")
    parser.add_argument("--descriptors", type=int, default=DESCRIPTORS, help="each node's limit on open files")
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression that selects floods by `service: limit`")
    arguments = parser.parse_args()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    for path in sorted(Path(__file__).parent.glob("*.py")):
        if path.stem != "run":
            importlib.import_module(path.stem)
    waiting = [flood for flood in FLOODS if re.search(arguments.pattern, str(flood)) and (flood.short or not arguments.short)]
    record, rows = Record(), ["| service | limit | message | effect on the others |", "| --- | --- | --- | --- |"]

    def case(nodes: CappedNodes, floods: list[Flood]) -> None:
        refusals, effect = run(nodes, floods)
        for flood, refusal in zip(floods, refusals, strict=True):
            rows.append(f"| {flood.service} | {flood.limit} | {' '.join(refusal.split())[:200]} | {effect} |")

    while waiting:
        # After a failure, the remaining floods get a new cluster.
        with CappedNodes(arguments.quorate, arguments.cgroup, arguments.descriptors) as nodes:
            nodes.start_serving()
            failures = len(record.failed)
            while waiting and len(record.failed) == failures:
                floods = take_pair(waiting) if arguments.pairs else [waiting.pop(0)]
                record.case(" + ".join(map(str, floods)), case, nodes, floods)
            if len(record.failed) > failures:
                print("".join(f"the log of n{i} ends with:\n{nodes.log(i)[-1500:]}" for i in nodes.ids))
    print("\n".join(rows))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
