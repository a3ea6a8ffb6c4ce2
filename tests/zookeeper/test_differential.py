"""The same random operations go to Apache ZooKeeper and to Quorate, and every reply, Stat, error and event is compared.

docs/reference/zookeeper.md lists the known differences. A user's certificate would be a further identity in ACLs, so the cluster is that of `quorate up`.
"""

import bisect
import random

import pytest

from tests.harness import LocalCluster, User, tools

from . import wire
from .apache import Apache
from .operations import Operations
from .outside import KAZOO_CONFIG

SESSIONS = 4


class Side:
    """The sessions at one ensemble, spread over its servers. After one of the errors in `endings`, a session moves to a new connection."""

    def __init__(self, index, hosts, endings):
        self.index, self.hosts, self.endings = index, hosts, endings
        # `owners` numbers the sessions in the order of their creation.
        self.connections, self.owners = {}, {0: 0}
        for number in range(SESSIONS):
            self.connect(number)

    def connect(self, number, **session):
        if number in self.connections:
            self.connections[number].close()
        connection = self.connections[number] = wire.Connection(User(), self.hosts[number % len(self.hosts)], **session)
        # This is well below the session's timeout.
        connection.socket.settimeout(10)
        self.owners.setdefault(connection.session, len(self.owners))

    def reattach(self, number):
        old = self.connections[number]
        self.connect(number, session=old.session, password=old.password, last_zxid=old.last_zxid)
        assert self.connections[number].session == old.session, "the session was refused"

    def ask(self, step):
        if step.name == "reattach":
            return self.reattach(step.session)
        try:
            reply = self.connections[step.session].ask(step.opcode, step.record[self.index] if isinstance(step.record, list) else step.record)
        except self.endings:
            self.reattach(step.session)
            return "closed"
        if step.name == "close":
            self.connect(step.session)
        return reply

    def events(self, number):
        """A session's events since the last call. They all arrive before the reply to a ping."""
        connection = self.connections[number]
        try:
            if len(self.hosts) > 1:
                connection.ask(wire.SYNC, wire.text("/"))
            connection.ask(wire.PING)
        except self.endings:
            self.reattach(number)
            connection.events.append("closed")
        events, connection.events = connection.events, []
        return events


class Comparison:
    """An ensemble of 3.8 now and then never answers a request: a sync, or a write after a change of quotas. Ours must always answer."""

    def __init__(self, reference, quorate):
        self.theirs, self.ours = Side(0, reference, (wire.Closed, TimeoutError)), Side(1, quorate, wire.Closed)
        # The pairs of zxids that stand for the same transaction, in order.
        self.zxid_pairs = [(0, 0)]
        self.closed_alone = 0

    def have_same_rank(self, *pair):
        at = bisect.bisect(self.zxid_pairs, pair)
        if self.zxid_pairs[at - 1] == pair:
            return True
        self.zxid_pairs.insert(at, pair)
        return all(list(zxids) == sorted(set(zxids)) for zxids in zip(*self.zxid_pairs[max(at - 1, 0) : at + 2]))

    def are_same(self, theirs, ours):
        if isinstance(theirs, dict) and isinstance(ours, dict):
            return (all(self.have_same_rank(theirs[it], ours[it]) for it in ("czxid", "mzxid", "pzxid"))
                    and all(theirs[it] == ours[it] for it in ("version", "cversion", "aversion", "length", "children"))
                    and self.theirs.owners[theirs["owner"]] == self.ours.owners[ours["owner"]]
                    and all(abs(theirs[it] - ours[it]) < 60_000 for it in ("ctime", "mtime")))
        if isinstance(theirs, list | tuple) and isinstance(ours, list | tuple):
            return len(theirs) == len(ours) and all(map(self.are_same, theirs, ours))
        return theirs == ours

    def compare_events(self, step, context):
        for number in range(SESSIONS):
            theirs, ours = self.theirs.events(number), self.ours.events(number)
            if "closed" in theirs and "closed" not in ours:
                self.ours.reattach(number)
                self.closed_alone += 1
                assert self.closed_alone <= 5, "the reference ends too many connections"
            else:
                order = sorted if step.name == "close" else list
                assert order(ours) == order(theirs), context

    def run(self, seed, count):
        """Returns how many operations were compared."""
        is_ensemble, steps = len(self.ours.hosts) > 1, []
        operations = Operations(random.Random(seed), f"/d{seed}/s", SESSIONS, self.zxid_pairs, hidden=seed % 2 == 0, ensemble=is_ensemble)
        while len(steps) < count:
            steps.append(step := operations.next())
            theirs, ours = self.theirs.ask(step), self.ours.ask(step)
            if is_ensemble and theirs == "closed" != ours:
                break  # The request may have taken effect, so later replies cannot be compared.
            context = "\n".join([f"seed {seed}, operation {len(steps)}:", *map(str, steps[-8:])])
            assert self.are_same(theirs, ours), f"{context}\nZooKeeper: {theirs}\nQuorate:   {ours}"
            self.compare_events(step, context)
        for side in (self.theirs, self.ours):
            for connection in side.connections.values():
                with connection:
                    connection.ask(wire.CLOSE_SESSION)
        return len(steps)


@pytest.mark.long
@pytest.mark.needs(tools.ZKCLI)
@pytest.mark.parametrize(("servers", "seeds", "count"), [(1, 45, 2000), (3, 10, 1000)])
def test_random_operations_get_zookeepers_replies(seed, scaled, servers, seeds, count):
    with Apache(servers) as apache, LocalCluster(config=KAZOO_CONFIG) as cluster:
        ours = cluster.addresses("zookeeper").split(",")[-servers:]
        compared = sum(Comparison(apache.hosts, ours).run(seed + turn, count) for turn in range(scaled(seeds)))
    assert compared >= scaled(seeds) * count / 2, "the reference has ended too many seeds early"
