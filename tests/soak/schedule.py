"""Draws a schedule from a seed. A schedule is text, with the second and the event on each line:

    10.0 cut voter3 for 20
    15.0 quorate node remove voter2

Nodes are named by their place when the event happens, so a schedule still makes sense with lines left out.
"""

import random
from collections.abc import Iterator
from typing import NamedTuple

# A host is silent more often than it is killed.
HOST_FAULTS = ("cut", "cut", "frozen", "frozen", "killed", "killed", "killed", "partitioned", "one-link-cut", "full-disk", "hanging-disk")
CLOCK_ERRORS_S = (-400 * 86_400, -3600, -20, 20, 3600, 400 * 86_400)
HOSTS = ("voter1", "voter2", "voter3", "leader", "worker1", "worker2")
# `victim` has failed, `former` was removed, and `stranger` never existed.
WRONG_NODES = (*HOSTS, "victim", "victim", "former", "stranger")
APPLICATIONS = ("zookeeper", "etcd", "redis", "queue", "files", "objects", "jobs")

# What the operator means to do.
PROCEDURES = [
    ["quorate restart"],
    ["quorate restart", "quorate restart --cancel"],
    ["quorate restart --only {node}"],
    ["backup", "quorate upgrade --hold", "quorate upgrade --finish"],
    ["quorate authority rotate", "renew", "quorate authority retire"],
    ["quorate authority rotate", "renew", "quorate authority abandon"],
    ["quorate user rotate {application} --keep-old", "quorate user rotate {application} --finish"],
    ["join worker", "quorate node drain {worker} --stall-timeout 20s", "quorate node remove {worker}", "stop-removed"],
    ["join voter", "quorate node drain {voter} --stall-timeout 20s", "quorate node remove {voter}", "stop-removed"],
    ["quorate node remove {voter}", "stop-removed", "join voter"],
    ["quorate node remove victim", "join auto"],
    ["join auto --replace victim", "stop-removed"],
    ["quorate node promote {worker}", "quorate node demote {voter}"],
    ["quorate node drain {node} --no-wait", "quorate node drain {node} --cancel"],
    ["quorate node lead {voter}"],
    ["backup"],
    ["quorate redis create {name} --maxmemory 32M --shards 2", "quorate redis set {name} --maxmemory 48M", "quorate redis delete {name} --yes"],
    ["quorate redis set queue --replicas 4", "quorate redis set queue --replicas 3"],
    ["quorate user add {name} --grant etcd:/{name}/ --inherit", "quorate user grant {name} s3:{name}", "quorate user remove {name}"],
    ["quorate config set voters 3", "quorate config set replace_dead_voters 10s"],
    ["quorate config set files.dead_after_ms 10s", "quorate config set redis.replace_after_seconds 10s"],
]


class Event(NamedTuple):
    second: float
    text: str


def parse(text: str) -> list[Event]:
    events = []
    for number, line in enumerate(text.splitlines(), 1):
        if words := line.partition("#")[0].split():
            if len(words) < 2 or not words[0].replace(".", "", 1).isdigit():
                raise ValueError(f"line {number} of the schedule is not `SECOND EVENT`: {line}")
            events.append(Event(float(words[0]), " ".join(words[1:])))
    return events


def draw(seed: int, seconds: float) -> str:
    """Two operators work without knowing of each other, or of the faults."""
    lanes = (host_faults, second_faults, clock_faults, operations, operations)
    events = [event for number, lane in enumerate(lanes) for event in lane(random.Random(f"{seed} {number}"), seconds) if event.second < seconds]
    return "".join(f"{second:6.1f} {text}\n" for second, text in sorted(events))


def host_faults(dice: random.Random, seconds: float) -> Iterator[Event]:
    now = dice.uniform(0, 10)
    while now < seconds:
        duration = dice.choice((1, 5, 10, 20, 30))
        yield Event(now, f"{dice.choice(HOST_FAULTS)} {dice.choice(HOSTS)} for {duration}")
        now += duration + dice.uniform(1, 15)
        if dice.random() < 0.3:
            yield Event(now - 0.5, "check")


def second_faults(dice: random.Random, seconds: float) -> Iterator[Event]:
    now = 0.0
    while (now := now + dice.uniform(30, 120)) < seconds:
        yield Event(now, f"{dice.choice(HOST_FAULTS)} {dice.choice(HOSTS)} for {dice.choice((1, 5, 10))}")


def clock_faults(dice: random.Random, seconds: float) -> Iterator[Event]:
    now = 0.0
    while (now := now + dice.uniform(10, 80)) < seconds:
        duration = dice.choice((5, 20, 40))
        yield Event(now, f"wrong-clock {dice.choice(HOSTS)} {dice.choice(CLOCK_ERRORS_S):+d} for {duration}")
        now += duration


def operations(dice: random.Random, seconds: float) -> Iterator[Event]:
    now = 0.0
    while (now := now + dice.uniform(1, 15)) < seconds:
        meant = {"node": dice.choice(HOSTS), "voter": dice.choice(HOSTS[:4]), "worker": dice.choice(HOSTS[4:])}
        names = {"application": dice.choice(APPLICATIONS), "name": dice.choice(("shop", "blog"))}
        for step in dice.choice(PROCEDURES):
            nodes = dict.fromkeys(meant, dice.choice(WRONG_NODES)) if dice.random() < 0.2 else meant
            # A step is omitted, done once, or repeated.
            for _ in range(dice.choices((0, 1, 2), (15, 65, 20))[0]):
                yield Event(now, step.format(**nodes, **names))
                now += dice.choice((0.2, 2, 5, 8))
