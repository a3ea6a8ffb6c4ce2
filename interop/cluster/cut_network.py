"""The leader's host is cut off the network, and joined to it again, with clients on both sides of the cut.

    cut_network.py --quorate target/release/quorate

Three nodes on three hosts, which are network namespaces of this test's own on a bridge of its own. Asserts that the others go on; that on
the leader's side no write is acknowledged and no linearizable read answered with something old; that sessions and leases end or live on as
promised; that after the cut all is as before, by itself, with nothing lost. Then two hosts lose each other while both hear the third.
Needs `ip` and `unshare`: as root, or where users may make namespaces.
"""

import argparse
import contextlib
import os
import sys
import time
import uuid
from pathlib import Path

from kazoo.client import KazooState

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
import namespaces
from cluster import Record, agree, srvr_mode, wait_until
from etcd_workload import Caller, Holders, Keys
from kazoo_basics import close, connect
from kazoo_failover import wait_for_progress
from kazoo_registers import Registers
from kazoo_workload import Counts, Creates, Locks, Sessions
from nodes import Nodes

SESSION_S = 4.0
LINEARIZABLE = [("quorate", "linearizable")]


class Spread(Nodes):
    """Nodes with a host each. The lonely one is to be cut off."""

    def __init__(self, binary, network):
        super().__init__(binary, keys='member_secret_file = "members.secret"\n')
        self.checker, self.place = self.binary, self.dir
        self.network, self.lonely = network, None
        with open(os.path.join(self.dir, "members.secret"), "wb") as f:
            f.write(os.urandom(32))

    def address(self, base, i):
        return "%s:%d" % (self.network.address(i), base)

    def start(self, i):
        with self.network.at(i):
            super().start(i)


class Linearizable(Registers):
    """Every other client is beside the lonely server; all reads are to be linearizable."""

    def connect(self, i, timeout):
        with self.cluster.network.at(self.cluster.lonely) if i % 2 else contextlib.nullcontext():
            return connect(self.cluster.hosts, timeout, auth_data=LINEARIZABLE)

    def read(self, i, client, key):
        self.look(i, client, key, "linearizable", client.get)


class Beside(Caller):
    """A client of the key/value service beside the lonely server."""

    def __init__(self, cluster, first):
        super().__init__([cluster.etcd(i) for i in cluster.ids], first)
        self.cluster = cluster

    def call(self, path, **body):
        with self.cluster.network.at(self.cluster.lonely):
            return super().call(path, **body)


class Side:
    """Two clients beside the leader, which reach nobody else while it is cut off: one whose session is shorter than that, one whose is longer."""

    def __init__(self, cluster, root):
        self.cluster, self.root, self.lost = cluster, root, False
        with cluster.network.at(cluster.lonely):
            self.brief = connect(cluster.hosts, SESSION_S)
            self.patient = connect(cluster.hosts, 40.0)
            self.reader = connect(cluster.host(cluster.lonely), 40.0, auth_data=LINEARIZABLE)
        self.ids = [client.client_id[0] for client in (self.brief, self.patient)]
        self.brief.add_listener(self.hear)
        self.brief.create(root + "/brief", b"", ephemeral=True)
        self.patient.create(root + "/patient", b"", ephemeral=True)
        self.patient.create(root + "/value", b"old")

    def hear(self, state):
        self.lost = self.lost or state == KazooState.LOST

    def close(self):
        for client in (self.brief, self.patient, self.reader):
            close(client)


def others_go_on(cluster, loads):
    began = time.monotonic()
    cluster.network.cut(cluster.lonely)
    others = [i for i in cluster.ids if i != cluster.lonely]
    leader = cluster.leader(others)
    elected = time.monotonic() - began
    wait_for_progress(loads)
    return "server %d was cut off; %d led after %.1f s, every client had gone on after %.1f s" % (
        cluster.lonely, leader, elected, time.monotonic() - began)


def nothing_old_is_told(cluster, side, outside):
    outside.set(side.root + "/value", b"new")
    written, read = side.patient.set_async(side.root + "/value", b"lost?"), side.reader.get_async(side.root + "/value")
    time.sleep(1.5)
    with cluster.network.at(cluster.lonely):
        # The others can elect a leader well before this one's election timeout makes it step down.
        wait_until("the lonely server to step down", lambda: srvr_mode(cluster.host(cluster.lonely)) != "leader", 5)
        said = cluster.quorate("status", "--servers", cluster.admin(cluster.lonely), expect=(1,))
    for what, asked in (("write was acknowledged", written), ("linearizable read was answered", read)):
        assert not asked.ready() or asked.exception is not None, "a %s without a majority: %r" % (what, asked.value)
    assert "no leader" in said, "its status does not say that nobody leads: %s" % said


def sessions_end_as_promised(side, outside, cut_at):
    wait_until("the end of the brief session", lambda: not outside.exists(side.root + "/brief"), 30)
    took = time.monotonic() - cut_at
    assert took > SESSION_S / 2, "it ended after %.1f s, with a timeout of %.0f s" % (took, SESSION_S)
    assert outside.exists(side.root + "/patient"), "a session of 40 s ended after %.1f s" % took
    return "the one of %.0f s after %.1f s, the one of 40 s lives" % (SESSION_S, took)


def all_is_as_before(cluster, side, loads):
    began = time.monotonic()
    cluster.network.heal(cluster.lonely)
    wait_until("the lonely server to serve", lambda: srvr_mode(cluster.host(cluster.lonely)) in ("follower", "leader"), 30)
    served = time.monotonic() - began
    wait_for_progress(loads)
    wait_until("the brief client to be told that its session is over", lambda: side.lost, 30)
    assert side.patient.retry(side.patient.exists, side.root + "/patient").ephemeralOwner == side.ids[1] == side.patient.client_id[0]
    return "it served after %.1f s" % served


def two_lose_each_other(cluster, loads):
    leader = cluster.leader()
    follower = next(i for i in cluster.ids if i != leader)
    cluster.network.part(leader, follower)
    try:
        for _ in range(3):
            time.sleep(1)
            wait_for_progress(loads)
    finally:
        cluster.network.join(leader, follower)
    wait_for_progress(loads)
    return "%d, which led, and %d; %d leads" % (leader, follower, cluster.leader())


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    args = parser.parse_args()
    record = Record()
    network = namespaces.Network((1, 2, 3))
    with Spread(args.quorate, network) as cluster:
        cluster.start_all()
        cluster.lonely = cluster.leader()
        root = "/cut-%s" % uuid.uuid4().hex[:8]
        outside = connect([cluster.host(i) for i in cluster.ids if i != cluster.lonely], 20.0)
        outside.create(root)
        side = Side(cluster, root)
        endpoints = [cluster.etcd(i) for i in cluster.ids]
        callers = lambda: [Caller(endpoints, 0), Beside(cluster, 1), Caller(endpoints, 2), Beside(cluster, cluster.lonely - 1)]
        loads = [Creates(cluster, root, 2), Counts(cluster, root, 1), Locks(cluster, root, 2), Sessions(cluster, root, 4)]
        mixed = [Linearizable(cluster, root, 4, 40.0), Keys(callers(), cluster.checker, cluster.place), Holders(callers())]
        wait_for_progress(loads + mixed)
        cut_at = time.monotonic()
        record.case("cut: with the leader cut off the others go on", others_go_on, cluster, loads)
        record.case("cut: on its side nothing is acknowledged, nothing old told", nothing_old_is_told, cluster, side, outside)
        record.case("cut: sessions on its side end as promised", sessions_end_as_promised, side, outside, cut_at)
        record.case("cut: joined again, all is as before", all_is_as_before, cluster, side, loads + mixed)
        record.case("cut: two servers lose each other, and both hear the third", two_lose_each_other, cluster, loads + mixed)
        for load in loads + mixed:
            load.stop()
        for load in loads + mixed:
            record.case("cut: %s afterwards" % load.name, load.check, outside)
        record.case("cut: the same state everywhere", agree, lambda: map(cluster.status, cluster.ids))
        if record.failed:
            for i in cluster.ids:
                print("--- node %d\n%s" % (i, cluster.log(i)[-6000:]), file=sys.stderr)
        for load in [*loads, *mixed, side]:
            load.close()
        close(outside)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
