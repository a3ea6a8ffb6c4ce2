"""The same random operations, seed by seed, to ZooKeeper and to Quorate; every reply, Stat, error and event is compared.

    differential.py --reference HOSTS --quorate HOSTS [--seeds 20] [--seed 1] [--ops 2000]

Each seed works below a path of its own, with several sessions, which are spread over as many servers of each side as the reference
names. After each operation every session is pinged (and syncs before, where there are several servers), so that all events of the
operation are there. zxids are compared by rank: what two znodes share
on one side they share on the other, and their order is the same. The first difference of a seed is printed with
what led to it, and ends that seed. What is known to differ, and why, is in docs/using/zookeeper.md.
"""

import argparse
import bisect
import random
import sys
import time

import zkwire as zk
from operations import Operations

SESSIONS = 4
# Connections that the reference alone may end in one seed.
CLOSED_ALONE_MAX = 5


class Ranks:
    """Pairs of zxids that must stand for the same transaction."""

    def __init__(self):
        self.forth, self.back, self.ours = {0: 0}, {0: 0}, [(0, 0)]

    def same(self, theirs, ours):
        if theirs in self.forth or ours in self.back:
            return self.forth.get(theirs) == ours
        at = bisect.bisect(self.ours, (theirs, ours))
        if not all(ours > other for _, other in self.ours[at - 1:at]) or not all(ours < other for _, other in self.ours[at:at + 1]):
            return False
        self.ours.insert(at, (theirs, ours))
        self.forth[theirs], self.back[ours] = ours, theirs
        return True


class Side:
    """The sessions on one server."""

    def __init__(self, hosts):
        self.hosts = hosts
        self.connections = [zk.Connection(self.host(number)) for number in range(SESSIONS)]
        self.owners = {0: None}
        for number, connection in enumerate(self.connections):
            self.owners[connection.session] = number
        self.opened = SESSIONS

    def host(self, number):
        """The server of a session."""
        return self.hosts[number % len(self.hosts)]

    def replace(self, number):
        """A new session in place of an old one."""
        self.connections[number].close()
        self.connections[number] = connection = zk.Connection(self.host(number))
        self.owners[connection.session] = self.opened
        self.opened += 1

    def reattach(self, number):
        """The same session on a new connection."""
        old = self.connections[number]
        old.close()
        new = zk.Connection(self.host(number), 30_000, old.session, old.password, old.last_zxid)
        assert new.session == old.session, "the session was refused"
        self.connections[number] = new

    def run(self, step):
        """What one step came to, and what every session was told."""
        connection = self.connections[step.session]
        try:
            if step.kind == "close":
                reply = connection.ask(zk.CLOSE_SESSION)
                self.replace(step.session)
            elif step.kind == "reattach":
                self.reattach(step.session)
                reply = ("ok",)
            else:
                reply = connection.ask(step.opcode, step.record(self))
        except zk.Closed:
            reply = ("closed",)
            self.reattach(step.session)
        return reply, [self.told(number) for number in range(SESSIONS)]

    def told(self, number):
        """What a session was told meanwhile. One whose connection has ended goes on with another."""
        connection = self.connections[number]
        try:
            if len(self.hosts) > 1:
                connection.ask(zk.SYNC, zk.text("/"))
            connection.ask(zk.PING)
            return connection.events
        except zk.Closed:
            self.reattach(number)
            return connection.events + ["closed"]
        finally:
            connection.events = []


class Comparison:
    def __init__(self, reference, quorate):
        self.sides = (Side(reference), Side(quorate))
        self.ranks = Ranks()
        self.closed_alone = 0

    def same(self, theirs, ours):
        """Whether two answers say the same."""
        if isinstance(theirs, dict) and isinstance(ours, dict):
            return self.same_stat(theirs, ours)
        if isinstance(theirs, (list, tuple)) and isinstance(ours, (list, tuple)):
            return len(theirs) == len(ours) and all(self.same(a, b) for a, b in zip(theirs, ours))
        return theirs == ours

    def same_stat(self, theirs, ours):
        zxids = all(self.ranks.same(theirs[z], ours[z]) for z in ("czxid", "mzxid", "pzxid"))
        numbers = all(theirs[n] == ours[n] for n in ("version", "cversion", "aversion", "length", "children"))
        owner = self.sides[0].owners.get(theirs["owner"], "?") == self.sides[1].owners.get(ours["owner"], "??")
        times = all(abs(theirs[t] - ours[t]) < 60_000 for t in ("ctime", "mtime"))
        return zxids and numbers and owner and times

    def run(self, step):
        """None, or how the sides differ."""
        (theirs, their_events), (ours, our_events) = (side.run(step) for side in self.sides)
        self.follow_closing(their_events, our_events)
        if step.kind == "close":
            their_events, our_events = ([sorted(e) for e in events] for events in (their_events, our_events))
        if not self.same(theirs, ours):
            return theirs, ours, None
        if their_events != our_events:
            return their_events, our_events, None
        return None

    def follow_closing(self, theirs, ours):
        """An ensemble of 3.8 now and then never answers one session (a sync, or a write after a change of quotas): its connection ends
        after ten seconds. Ours ends too then, and what the session was told in that moment is left out."""
        for number in range(SESSIONS):
            if "closed" in theirs[number] and "closed" not in ours[number]:
                self.sides[1].reattach(number)
                theirs[number] = ours[number] = []
                self.closed_alone += 1

    def zxid_pairs(self):
        return self.ranks.ours

    def close(self):
        for side in self.sides:
            for connection in side.connections:
                connection.ask(zk.CLOSE_SESSION)
                connection.close()


def run_seed(seed, ops, args):
    reference, quorate = args.reference.split(","), args.quorate.split(",")
    comparison = Comparison(reference, quorate[-len(reference):])
    root = "/d%d-%d/s" % (args.run, seed)
    ensemble = len(reference) > 1
    operations = Operations(random.Random(seed), root, SESSIONS, comparison, hidden=seed % 2 == 0, ensemble=ensemble)
    history = []
    for _ in range(ops):
        step = operations.next()
        history.append(step)
        difference = comparison.run(step)
        if difference and ensemble and difference[0] == ("closed",):
            # See follow_closing(). The request may or may not have taken effect, so later replies cannot be compared.
            print("seed %d ends at operation %d, which the reference did not answer" % (seed, len(history)))
            break
        if difference:
            print("seed %d, operation %d differs" % (seed, len(history)))
            for earlier in history[-args.context:]:
                print("   %s" % earlier)
            print("   reference: %r\n   quorate:   %r" % difference[:2], flush=True)
            comparison.close()
            return len(history), False
    comparison.close()
    # Now and then is not often: else something is wrong.
    closed = comparison.closed_alone
    if closed:
        print("seed %d: the reference alone ended %d connections" % (seed, closed))
    return len(history), closed <= CLOSED_ALONE_MAX


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--reference", required=True)
    parser.add_argument("--quorate", required=True, help="as many of these, the last ones, as there are of the reference")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--ops", type=int, default=2000)
    parser.add_argument("--context", type=int, default=8, help="how many operations before a difference are shown")
    args = parser.parse_args()
    args.run = int(time.time())
    began, total, failed = time.monotonic(), 0, 0
    for seed in range(args.seed, args.seed + args.seeds):
        count, same = run_seed(seed, args.ops, args)
        total, failed = total + count, failed + (not same)
    print("%d operations in %.0f s" % (total, time.monotonic() - began))
    if not failed and total < args.seeds * args.ops / 2:
        sys.exit("the reference ended too many seeds early")
    print("%d passed, %d failed" % (args.seeds - failed, failed), flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
