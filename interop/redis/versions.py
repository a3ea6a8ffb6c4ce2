"""Moves data between Quorate and current versions of Redis and Valkey, also while the source takes writes.

    versions.py --quorate target/release/quorate [--keys 1000000]

Ends with `N passed, M failed`.
"""

import argparse
import random
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import redis
from dataset import QuorateCluster, Record, dataset, other_servers, quorate, real_redis, send

WRITES, READS = dataset("moved_")
for name, value in (("short", "v"), ("long", "v" * 100)):
    WRITES += [f"HSET {name} a {value} b 2 c 3", f"HPEXPIREAT {name} 32503680000000 FIELDS 1 a", f"HPEXPIREAT {name} 32503680000007 FIELDS 1 c"]
    READS += [f"HMGET {name} a b c", f"HPEXPIRETIME {name} FIELDS 3 a b c"]

# For each type, the writes of the load and the read that shows the whole value.
TYPES = {
    "string": (["INCR {key}", "SET {key} {n} EX 86400", "DEL {key}"], "GET {key}"),
    "list": (["RPUSH {key} {n}", "LPOP {key}"], "LRANGE {key} 0 -1"),
    "set": (["SADD {key} {n} m", "SPOP {key}"], "SORT {key} ALPHA"),
    "zset": (["ZINCRBY {key} 0.5 m{n}", "ZPOPMIN {key}"], "ZRANGE {key} 0 -1 WITHSCORES"),
    "hash": (["HSET {key} a {n} b 1", "HEXPIRE {key} 86400 FIELDS 1 a", "HINCRBY {key} b 1"], "HMGET {key} a b"),
    "stream": (["XADD {key} * n {n}", "XTRIM {key} MAXLEN 1"], "XRANGE {key} - +"),
}
BATCH = 2_000


def connect(address: str) -> Any:
    host, port = address.rsplit(":", 1)
    return redis.Redis(host, int(port), protocol=2, socket_timeout=120)


def data_moves_in_and_out(binary: str, program: str, place: Path) -> None:
    with real_redis(place, program=program) as source:
        send(source, [*WRITES, "SAVE"])
        expected, client = send(source, READS), connect(source)
        payloads = {key: client.dump(key) for key in client.scan_iter()}
        keys = f"{len(payloads) + 1} keys"
        assert keys in quorate(binary, "import", "redis", "--live", source)
    assert keys in quorate(binary, "import", "redis", "--from", place / "dump.rdb", "--to", place / "data/n1")
    with QuorateCluster(binary, 1, str(place)) as cluster:
        address = cluster.members()[1]["redis"]
        assert send(address, READS) == expected
        client = connect(address)
        for key, payload in payloads.items():
            client.restore(key, max(client.pexpiretime(key), 0), payload, replace=True, absttl=True)
        assert send(address, READS) == expected
        subprocess.run(["redis-cli", "-u", f"redis://{address}", "--rdb", place / "dump.rdb"], check=True, capture_output=True, timeout=120)
    # Valkey does not read Redis' encoding of fields with deadlines.
    if "valkey" not in program:
        with real_redis(place, program=program) as target:
            assert send(target, READS) == expected


def what_quorate_lacks_is_refused_by_name(binary: str, program: str, place: Path) -> None:
    for commands, words in (
        (["VADD one VALUES 2 1 2 e", "VADD two VALUES 2 1 2 e"], ['"one"', '"two"', "vectorset"]),
        (["ARSET one 0 x"], ['"one"', "arrays"]),
        (["XADD one IDMP producer message * f v"], ['"one"', "IDMP"]),
    ):
        with real_redis(place, program=program) as source:
            send(source, commands)
            error = quorate(binary, "import", "redis", "--live", source, code=65)
            assert all(word in error for word in words), error


def key_of(number: int) -> tuple[str, list[str], str]:
    kind = list(TYPES)[number % len(TYPES)]
    return (f"{kind}:{number}", *TYPES[kind])


def write_until(stop: threading.Event, source: str, keys: int) -> None:
    while not stop.wait(0.02):
        chosen = [key_of(random.randrange(keys)) for _ in range(100)]
        commands = [random.choice(writes).format(key=key, n=random.randrange(9)) for key, writes, _ in chosen]
        send(source, ["MULTI", *commands[:50], "EXEC", *commands[50:]])


def a_followed_server_ends_equal(binary: str, program: str, place: Path, keys: int) -> str:
    batches = [[key_of(number) for number in range(start, min(start + BATCH, keys))] for start in range(0, keys, BATCH)]
    with real_redis(place, program=program) as source:
        for batch in batches:
            send(source, [writes[0].format(key=key, n=1) for key, writes, _ in batch])
        stop = threading.Event()
        writer = threading.Thread(target=write_until, args=(stop, source, keys))
        writer.start()
        command = [binary, "import", "redis", "--live", source, "--follow", "--to", str(place / "data/n1")]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as follower:
            assert follower.stderr
            said = follower.stderr.readline()
            send(source, WRITES)
            time.sleep(1)
            stop.set()
            writer.join()
            began = time.monotonic()
            said += follower.communicate("\n", timeout=600)[1]
            assert follower.returncode == 0 and "following" in said, said
        with QuorateCluster(binary, 1, str(place)) as cluster:
            target = cluster.members()[1]["redis"]
            assert send(target, ["DBSIZE", *READS]) == send(source, ["DBSIZE", *READS])
            seconds = time.monotonic() - began
            for batch in batches:
                reads = [text.format(key=key) for key, _, read in batch for text in (read, "PEXPIRETIME {key}")]
                reads += [f"HPEXPIRETIME {key} FIELDS 1 a" for key, _, _ in batch if key.startswith("hash")]
                assert send(target, reads) == send(source, reads), batch[0]
    return f"{keys} keys, cut over in {seconds:.1f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--keys", type=int, default=3_000, help="the size of the server that is followed")
    args, servers, record = parser.parse_args(), other_servers(), Record()
    cases: list[tuple[Any, ...]] = [(what_quorate_lacks_is_refused_by_name, "redis-8.8")]
    cases += [(data_moves_in_and_out, name) for name in servers]
    cases += [(a_followed_server_ends_equal, name, args.keys) for name in servers]
    for case, name, *more in cases:
        with tempfile.TemporaryDirectory(prefix="quorate-versions-") as place:
            record.case(f"{name}: {case.__name__.replace('_', ' ')}", case, args.quorate, servers[name], Path(place), *more)
    return int(record.close())


sys.exit(main())
