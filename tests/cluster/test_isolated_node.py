"""The first node in a user's folder answers clients, but has lost its links to the other nodes."""

from tests.harness import faults


def test_commands_turn_to_the_majority(cluster):
    folder = cluster.admin.folder / "user.json"
    with_n1_first = folder.read_text()
    with faults.partitioned(cluster[1]):
        cluster.leader("system")
        for command in ("kv put key value --timeout 1m", "fs mkdir /photos", "user add ann --grant etcd"):
            folder.write_text(with_n1_first)
            cluster.quorate(command)
