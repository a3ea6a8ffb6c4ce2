"""A rolling restart under load: each server in turn is told to stop (SIGTERM), ends by itself, and is started again.

    rolling_restart.py --quorate target/release/quorate [--rate 1000] [--rounds 1] [--gap-max-s 0.5]
    rolling_restart.py --quorate OLDER-BINARY --to target/release/quorate

Unmodified kazoo clients write 1,000 times a second meanwhile, or as often as this machine can, and they retry as kazoo does. Asserts
that every server stops by itself with status 0; that every write took effect once, no more and no less; that no session expired; that no
client saw an error which its retry does not hide; and that none waited longer than the limit for an acknowledged write, whichever server
it was connected to. With `--to` each server comes back as the other binary, which is a rolling upgrade: then clients of the key/value service write, hold
leases and count their calls as well, and must find what the two binaries promise together.
"""

import argparse
import os
import signal
import subprocess
import sys
import time
import uuid
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
from cluster import Record, add_arguments, alive, from_arguments, wait_until
from etcd_kill import UNKNOWN, b64
from etcd_workload import Caller, Holders, KeptAlive, Keys
from kazoo import exceptions as zke
from kazoo_failover import verify, wait_for_progress
from kazoo_workload import Counts, Creates, Load, Locks, Sessions, Transactions, Workers

# What clients missed in a pause they catch up with, up to this much: a machine that is too slow for the rate is given what it can take.
BEHIND_MAX_S = 0.25
# Writes that a client sends at once.
BURST = 5
# What kazoo raises when a connection is gone, after which clients ask again. That a session expired is not among it.
LOST = (zke.ConnectionLoss, zke.ConnectionClosedError)


class Writers(Load):
    """Clients that together write at a steady rate, and catch up after a pause. Write n of a client names the version n - 1 that it replaces: so one that
    was lost, or took effect twice, is refused or shows in the version."""

    name = "writers"

    def __init__(self, cluster, root, clients, rate):
        self.rate, self.interval = rate, clients * BURST / rate
        super().__init__(cluster, root, clients)

    def prepare(self):
        self.ids = [client.client_id[0] for client in self.clients]
        self.acknowledged = [[] for _ in self.clients]
        self.asked_again = 0
        for i, client in enumerate(self.clients):
            client.create("%s/%d" % (self.root, i), b"0")
        self.began = time.monotonic()
        self.due = [self.began + self.interval * i / len(self.clients) for i in range(len(self.clients))]

    def work(self, i, client):
        time.sleep(max(0, self.due[i] - time.monotonic()))
        path, done = "%s/%d" % (self.root, i), len(self.acknowledged[i])
        last = done + BURST
        while done < last:
            known, broken = self.write(client, path, done, last)
            if broken:
                # As an ordinary client does: it looks how far it came, and goes on from there.
                data, stat = client.retry(client.get, path)
                assert known <= stat.version <= last and int(data) == stat.version, (
                    "%s: write %d was acknowledged, and version %d holds %s" % (path, known, stat.version, data))
                known = stat.version
                self.asked_again += last - known
            self.acknowledged[i] += [time.monotonic()] * (known - done)
            done = known
        self.due[i] = max(self.due[i] + self.interval, time.monotonic() - BEHIND_MAX_S)

    @staticmethod
    def write(client, path, done, last):
        """Sends the writes up to the last one; how far they are acknowledged, and whether the connection broke."""
        broken = False
        sent = [(n, client.set_async(path, b"%d" % n, version=n - 1)) for n in range(done + 1, last + 1)]
        for n, answer in sent:
            try:
                version = answer.get(timeout=60).version
            except LOST:
                broken = True
                continue
            except zke.BadVersionError:
                assert broken, "write %d of %s was refused: an earlier one was lost, or took effect twice" % (n, path)
                continue
            # It took effect, and so did all before it, whatever was heard of them.
            assert version == n, "write %d of %s made version %d" % (n, path, version)
            done = n
        return done, broken

    def another_second(self):
        """Returns after another second's writes, however long this machine takes for them; how many it did in a second."""
        began, done = time.monotonic(), sum(map(len, self.acknowledged))
        enough = lambda: self.errors or sum(map(len, self.acknowledged)) >= done + self.rate
        wait_until("another %d writes" % self.rate, enough, 60)
        return "%.0f writes a second" % (self.rate / (time.monotonic() - began))

    def gaps(self, since):
        """The longest time without an acknowledged write of each client."""
        now = time.monotonic()
        gaps = []
        for times in self.acknowledged:
            times = [t for t in list(times) if t >= since] + [now]
            gaps.append(max((b - a for a, b in zip(times, times[1:])), default=float("inf")))
        return gaps

    def verify(self, reader):
        for i, client in enumerate(self.clients):
            assert client.client_id[0] == self.ids[i], "session %d was replaced" % i
            data, stat = reader.get("%s/%d" % (self.root, i))
            wanted = len(self.acknowledged[i])
            assert (int(data), stat.version) == (wanted, wanted), "client %d: %d writes were acknowledged, %d took effect, the last was %s" % (
                i, wanted, stat.version, data)
        count, seconds = sum(map(len, self.acknowledged)), self.acknowledged[0][-1] - self.began
        return "%d writes, %.0f a second; %d asked again" % (count, count / seconds, self.asked_again)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    add_arguments(parser)
    parser.add_argument("--to", metavar="BINARY", help="the binary that servers come back as")
    parser.add_argument("--rate", type=int, default=1000, help="writes a second")
    parser.add_argument("--rounds", type=int, default=1, help="how often every server is restarted")
    parser.add_argument("--gap-max-s", type=float, default=0.5, help="how long a client may wait for a write")
    parser.add_argument("--lease-early-s", type=float, default=0.0, help="how early the older binary may expire a lease")
    args = parser.parse_args()
    if not args.quorate:
        parser.error("servers are stopped by their process ids: say --quorate BINARY")
    record = Record()
    with from_arguments(args) as cluster:
        root = "/rolling-%s" % uuid.uuid4().hex[:8]
        writers = Writers(cluster, root, 10, args.rate)
        loads = [
            writers, Creates(cluster, root, 2), Transactions(cluster, root, 1), Counts(cluster, root, 1),
            Locks(cluster, root, 2), Sessions(cluster, root, 6),
        ]
        keys = []
        if args.to:
            older, cluster.binary = cluster.binary, os.path.abspath(args.to)
            keys = key_value_loads(cluster, older, args.lease_early_s)
        loads += keys
        wait_for_progress(loads)
        began = time.monotonic()
        for _ in range(args.rounds):
            # The leader last, so that it is handed over once and every other server was restarted before.
            leader = cluster.leader()
            for i in [i for i in cluster.ids if i != leader] + [leader]:
                kind = "the leader" if i == cluster.leader() else "a follower"
                record.case("rolling: server %d, %s, stops in order and comes back" % (i, kind), restart, cluster, i, loads, writers)
        record.case("rolling: the load goes on", writers.another_second)
        record.case("rolling: no client waited %.1f s for a write" % args.gap_max_s, gap, writers, began, args.gap_max_s)
        for load in loads:
            load.stop()
        for i in cluster.ids:
            for load in [load for load in loads if load not in keys]:
                record.case("rolling: %s afterwards, read at server %d" % (load.name, i), verify, cluster, load, i)
        for load in keys:
            record.case("rolling: %s of the key/value service afterwards" % load.name, load.check, None)
        if keys:
            record.case("rolling: the same keys everywhere", same_keys, cluster)
        for load in loads:
            load.close()
    return record.close()


class Counted(Workers):
    """Writes that count their calls, so that each takes effect once however often it is sent: by one binary's client, to servers of both."""

    name = "counted calls"

    def __init__(self, endpoints, binary):
        self.endpoints = endpoints
        self.command = [binary, "kv", "put", "--servers", ",".join(endpoints), "counted", "x"]
        self.done = self.unknown = 0
        super().__init__([Caller(endpoints)])

    def work(self, i, client):
        ran = subprocess.run(self.command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60)
        assert ran.returncode in (0, UNKNOWN), ran.stderr
        if ran.returncode == 0:
            self.done += 1
        else:
            self.unknown += 1

    def verify(self, _):
        version = int(Caller(self.endpoints, timeout=30).call("/v3/kv/range", key=b64("counted"))["kvs"][0]["version"])
        assert 0 <= version - self.done <= self.unknown, "%d done, %d of unknown outcome, %d versions" % (self.done, self.unknown, version)
        return "%d calls, %d of unknown outcome" % (self.done, self.unknown)


def key_value_loads(cluster, older, lease_early_s):
    """Clients of the key/value service; histories are judged by the binary that comes."""
    endpoints = [node["etcd"] for _, node in sorted(cluster.members().items()) if node.get("etcd")]
    if not endpoints:
        print("no load on the key/value service: the older binary has none")
        return []
    callers = lambda count: [Caller(endpoints, i) for i in range(count)]
    holders = Holders(callers(3), lease_early_s)
    return [Keys(callers(3), cluster.binary, cluster.place), KeptAlive(callers(2)), holders, Counted(endpoints, older)]


def same_keys(cluster):
    digests = lambda: {node["kv"]["digest"] for node in cluster.status().values()}
    wait_until("one state of the keys", lambda: len(digests()) == 1, 60)


def restart(cluster, i, loads, writers):
    load = writers.another_second()
    pid = cluster.pid(i)
    told = time.monotonic()
    os.kill(pid, signal.SIGTERM)
    wait_until("the end of process %d" % pid, lambda: not alive(pid), 10, 0.01)
    took = time.monotonic() - told
    wait_until("`quorate up` to tell the end of server %d" % i, lambda: last_words(cluster, i))
    # Of a server that `quorate node start` started, nobody but the kernel knows the status.
    assert "status" not in last_words(cluster, i) or "exit status: 0" in last_words(cluster, i), last_words(cluster, i)
    cluster.start(i)
    wait_for_progress(loads)
    return "stopped in %.2f s, under %s" % (took, load)


def last_words(cluster, i):
    """What `quorate up` told last of a server, if that is its end."""
    told = [line for line in cluster.tail(1000).splitlines() if line.startswith("node %d " % i)]
    return told[-1] if told and "ended" in told[-1] else ""


def gap(writers, since, gap_max_s):
    gaps = writers.gaps(since)
    note = "longest gap of each client: %s" % ", ".join("%.3f s" % g for g in gaps)
    assert max(gaps) < gap_max_s, note
    return note


if __name__ == "__main__":
    sys.exit(main())
