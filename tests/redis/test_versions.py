"""Moves data between Quorate and current versions of Redis and Valkey, also while the source takes writes.

`import --to` writes the directories of `quorate up`, so these clusters are local ones.
"""

import random
import subprocess
import time

import pytest

from tests.harness import QUORATE, LocalCluster, User, run, tools

from .dataset import SERVERS, SETUP_SERVERS, dataset, load, real_redis, send
from .loads import repeating

pytestmark = [pytest.mark.long, pytest.mark.needs(SETUP_SERVERS, tools.REDIS)]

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
# These have functions, and deadlines for fields.
CURRENT = [name for name in SERVERS if name != "redis-6.2"]


@pytest.mark.release
@pytest.mark.parametrize("server", CURRENT)
def test_data_moves_in_and_out(tmp_path, server):
    cluster, dump = LocalCluster(1), tmp_path / "dump.rdb"
    with real_redis(tmp_path, program=SERVERS[server]) as source:
        send(source, [*WRITES, "SAVE"])
        expected, client = send(source, READS), User().redis(source, protocol=2)
        payloads = {key: client.dump(key) for key in client.scan_iter()}
        keys = f"{len(payloads) + 1} keys"
        assert keys in cluster.quorate(f"import redis --live {source}")
    assert keys in cluster.quorate(f"import redis --from {dump} --to {cluster.data_dir}/n1")
    with cluster:
        assert send(cluster[1], READS) == expected
        client = cluster.admin.redis(protocol=2)
        for key, payload in payloads.items():
            client.restore(key, max(client.pexpiretime(key), 0), payload, replace=True, absttl=True)
        assert send(cluster[1], READS) == expected
        run("redis-cli", "-u", f"redis://{cluster[1].address('redis')}", "--rdb", dump)
    # Valkey does not read Redis' encoding of fields with deadlines.
    assert "valkey" in server or load(dump, READS, SERVERS[server]) == expected


@pytest.mark.parametrize(("commands", "words"), [
    (["VADD one VALUES 2 1 2 e", "VADD two VALUES 2 1 2 e"], ['"one"', '"two"', "vectorset"]),
    (["ARSET one 0 x"], ['"one"', "arrays"]),
    (["XADD one IDMP producer message * f v"], ['"one"', "IDMP"]),
], ids=["vector sets", "arrays", "IDMP"])
def test_what_quorate_lacks_is_refused_by_name(tmp_path, commands, words):
    with real_redis(tmp_path, program=SERVERS["redis-8.8"]) as source:
        send(source, commands)
        User(home=tmp_path).fails(f"{QUORATE} import redis --live {source}", *words, code=65)


def key_of(number):
    kind = list(TYPES)[number % len(TYPES)]
    return (f"{kind}:{number}", *TYPES[kind])


def write_some(source, keys):
    chosen = [key_of(random.randrange(keys)) for _ in range(100)]
    commands = [random.choice(writes).format(key=key, n=random.randrange(9)) for key, writes, _ in chosen]
    send(source, ["MULTI", *commands[:50], "EXEC", *commands[50:]])


@pytest.mark.parametrize("server", CURRENT)
def test_a_followed_server_ends_equal(tmp_path, scaled, server):
    cluster, keys = LocalCluster(1, compare_digests=False), scaled(1_000_000)
    batches = [[key_of(number) for number in range(start, min(start + BATCH, keys))] for start in range(0, keys, BATCH)]
    with real_redis(tmp_path, program=SERVERS[server]) as source:
        for batch in batches:
            send(source, [writes[0].format(key=key, n=1) for key, writes, _ in batch])
        with repeating(lambda: write_some(source, keys), pause_s=0.02, rounds=40):
            follower = cluster.admin.spawn(f"quorate import redis --live {source} --follow --to {cluster.data_dir}/n1", stdin=subprocess.PIPE)
            assert "following" in follower.stdout.readline()
            send(source, WRITES)
        began = time.monotonic()
        printed, _ = follower.communicate("\n", timeout=600)
        assert follower.returncode == 0, printed
        with cluster:
            assert send(cluster[1], ["DBSIZE", *READS]) == send(source, ["DBSIZE", *READS])
            print(f"{keys} keys, cut over in {time.monotonic() - began:.1f} s")
            for batch in batches:
                reads = [text.format(key=key) for key, _, read in batch for text in (read, "PEXPIRETIME {key}")]
                reads += [f"HPEXPIRETIME {key} FIELDS 1 a" for key, _, _ in batch if key.startswith("hash")]
                assert send(cluster[1], reads) == send(source, reads), batch[0]
