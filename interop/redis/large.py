"""Writes a value that is larger than a log entry, while another client writes and a replica is killed.

    large.py --quorate target/release/quorate [--mib 512]

Ends with `N passed, M failed`.
"""

import argparse
import random
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
from dataset import QuorateCluster, Record, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

MIB = 1 << 20


def connect(cluster: QuorateCluster, node: int) -> Any:
    host, port = cluster.members()[node]["redis"].rsplit(":", 1)
    return redis.Redis(host, int(port), socket_timeout=300, retry=Retry(NoBackoff(), 0))


def other_writes_pass_and_no_replica_leaves(cluster: QuorateCluster, value: bytes) -> str:
    listeners = [connect(cluster, node).pubsub() for node in cluster.ids]
    for listener in listeners:
        listener.subscribe("news")
    other, writes = connect(cluster, 2), 0
    with ThreadPoolExecutor() as pool:
        large = pool.submit(connect(cluster, 2).set, "large", value)
        while not large.done():
            writes = other.incr("writes")
        assert large.result()
    assert all(connect(cluster, node).get("large") == value for node in cluster.ids)
    assert other.publish("news", "") == len(listeners)
    assert other.delete("large")
    return f"{writes} other writes"


def a_transaction_survives_the_death_of_the_head(cluster: QuorateCluster, value: bytes) -> None:
    head = next(node for node in cluster.ids if connect(cluster, node).role()[0] == b"master")
    writer, reader = (connect(cluster, node) for node in cluster.ids if node != head)
    start = int(reader.info("replication")["master_repl_offset"])
    with ThreadPoolExecutor() as pool:
        replies = pool.submit(writer.pipeline().append("once", value).incr("count").execute)
        wait_until("the first pieces", lambda: replies.done() or reader.info("replication")["master_repl_offset"] > start + 8, 100, 0.02)
        assert not replies.done(), replies.result()
        cluster.kill(head)
        assert replies.result() == [len(value), 1]
    assert reader.get("once") == value


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--mib", type=int, default=64)
    args, record = parser.parse_args(), Record()
    value = random.randbytes(MIB - 1) * args.mib
    with tempfile.TemporaryDirectory() as place:
        config = Path(place, "config.toml")
        config.write_text(f"[budget.redis]\nmemory_bytes = {max(args.mib * 24, 4_800) * MIB}\n")
        with QuorateCluster(args.quorate, config=str(config)) as cluster:
            for node in cluster.ids:
                connect(cluster, node).incr("started")
            for case, data in ((other_writes_pass_and_no_replica_leaves, value), (a_transaction_survives_the_death_of_the_head, value[:60 * MIB])):
                record.case(case.__name__.replace("_", " "), case, cluster, data)
    return int(record.close())


sys.exit(main())
