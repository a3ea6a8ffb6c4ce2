"""What p99 becomes at half the maximum rate, on three nodes with a million znodes, while something large happens to them.

    under_load.py --quorate target/release/quorate [--znodes 1000000] [--rounds 3] [--ratio-max 2] [--events snapshot,log,...]

- `snapshot`: every node takes one, at the same time;
- `log`: a follower that was killed comes back, and the leader's log still has all that it missed;
- `state`: likewise, but the log no longer reaches back so far, so it is sent a snapshot;
- `sessions`, `watches`: one node has 10,000 of them.

The load is an open loop. Runs without and with the event alternate, and their medians are compared. A run is as long as the event
takes under that load, so that its p99 is not that of a quiet time before and after.
"""

import argparse
import json
import statistics
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import zkwire as zk
from cluster import QuorateCluster, Record, wait_until
from million import fill

CLIENTS = 100
WARMUP_S = 2
# The first run with an event, which shows how long it takes.
TRIAL_S = 15
# The p99 of a run of a few seconds varies by half, so a short event gets as many rounds as fit into this time.
MEASURED_S = 30
# How long clients write as fast as they can while a follower is dead.
MISSED_S = 3
# Sessions or watches on one node, and for how long they are looked at.
CROWD, CROWD_S = 10_000, 10


class Event:
    """Something that happens to a cluster; the load's clients are at `hosts`, also in runs without it."""

    def __init__(self, cluster):
        self.cluster, self.hosts, self.size = cluster, cluster.hosts, ""

    def prepare(self):
        """Before a run with it."""

    def happen(self):
        """While that run is measured; returns when it is over."""

    def clear(self):
        """After that run."""


class Snapshots(Event):
    def happen(self):
        self.size = "a snapshot of %d MB" % take_snapshots(self.cluster, self.cluster.ids)


class Return(Event):
    """A follower comes back. No client is connected to it, whether it is there or not."""

    def __init__(self, cluster, by_snapshot):
        super().__init__(cluster)
        self.by_snapshot = by_snapshot
        self.choose()

    def choose(self):
        self.leader = self.cluster.leader()
        self.follower = next(i for i in self.cluster.ids if i != self.leader)
        self.others = [i for i in self.cluster.ids if i != self.follower]
        self.hosts = [self.cluster.host(i) for i in self.others]

    def prepare(self):
        self.choose()
        if not self.by_snapshot:
            # None is due soon after it, so the log is kept.
            take_snapshots(self.cluster, self.cluster.ids)
        self.had = log(self.cluster, self.follower)["last"]
        written = ask(self.cluster, self.leader, "/status")["log_bytes"]
        self.cluster.kill(self.follower)
        bench(self, MISSED_S)
        megabytes = (ask(self.cluster, self.leader, "/status")["log_bytes"] - written) / 1e6
        self.size = "%d entries missed, %d MB of log" % (log(self.cluster, self.leader)["last"] - self.had, megabytes)
        if self.by_snapshot:
            self.size += ", sent as a snapshot of %d MB" % take_snapshots(self.cluster, self.others)
        self.check_way()

    def happen(self):
        self.cluster.start(self.follower)
        wait_until("node %d having caught up" % self.follower, self.has_caught_up, 120)
        self.check_way()

    def has_caught_up(self):
        """It has what the leader had a moment ago."""
        applied = log(self.cluster, self.leader)["applied"]
        time.sleep(0.05)
        return log(self.cluster, self.follower)["applied"] >= applied

    def check_way(self):
        """The leader's log begins after `base`."""
        base = log(self.cluster, self.leader)["base"]
        assert (base > self.had) == self.by_snapshot, "the leader's log begins after %d, the follower had %d" % (base, self.had)


class Crowd(Event):
    def happen(self):
        time.sleep(CROWD_S)


class Sessions(Crowd):
    """Each reads once in ten seconds."""

    def prepare(self):
        self.size = "%d sessions" % CROWD
        command = [self.cluster.binary, "bench", "zk", "--servers", self.hosts[0], "--clients", str(CROWD), "--rate", str(CROWD // 10)]
        command += ["--reads", "100", "--keys", "1", "--warmup", "0", "--seconds", str(WARMUP_S + TRIAL_S + 5)]
        self.crowd = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        node = self.cluster.ids[0]
        wait_until("%d sessions" % CROWD, lambda: ask(self.cluster, node, "/status")["connections"] >= CROWD, 60)

    def clear(self):
        # It closes them: sessions that expire would be a load on the next run.
        assert self.crowd.wait(120) == 0, "some of the sessions met errors"


class Watches(Crowd):
    """One client waits for znodes that nobody creates."""

    def prepare(self):
        self.size = "%d watches" % CROWD
        self.client = zk.Connection(self.hosts[0])
        for number in range(CROWD):
            self.client.ask(zk.EXISTS, zk.text("/unborn-%d" % number) + zk.flag(True))

    def clear(self):
        self.client.ask(zk.CLOSE_SESSION)
        self.client.close()


EVENTS = {
    "snapshot": Snapshots,
    "log": lambda cluster: Return(cluster, by_snapshot=False),
    "state": lambda cluster: Return(cluster, by_snapshot=True),
    "sessions": Sessions,
    "watches": Watches,
}


def ask(cluster, i, path, method="GET"):
    """One request at a node's admin port."""
    request = urllib.request.Request("http://%s%s" % (cluster.members()[i]["admin"], path), method=method)
    with urllib.request.urlopen(request, timeout=300) as answer:
        return json.load(answer)


def log(cluster, i):
    """How the log of the znodes' group is on a node."""
    return next(group for group in ask(cluster, i, "/status")["groups"] if group["name"] == "coordination")


def take_snapshots(cluster, ids):
    """One on each of these nodes, at the same time; megabytes of the largest."""
    with ThreadPoolExecutor(len(ids)) as pool:
        taken = pool.map(lambda i: ask(cluster, i, "/commands/snapshot", "POST")["snapshot_size"], ids)
        return max(taken) / 1e6


def bench(event, seconds, *more):
    """One run of `quorate bench zk`, as it reports it."""
    command = [event.cluster.binary, "bench", "zk", "--servers", ",".join(event.hosts), "--clients", str(CLIENTS)]
    command += ["--seconds", str(seconds), "--warmup", str(WARMUP_S), "--json", *more]
    done = subprocess.run(command, capture_output=True, text=True, timeout=seconds + 60)
    assert done.returncode == 0, "bench failed: %s%s" % (done.stdout, done.stderr)
    return json.loads(done.stdout.splitlines()[-1])


def bench_with(event, seconds, *more):
    """The same while the event happens, from the end of the warm-up on; and how long that took."""
    def happen():
        time.sleep(WARMUP_S)
        began = time.monotonic()
        event.happen()
        return time.monotonic() - began

    event.prepare()
    with ThreadPoolExecutor(1) as pool:
        happening = pool.submit(happen)
        result = bench(event, seconds, *more)
        took = happening.result()
    event.clear()
    return result, took


def compare(cluster, args, name):
    event = EVENTS[name](cluster)
    most = bench(event, 10)["operations_per_second"]
    rate = ["--rate", str(int(most / 2))]
    _, took = bench_with(event, TRIAL_S, *rate)
    seconds = max(3, round(took))
    p99, times = {False: [], True: []}, []
    for with_it in (False, True) * max(args.rounds, MEASURED_S // seconds):
        result, took = bench_with(event, seconds, *rate) if with_it else (bench(event, seconds, *rate), None)
        p99[with_it].append(result["p99_ms"])
        times += [took] if with_it else []
        print("      %-8s %s: %.0f writes/s, p50 %.2f ms, p99 %.2f ms, longest %.0f ms%s" % (
            name, "with   " if with_it else "without", result["operations_per_second"], result["p50_ms"], result["p99_ms"],
            result["max_ms"], "; %s, %.1f s" % (event.size, took) if with_it else ""), flush=True)
    without, with_one = statistics.median(p99[False]), statistics.median(p99[True])
    note = "%s, %.1f s; at %d of %d writes/s p99 %.2f ms without, %.2f ms with: %.2f times" % (
        event.size, statistics.median(times), most / 2, most, without, with_one, with_one / without)
    assert with_one <= args.ratio_max * without, note
    return note


def prepare(cluster, args):
    fill(cluster, args.znodes)
    wait_until("all nodes having all of it", lambda: len({n["znodes"] for n in cluster.status().values()}) == 1)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--znodes", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--ratio-max", type=float, default=2.0)
    parser.add_argument("--events", default=",".join(EVENTS), help="which, with commas between them (default: all)")
    args = parser.parse_args()
    record = Record()
    with QuorateCluster(args.quorate) as cluster:
        record.case("%d znodes" % args.znodes, prepare, cluster, args)
        for name in args.events.split(","):
            record.case("under load: %s" % name, compare, cluster, args, name)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
