"""Upgrades five nodes one at a time while Redis is in use. They keep their five replicas until `replicas` is set.

    five_replicas.py --old OLD/quorate --quorate target/release/quorate

The old build must be one without placement. The script ends with `N passed, M failed`.
"""

import argparse
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "redis"))
from hosts import Record, wait_until
from layout import Layout

ALL = [1, 2, 3, 4, 5]


def upgrade(layout: Layout, binary: str, acknowledged: set[int]) -> None:
    for i in ALL:
        layout.nodes.stop(i)
        layout.use_build(binary)
        layout.start(i)
        layout.wait_for_chain(lambda chain: chain == ALL)
        layout.wait_until_strict()
    wait_until("the row on every node", lambda: all(layout.status(i)["redis"]["placed"] for i in ALL))
    assert [(it["replicas"], it["placed"]) for it in (layout.status(i)["redis"] for i in ALL)] == [(5, ALL)] * 5
    layout.check(acknowledged, ALL)


def restart(layout: Layout, acknowledged: set[int]) -> None:
    for i in ALL:
        layout.nodes.kill(i)
    layout.start(*ALL)
    layout.wait_for_chain(lambda chain: chain == ALL)
    layout.check(acknowledged, ALL)


def shorten(layout: Layout, acknowledged: set[int]) -> None:
    layout.restart(5, "replicas = 3")
    layout.wait_for_chain(lambda chain: len(chain) == 3)
    layout.wait_until_strict()
    layout.check(acknowledged, ALL)


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--old", required=True)
    parser.add_argument("--quorate", required=True)
    options, record = parser.parse_args(), Record()
    layout = Layout(options.old, 5, "-----")
    with layout.nodes:
        layout.start(*ALL)
        with layout.writing(ALL) as acknowledged:
            layout.wait_for_chain(lambda chain: chain == ALL)
            record.case("a rolling upgrade keeps five replicas", upgrade, layout, options.quorate, acknowledged)
            record.case("a restart of all nodes keeps them too", restart, layout, acknowledged)
            record.case("`replicas = 3` shortens the chain", shorten, layout, acknowledged)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
