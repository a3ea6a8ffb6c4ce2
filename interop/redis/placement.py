"""The Redis chain on three voters and three workers: where it starts, how it moves, and that it loses no write meanwhile.

    placement.py --quorate target/release/quorate [--long]

`--long` adds a total outage, changes of `replicas`, and a restore into five nodes.
"""

import argparse
import sys
from pathlib import Path

from hosts import Record, wait_until
from layout import Layout

# Voters 1 and 2 share a rack, so one replica goes to a worker.
RACKS = "aabccd"


def the_first_client_places_three_replicas_across_racks(layout: Layout) -> None:
    wait_until("the workers registering", lambda: all(layout.status(i).get("workers") == 3 for i in layout.ids))
    assert not any(map(layout.has_files, layout.ids))
    assert {layout.status(i)["redis"]["state"] for i in layout.ids} == {"unused"}
    assert layout.client(4).ping()
    layout.wait_for_chain(lambda chain: chain == [1, 3, 4])
    assert [layout.status(i)["redis"]["state"] for i in (2, 5, 6)] == ["gateway"] * 3
    layout.wait_until_strict()


def a_voter_without_a_replica_makes_a_backup(layout: Layout) -> None:
    layout.client(4).set("large", bytes(range(256)) * 4_000)
    layout.nodes.quorate("backup", "--admin", layout.nodes.admin(2), "--to", f"{layout.nodes.dir}/backup")
    layout.nodes.quorate("export", "redis", "--from", f"{layout.nodes.dir}/backup", "--to", f"{layout.nodes.dir}/dump.rdb")
    assert b"large" in Path(layout.nodes.dir, "dump.rdb").read_bytes() and not layout.has_files(2)


def a_dead_replica_is_replaced_and_deleted_when_it_returns(layout: Layout, acknowledged: set[int]) -> None:
    layout.restart(2, "replace_after_seconds = 2")
    layout.nodes.kill(4)
    layout.wait_for_chain(lambda chain: len(chain) == 3)
    layout.restart(2, "")
    layout.start(4)
    layout.check(acknowledged, layout.wait_for_chain(lambda chain: len(chain) == 3 and 4 not in chain))


def a_drain_moves_the_replica(layout: Layout, acknowledged: set[int]) -> None:
    drained = layout.wait_for_chain(lambda chain: len(chain) == 3)[-1]
    layout.nodes.quorate("node", "drain", str(drained), "--admin", layout.nodes.admin(1), timeout=120)
    assert drained not in layout.status(1)["redis"]["placed"]
    layout.check(acknowledged, layout.wait_for_chain(lambda chain: len(chain) == 3 and drained not in chain))


def after_a_total_outage_only_a_former_replica_restores_the_chain(layout: Layout, acknowledged: set[int]) -> None:
    replicas = layout.wait_for_chain(lambda chain: len(chain) == 3)
    for i in layout.ids:
        layout.nodes.kill(i)
    layout.start(*(others := [i for i in layout.ids if i not in replicas]))
    assert not any(map(layout.has_files, others))
    layout.start(*replicas[::-1])
    layout.check(acknowledged, layout.wait_for_chain(lambda chain: chain == replicas))


def the_chain_follows_a_changed_length(layout: Layout, acknowledged: set[int]) -> None:
    layout.restart(2, "replicas = 5")
    layout.check(acknowledged, layout.wait_for_chain(lambda chain: len(chain) == 5))
    layout.restart(2, "replicas = 2")
    layout.check(acknowledged, layout.wait_for_chain(lambda chain: len(chain) == 2))


def a_restored_cluster_keeps_three_replicas(binary: str, backup: str) -> None:
    layout = Layout(binary, 5, "aaaaabc")
    try:
        layout.nodes.quorate("restore", "--from", backup, "--to", *map(layout.nodes.directory, layout.ids[:5]))
        layout.start(*layout.ids[:5])
        layout.wait_for_chain(lambda chain: len(chain) == 3)
        layout.nodes.format([6, 7], layout.status(1)["cluster"])
        layout.start(6, 7)
        layout.wait_for_chain(lambda chain: chain[1:] == [6, 7])
        assert layout.client(7).get("large") == bytes(range(256)) * 4_000
    finally:
        layout.nodes.__exit__(sys.exc_info()[0])


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--long", action="store_true")
    options, record = parser.parse_args(), Record()
    layout = Layout(options.quorate, 3, RACKS)
    under_load = [a_dead_replica_is_replaced_and_deleted_when_it_returns, a_drain_moves_the_replica]
    under_load += [after_a_total_outage_only_a_former_replica_restores_the_chain, the_chain_follows_a_changed_length] * options.long
    with layout.nodes:
        layout.start(*layout.ids)
        for case in (the_first_client_places_three_replicas_across_racks, a_voter_without_a_replica_makes_a_backup):
            record.case(case.__name__.replace("_", " "), case, layout)
        with layout.writing(layout.ids) as acknowledged:
            for loaded in under_load:
                record.case(loaded.__name__.replace("_", " "), loaded, layout, acknowledged)
        if options.long:
            record.case("a restored cluster keeps three replicas", a_restored_cluster_keeps_three_replicas, options.quorate, f"{layout.nodes.dir}/backup")
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
