"""The head, the middle and the tail fail while clients write and read at every node, and the history stays linearizable."""

import functools
import random
import statistics
import time
from collections import defaultdict

import pytest

from tests.harness import faults, step, wait_until

from .chains import wait_for_chain
from .loads import ChainLoad

FAULTS = (faults.cut, faults.killed, faults.frozen, faults.partitioned, faults.stopped)


def settle(load):
    wait_for_chain(load.cluster)
    load.wait_for_progress()
    return wait_for_chain(load.cluster)


def has_written(load, nodes, since):
    return any(client.node in nodes and client.rounds[-1][0] > since for client in load.writers)


def inject(load, fault, victim, others):
    """Returns how long writes paused."""
    began = time.monotonic()
    if fault is faults.partitioned:
        # Either end of the link may leave the chain.
        with faults.partitioned(victim, others[0]):
            wait_until("a write", functools.partial(has_written, load, others, time.monotonic()))
            return load.longest_pause_s(began)
    with fault(victim):
        load.wait_for_progress(rounds=2)
        pause_s = load.longest_pause_s(began)
    assert not [error for error in load.errors if error.time > began and error.node in others]
    return pause_s


def test_a_killed_node_is_removed_before_it_counts_as_silent(cluster):
    """On a busy machine, the other reasons can come first, so there are several kills."""

    def has_noticed():
        return any("because its connections have closed" in node.log.read() for node in cluster)

    with ChainLoad(cluster, pause_s=0.05) as load:
        for number in range(6):
            line = settle(load)
            victim = line.pop(number % 3)
            inject(load, faults.killed, victim, line)
            if has_noticed():
                break
    assert has_noticed()


@pytest.mark.parametrize(("rounds", "blackouts"), [
    (5, 1), pytest.param(30, 5, marks=pytest.mark.release), pytest.param(255, 20, marks=pytest.mark.long),
])
def test_writes_resume_after_single_faults_and_blackouts(cluster, scaled, rounds, blackouts):
    """CR-3, CR-5: no acknowledged write is lost or doubled, and no read is stale."""
    pauses = defaultdict(list)
    with ChainLoad(cluster, pause_s=0.2 if rounds == len(FAULTS) else 0.01) as load:
        for number in range(scaled(rounds)):
            others, fault = settle(load), FAULTS[number % len(FAULTS)]
            victim, *others = others[number % 3 :] + others[: number % 3]
            name = fault.__name__ + (", leader of the views" if cluster.leader("views") is victim else "")
            with step(f"{victim}: {name}"):
                pauses[name].append(inject(load, fault, victim, others))
        for _ in range(scaled(blackouts)):
            settle(load)
            cluster.kill()
            cluster.start(*random.sample(cluster.voters, 3))
        settle(load)
    for name, seconds in sorted(pauses.items()):
        print(f"{name}: {len(seconds)} times, writes paused {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s")
