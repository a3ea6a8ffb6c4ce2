"""What survives when all nodes stop, with each durability and with damaged disks."""

import shutil
import signal

from tests.harness import Cluster, faults, step

from .chains import connect, has_files, start_chain, wait_for_chain


def test_one_good_disk_restores_a_damaged_and_an_empty_one(cluster):
    with step("an unused service has no files, no process and no view"):
        for node in cluster:
            status = node.status()
            assert (status["redis"]["state"], status["redis"]["pid"], status["views"], has_files(node)) == ("unused", None, [], False)
    head, middle, _ = start_chain(cluster)
    connect(head).set("greeting", "hello")
    # Damage in the last batch looks like a torn write, so the middle must wait for the tail's longer log.
    with faults.killed(*cluster):
        shutil.rmtree(head.data_dir / "redis")
        for snapshot in middle.data_dir.glob("redis/log/*.snap"):
            snapshot.write_bytes(snapshot.read_bytes()[:-40] + b"x" * 40)
        for segment in middle.data_dir.glob("redis/log/*.log"):
            segment.write_bytes(segment.read_bytes().replace(b"hello", b"jello"))
    assert [connect(node).get("greeting") for node in wait_for_chain(cluster)] == [b"hello"] * 3


def test_everysec_keeps_everything_at_a_graceful_stop():
    with Cluster(config={"redis.durability": "everysec"}) as cluster:
        head, middle, tail = start_chain(cluster)
        connect(head).set("greeting", "hello")
        connect(middle).set("last", "word")
        for node in cluster:
            node.signal(signal.SIGTERM)
        assert [node.wait_for_exit() for node in cluster] == [0] * 3
        cluster.start()
        wait_for_chain(cluster)
        assert connect(tail).mget("greeting", "last") == [b"hello", b"word"]


def test_memory_survives_one_death_and_restarts_after_all():
    """The replicas' snapshots differ in age, so a replica may be ahead of the one that restarts the chain."""
    with Cluster(config={"redis.durability": "memory"}) as cluster:
        head = start_chain(cluster)[0]
        connect(head).set("last", "word")
        head.kill()
        head.start()
        wait_for_chain(cluster)
        assert connect(head).get("last") == b"word"
        cluster.kill()
        cluster.start()
        assert len({connect(node).get("last") for node in wait_for_chain(cluster)}) == 1
        assert [connect(node).incr("again") for node in cluster] == [1, 2, 3]
