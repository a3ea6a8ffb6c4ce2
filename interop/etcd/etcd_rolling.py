"""A rolling restart under etcd's own client: nodes that stop say so before (HTTP/2's GOAWAY), so that no write ends in an error.

    etcd_rolling.py --quorate target/release/quorate --writers target/interop-clients/etcd-newest/writers [--rounds 2]

The client is the newest etcd's, in Go, built by `.ci/setup-clients etcd-newest`; it never repeats a write that may have been taken. Each node in turn is told to
stop (SIGTERM) and started again, the leader last. Asserts that every write was acknowledged and took effect once. Ends with `N passed, M failed`.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster, Record, alive, wait_until
from etcd_kill import Gateway, b64

# So long writers work between two restarts.
WORK_S = 1.0


def restart(cluster, i):
    pid = cluster.pid(i)
    os.kill(pid, signal.SIGTERM)
    wait_until("the end of process %d" % pid, lambda: not alive(pid), 10, 0.01)
    cluster.start(i)
    wait_until("every node serving", cluster.serving)
    time.sleep(WORK_S)


def judge(cluster, told):
    counts, errors = told["acknowledged"], told["errors"]
    assert not errors, "%d of %d writes: %s" % (len(errors), sum(counts) + len(errors), sorted(set(errors)))
    gateway = Gateway(cluster.members()[1]["etcd"])
    for writer, count in enumerate(counts):
        found = gateway.call("/v3/kv/range", {"key": b64("rolling/%d" % writer)})["kvs"][0]
        assert int(found["version"]) == count, "writer %d: %d acknowledged, %s took effect" % (writer, count, found["version"])
    return "%d writes" % sum(counts)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--writers", required=True, metavar="BINARY")
    parser.add_argument("--rounds", type=int, default=2, help="how often every node is restarted")
    args = parser.parse_args()
    record = Record()
    with QuorateCluster(args.quorate) as cluster:
        endpoints = ",".join(cluster.members()[i]["etcd"] for i in cluster.ids)
        writers = subprocess.Popen([args.writers, endpoints], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        time.sleep(WORK_S)
        for _ in range(args.rounds):
            leader = cluster.leader()
            for i in [i for i in cluster.ids if i != leader] + [leader]:
                record.case("rolling: node %d stops in order and comes back" % i, restart, cluster, i)
        told, _ = writers.communicate()
        record.case("rolling: no write of etcd's client ended in an error", judge, cluster, json.loads(told))
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
