"""Upgrades three voters and a worker one at a time while Redis is in use, and then creates instances beside the old data.

    instance_upgrade.py --old OLD/quorate --quorate target/release/quorate

The old build must be one with workers and without instances. The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import sys

from dataset import dataset, send
from instance_cluster import Record, connect, eventually, namespaces, wait_until
from layout import Layout


class Upgrade:
    def __init__(self, layout: Layout, binary: str, acknowledged: set[int]) -> None:
        self.layout, self.binary, self.acknowledged = layout, binary, acknowledged
        self.instances, self.urls = layout.instances(), list[str]()
        layout.wait_for_chain(lambda chain: len(chain) == 3)
        writes, self.reads = dataset("old_")
        send(layout.redis_address(1), writes)
        self.replies = send(layout.redis_address(1), self.reads)

    def check_default(self) -> None:
        self.layout.check(self.acknowledged, self.layout.ids)
        assert all(send(self.layout.redis_address(i), self.reads) == self.replies for i in self.layout.ids)

    def create_is_refused_while_an_old_node_runs(self) -> None:
        self.layout.use_build(self.binary)
        for i in self.layout.ids:
            if i > 1:
                try:
                    self.instances.create("early", "--maxmemory", "8M")
                except AssertionError as refusal:
                    assert "upgrade" in str(refusal), refusal
                else:
                    raise AssertionError(f"an instance was created while n{i} ran the old build")
            assert self.layout.nodes.stop(i) == 0
            self.layout.start(i)
            self.layout.wait_until_strict()
            self.check_default()

    def instances_are_created_beside_the_old_data(self) -> None:
        def first() -> str | None:
            with contextlib.suppress(AssertionError):
                return str(self.instances.create("shop", "--maxmemory", "8M")["url"])
            return None

        self.urls = [wait_until("the first instance", first, 60, 0.5), self.instances.create("wide", "--maxmemory", "16M", "--shards", "4")["url"]]
        assert sorted(self.instances.listed()) == ["shop", "wide"]
        for url in self.urls:
            client = connect(url)
            assert not client.exists("old_text") and all(client.set(number, url) for number in range(20))
        self.check_default()

    def all_survives_a_kill_of_all_nodes(self) -> None:
        for i in self.layout.ids:
            self.layout.nodes.kill(i)
        self.layout.start(*self.layout.ids)
        self.layout.wait_until_strict()
        self.check_default()
        assert self.urls
        for url in self.urls:
            eventually("the instance's keys", lambda it: {connect(it).get(number) for number in range(20)} == {it.encode()}, url)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--old", required=True)
    parser.add_argument("--quorate", required=True)
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    layout = Layout(args.old, 3, "----")
    with layout.nodes:
        layout.start(*layout.ids)
        with layout.writing(layout.ids) as acknowledged:
            upgrade = Upgrade(layout, args.quorate, acknowledged)
            for case in (upgrade.create_is_refused_while_an_old_node_runs, upgrade.instances_are_created_beside_the_old_data, upgrade.all_survives_a_kill_of_all_nodes):
                record.case(case.__name__.replace("_", " "), case)
        if record.failed:
            print(*(f"n{i}:\n{layout.nodes.log(i)[-2000:]}" for i in layout.ids), sep="\n")
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
