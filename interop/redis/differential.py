"""Sends the same random commands to Quorate and to Redis 7.4, and compares the replies.

    differential.py --quorate target/release/quorate [--seed 1] [--rounds 20]

A round runs one of the keyspace's golden scripts, with odd arguments mixed in, until the replies of a write differ.
The run fails on any difference that known-differences.txt does not list. Ends with `N passed, M failed`.
"""

import argparse
import random
import re
import shlex
import socket
import sys
import tempfile
from collections import Counter
from pathlib import Path

from dataset import QuorateCluster, other_servers, real_redis

HERE = Path(__file__).resolve().parent
SCRIPTS = HERE.parents[1] / "crates/redis/keyspace/tests/scripts"
FAMILIES = "bitmaps expiry field_expiry geo hashes hyperloglog keys lists sets sort sorted_set_algebra sorted_sets stream_groups streams strings"
ODD = ["", "0", "1", "2", "-1", "-0", "+1", "01", " 1", "0.1", "1e3", "1e-7", "1e400", "inf", "-inf", "nan", "(1", "[a", "-", "+", "$", "0-0", "1-1"]
ODD += ["2147483648", "9223372036854775807", "-9223372036854775808", "18446744073709551616"]
# These depend on chance or on the server's internals, are later than 7.4, or wait.
OMITTED = re.compile(r"spop|randomkey|[sz]randmember|hrandfield|.?scan|object|memory|debug|dump|restore|config|eval.*|select|swapdb|time|touch|pfdebug"
                     r"|b[lrz].*|hget(ex|del)|hsetex|del(ex|ifeq)|xinfo|p?ttl|hp?ttl|h?p?expiretime")
UNORDERED = re.compile(r"keys|smembers|sunion|sinter|sdiff|hkeys|hvals|hgetall")

Reply = bytes | list["Reply"]


class Client:
    def __init__(self, address: str) -> None:
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=60)
        self.input = self.socket.makefile("rb")

    def run(self, commands: list[list[str]]) -> list[Reply]:
        for words in commands:
            self.socket.sendall(f"*{len(words)}\r\n".encode() + b"".join(b"$%d\r\n%s\r\n" % (len(it.encode()), it.encode()) for it in words))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        line = self.input.readline().rstrip(b"\r\n")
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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=20, help="for each script")
    args = parser.parse_args()
    known = [line for line in (HERE / "known-differences.txt").read_text().splitlines() if line and not line.startswith("#")]
    chance, passed, seen, unknown = random.Random(args.seed), 0, Counter[str](), set()
    with tempfile.TemporaryDirectory() as place, real_redis(Path(place), program=other_servers()["redis-7.4"]) as real, QuorateCluster(args.quorate, 1) as cluster:
        clients = [Client(cluster.members()[1]["redis"]), Client(real)]
        for family in FAMILIES.split():
            lines = (SCRIPTS / f"{family}.txt").read_text().splitlines()
            script = [shlex.split(line[2:]) for line in lines if line.startswith("> ") and "\\" not in line and "'" not in line]
            for number in range(args.rounds):
                for client in clients:
                    client.run([["FLUSHALL"], ["HELLO", str(2 + number % 2)]])
                commands = vary(script, chance)
                equal, differences = compare(commands, *(client.run(commands) for client in clients))
                passed += equal
                for difference in differences:
                    pattern = next((it for it in known if re.search(it, difference)), None)
                    seen.update([pattern] if pattern else [])
                    unknown.update([] if pattern else [difference[:600]])
    print(*(f"known, {count} times: {pattern}" for pattern, count in seen.items()), *sorted(unknown), sep="\n")
    print(f"{passed} passed, {len(unknown)} failed")
    return int(bool(unknown))


sys.exit(main())
