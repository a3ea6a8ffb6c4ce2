"""What survives when all nodes stop, with each durability and with damaged disks."""

import os
import shutil
import signal
import time

import pytest

from tests.harness import Cluster, faults, step, wait_until

from .chains import connect, create_instance, has_files, retry, settled, start_chain, wait_for_chain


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


@pytest.mark.slow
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


@pytest.mark.slow
def test_after_a_total_outage_a_torn_log_waits_for_the_intact_one_or_for_the_operator(cluster):
    """CR-12"""
    _, second, late = cluster
    start_chain(cluster)
    users = {name: create_instance(cluster, name, "--maxmemory 8M") for name in ("slow", "urgent")}
    for name in users:
        settled(cluster, name)
    clients = {name: connect(second, name) for name in ("default", *users)}
    for name in ("urgent", "default"):
        assert cluster.quorate(f"redis recover {name} --accept-loss") == f"{name} needs no recovery\n"
    cluster.admin.fails("quorate redis recover missing", "missing")
    assert all(it.set("early", 1) for it in clients.values()) and all(it.set("greeting", "hello") for it in clients.values())
    cluster.kill()
    for directory in cluster[1].data_dir.glob("redis*"):
        shutil.rmtree(directory)
    for segment in second.data_dir.glob("redis*/log/*.log"):
        tear_last_write(segment, b"hello")
    cluster.start(cluster[1], second)
    with step("no instance serves without the third disk, also after the 10 s"):
        wait_until("the missing host in the status", lambda: "start n3, which may have the last writes" in cluster.admin.run("quorate status").stdout)
        time.sleep(12)
        assert {it["state"] for it in (second.status()["redis"], *second.status()["redis"]["instances"])} == {"joining"}
    with step("an operator accepts the loss for one instance"):
        users["urgent"].fails("quorate redis recover urgent --accept-loss", code=1)
        cluster.admin.fails("quorate redis recover urgent", "on n2, and lose any later writes on n3", "--accept-loss", code=1)
        assert "urgent serves again" in cluster.quorate("redis recover urgent --accept-loss")
        assert retry(users["urgent"].redis(second).mget, "early", "greeting") == [b"1", None]
    with step("the third host returns, and needs long to open one of its logs"):
        (identity,) = late.data_dir.glob("redis-slow-*/identity.json")
        text = identity.read_text()
        identity.unlink()
        os.mkfifo(identity)
        late.start()
        assert retry(connect(second).get, "greeting") == b"hello"
        time.sleep(4)
        with identity.open("w") as pipe:
            identity.unlink()
            identity.write_text(text)
            pipe.write(text)
        assert retry(users["slow"].redis(second).get, "greeting") == b"hello"
    cluster.wait_until_healthy()
    assert retry(users["urgent"].redis(late).get, "greeting") is None


def tear_last_write(segment, value):
    """Erases a segment from the value on, with the mark that would prove its batch durable."""
    content = segment.read_bytes()
    if value in content:
        segment.write_bytes(content[:content.index(value)].ljust(len(content), b"\0"))
