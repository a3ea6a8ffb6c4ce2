"""Sends the same random commands to Quorate and to Redis 7.4, and compares the replies.

A round runs one of the keyspace's golden scripts, with odd arguments mixed in, until the replies of a write differ.
"""

import random
import re
import shlex
from collections import Counter
from pathlib import Path

import pytest

from tests.harness import ROOT, Cluster, User

from .dataset import SERVERS, SETUP_SERVERS, real_redis

KNOWN = Path(__file__).with_name("known-differences.txt")
SCRIPTS = ROOT / "crates/redis/keyspace/tests/scripts"
FAMILIES = "bitmaps expiry field_expiry geo hashes hyperloglog keys lists sets sort sorted_set_algebra sorted_sets stream_groups streams strings"
ODD = ["", "0", "1", "2", "-1", "-0", "+1", "01", " 1", "0.1", "1e3", "1e-7", "1e400", "inf", "-inf", "nan", "(1", "[a", "-", "+", "$", "0-0", "1-1"]
ODD += ["2147483648", "9223372036854775807", "-9223372036854775808", "18446744073709551616"]
# These depend on chance or on the server's internals, are later than 7.4, or wait.
OMITTED = re.compile(r"spop|randomkey|[sz]randmember|hrandfield|.?scan|object|memory|debug|dump|restore|config|eval.*|select|swapdb|time|touch|pfdebug"
                     r"|b[lrz].*|hget(ex|del)|hsetex|del(ex|ifeq)|xinfo|p?ttl|hp?ttl|h?p?expiretime")
UNORDERED = re.compile(r"keys|smembers|sunion|sinter|sdiff|hkeys|hvals|hgetall")

Reply = bytes | list["Reply"]


class Client:
    def __init__(self, user: User, address: str) -> None:
        self.socket = user.socket("redis", address)
        self.input = self.socket.makefile("rb")

    def run(self, commands: list[list[str]]) -> list[Reply]:
        for words in commands:
            self.socket.sendall(f"*{len(words)}\r\n".encode() + b"".join(b"$%d\r\n%s\r\n" % (len(it.encode()), it.encode()) for it in words))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        line = self.input.readline().rstrip(b"\r\n")
        assert line, "the server has closed the connection"
        kind = line[:1]
        if kind in b"*~%" and line[1:] != b"-1":
            return [kind, *(self.read() for _ in range(int(line[1:]) * (2 if kind == b"%" else 1)))]
        return kind + self.input.read(int(line[1:]) + 2)[:-2] if kind in b"$=" and line[1:] != b"-1" else line


def is_comparable(words: list[str]) -> bool:
    """Rejects commands that depend on the clock or that would take gigabytes."""
    name, options = words[0].lower(), {word.lower() for word in words[1:]}
    expires = "expire" in name or name.endswith("setex") or options & {"ex", "px"}
    is_brief = expires and any(word.lstrip("+ ").isdigit() and 0 < int(word) < (100_000 if "p" in name[:2] or "px" in options else 100) for word in words[2:])
    uses_clock = (name == "xadd" and "*" in options) or name in ("xclaim", "xautoclaim") or (name == "xpending" and len(words) > 3)
    is_huge = name in ("setbit", "setrange", "bitfield") and any(len(word) > 7 for word in words[2:])
    return not (OMITTED.fullmatch(name) or options & {"block", "ifeq", "ifne"} or is_brief or uses_clock or is_huge)


def vary(script: list[list[str]], chance: random.Random) -> list[list[str]]:
    commands = []
    for at, words in enumerate(script):
        odd, recent = list(words), [word for it in script[max(0, at - 5):at + 1] for word in it[1:]]
        place = chance.randint(1, len(odd))
        odd[place:place + chance.choice((0, 1, 1, 1))] = chance.choice(([], [chance.choice(ODD)], [chance.choice(ODD)], [chance.choice(recent or ODD)]))
        commands += [words, odd]
    return [words for words in commands if is_comparable(words)]


def compare(commands: list[list[str]], ours: list[Reply], theirs: list[Reply]) -> tuple[int, list[str]]:
    """Returns the number of equal replies, and the differences. Stops when the data may have diverged."""
    equal, differences = 0, []
    for words, *pair in zip(commands, ours, theirs, strict=True):
        a, b = (sorted(it, key=repr) if isinstance(it, list) and UNORDERED.fullmatch(words[0].lower()) else it for it in pair)
        if a == b:
            equal += 1
            continue
        differences.append(f"{shlex.join([words[0].upper(), *words[1:]])} => {a!r}, Redis: {b!r}")
        is_read = re.match(r"geo(pos|dist|hash|search$)|get(range)?$|.(rev)?range(by.*)?$|.*count$|bitpos|xread$|lpos|lcs", words[0].lower())
        if not is_read and not all(isinstance(it, bytes) and it.startswith(b"-") for it in pair):
            break
    return equal, differences


@pytest.mark.long
@pytest.mark.needs(SETUP_SERVERS)
def test_replies_differ_from_those_of_redis_only_in_known_ways(tmp_path, seed, scaled):
    known = [line for line in KNOWN.read_text().splitlines() if line and not line.startswith("#")]
    chance, equal, differences = random.Random(seed), 0, []
    with real_redis(tmp_path, program=SERVERS["redis-7.4"]) as real, Cluster(1) as cluster:
        clients = [Client(cluster.admin, cluster[1].address("redis")), Client(User(), real)]
        assert clients[0].run([["AUTH", cluster.admin.token]]) == [b"+OK"]
        for family in FAMILIES.split():
            lines = (SCRIPTS / f"{family}.txt").read_text().splitlines()
            script = [shlex.split(line[2:]) for line in lines if line.startswith("> ") and "\\" not in line and "'" not in line]
            for number in range(scaled(20)):
                for client in clients:
                    client.run([["FLUSHALL"], ["HELLO", str(2 + number % 2)]])
                commands = vary(script, chance)
                count, found = compare(commands, *(client.run(commands) for client in clients))
                equal += count
                differences += found
    kinds = {it[:600]: next((pattern for pattern in known if re.search(pattern, it)), None) for it in differences}
    print(f"{equal} equal replies; differences: {Counter(kinds.values())}")
    assert equal and all(kinds.values()), "\n".join(it for it, kind in kinds.items() if not kind)
