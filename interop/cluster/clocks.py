"""Clocks that jump: the time of day of single nodes goes forwards and back by an hour, and then all of a node's clocks go forwards, as when
a virtual machine was held and let go, while clients work.

    clocks.py --quorate target/release/quorate

Asserts that no session and no lease of a living client ends, that none is held twice or outlives its client for long, that what clients saw is
linearizable, and that nothing is lost. The nodes see the clocks through Debian's libfaketime; each node's own status shows that they moved.
"""

import argparse
import glob
import os
import signal
import sys
import time
import uuid
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
import namespaces
from cluster import Record, agree, wait_until
from etcd_workload import Caller, Holders, KeptAlive, Keys
from kazoo_basics import close, connect, ephemerals_on_expiry
from kazoo_failover import wait_for_progress
from kazoo_registers import Registers
from kazoo_workload import Counts, Creates, Locks, Sessions
from nodes import Nodes

HOUR_S = 3600
LIBRARY = "/usr/lib/*/faketime/libfaketimeMT.so.1"


class Clocks(Nodes):
    """Nodes whose clocks can be set, each by a file that the library reads again every second."""

    def __init__(self, binary):
        super().__init__(binary)
        self.checker, self.place, self.offsets = self.binary, self.dir, {}
        self.library = next(iter(glob.glob(LIBRARY)), None)
        assert self.library, "there is no %s: .ci/setup installs it" % LIBRARY

    def file(self, i):
        return os.path.join(self.dir, "n%d.clock" % i)

    def set(self, i, seconds):
        """So much ahead of everybody else's."""
        with open(self.file(i) + ".new", "w") as f:
            f.write("%+d\n" % seconds)
        os.replace(self.file(i) + ".new", self.file(i))
        self.offsets[i] = seconds

    def start_with_clocks(self, all_clocks):
        """With `all_clocks` the one that only counts forwards is set too."""
        for i in self.ids:
            self.set(i, 0)
            self.environments[i] = {
                "LD_PRELOAD": self.library, "FAKETIME_TIMESTAMP_FILE": self.file(i), "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": str(int(not all_clocks)), "NO_FAKE_STAT": "1",
            }
        self.start_all()

    def ahead(self, i):
        return self.status(i)["unix_ms"] / 1000 - time.time()


def time_of_day_jumps(cluster, pick, seconds, loads):
    i = pick()
    cluster.set(i, seconds)
    wait_until("the clock of node %d to be set" % i, lambda: abs(cluster.ahead(i) - seconds) < 60, 20)
    time.sleep(1)
    wait_for_progress(loads)
    return "node %d, %+.0f s" % (i, cluster.ahead(i))


def all_clocks_jump(cluster, pick, loads):
    i = pick()
    before = cluster.status(i)["uptime_ms"]
    cluster.set(i, cluster.offsets[i] + HOUR_S)
    wait_until("time to have passed for node %d" % i, lambda: cluster.status(i)["uptime_ms"] - before > HOUR_S * 1000, 20)
    time.sleep(1)
    wait_for_progress(loads)
    return "node %d; %d leads" % (i, cluster.leader())


def a_follower(cluster):
    leader = cluster.leader()
    return next(i for i in cluster.ids if i != leader)


def story(binary, record, what, all_clocks, faults):
    with Clocks(binary) as cluster:
        cluster.start_with_clocks(all_clocks)
        root = "/clocks-%s" % uuid.uuid4().hex[:8]
        callers = lambda count: [Caller([cluster.etcd(i) for i in cluster.ids], first) for first in range(count)]
        loads = [
            Creates(cluster, root, 2), Counts(cluster, root, 1), Locks(cluster, root, 2), Sessions(cluster, root, 4), Registers(cluster, root, 3),
            Keys(callers(3), cluster.checker, cluster.place), KeptAlive(callers(2)),
            # However far a clock that only counts is ahead at once, a second passes for leases: on real machines it is ahead because time passed.
            Holders(callers(2), early_s=1.0 if all_clocks else 0.0),
        ]
        wait_for_progress(loads)
        faults(cluster, loads)
        for load in loads:
            load.stop()
        reader = connect(cluster.hosts)
        for load in loads:
            record.case("%s: %s afterwards" % (what, load.name), load.check, reader)
        record.case("%s: the same state everywhere" % what, agree, lambda: map(cluster.status, cluster.ids))
        close(reader)
        for load in loads:
            load.close()
        if record.failed:
            for i in cluster.ids:
                print("--- node %d\n%s" % (i, cluster.log(i)[-6000:]), file=sys.stderr)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    args = parser.parse_args()
    record = Record()

    def time_of_day(cluster, loads):
        for name, pick in (("the leader's", cluster.leader), ("a follower's", lambda: a_follower(cluster))):
            i = pick()
            for how, seconds in (("forwards", HOUR_S), ("back", -HOUR_S)):
                record.case("clocks: %s time of day goes %s" % (name, how), time_of_day_jumps, cluster, lambda: i, seconds, loads)
        record.case("clocks: who is gone still expires", ephemerals_on_expiry, cluster)

    def everything(cluster, loads):
        for name, pick in (("the leader", cluster.leader), ("a follower", lambda: a_follower(cluster))):
            record.case("clocks: an hour passes for %s alone" % name, all_clocks_jump, cluster, pick, loads)

    story(args.quorate, record, "time of day", False, time_of_day)
    story(args.quorate, record, "all clocks", True, everything)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
