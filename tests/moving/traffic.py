"""Seeded random commands of every type for a real Redis, and a comparison of all that two servers hold."""

import random
import shlex
import time
from typing import Any

FAR_MS = 32_503_680_000_000
SCRIPT = """'redis.call("rpush", KEYS[1], redis.call("time")[2]) redis.call("spop", KEYS[2]) redis.call("pexpire", KEYS[1], ARGV[1])'"""
# A capital letter stands for one of the keys of a type, or with K for any key. `ttl` is either brief or a day.
COMMANDS = f"""
    SET <S> <n>; SET <S> <n> PX <ttl>; SET <S> <n> NX EX 86400; SET <S> <n> XX KEEPTTL GET; SETEX <S> 86400 <n>; PSETEX <S> <ttl> <n>; SETNX <S> <n>
    INCR <S>; DECRBY <S> <n>; INCRBYFLOAT <S> 0.25; APPEND <S> <n>; SETRANGE <S> <n> 7; GETSET <S> <n>; GETDEL <S>; GETEX <S> PX <ttl>; GETEX <S> PERSIST
    MSET <S> <n> <S> <n>; MSETNX <S> <n> <S> <n>; SETBIT <B> <n> 1; BITOP XOR <B> <B> <B>; BITFIELD <B> INCRBY u8 <n> 7; PFADD <P> <n> <n>; PFMERGE <P> <P>; PFCOUNT <P>
    RPUSH <L> <n> <n> <n>; LPUSH <L> <n>; LPOP <L>; RPOP <L> 2; LMOVE <L> <L> LEFT RIGHT; BRPOPLPUSH <L> <L> 0.002; LSET <L> 0 <n>; LREM <L> 1 <n>
    LINSERT <L> BEFORE <n> <n>; LTRIM <L> 0 40; LMPOP 2 <L> <L> LEFT; SORT <L> ALPHA LIMIT 0 20 STORE <L>
    SADD <T> <n> m<n>; SREM <T> <n>; SPOP <T>; SPOP <T> 2; SMOVE <T> <T> <n>; SUNIONSTORE <T> <T> <T>; SDIFFSTORE <T> <T> <T>
    ZADD <Z> <n> m<n> 0.5 m<n>; ZINCRBY <Z> 0.25 m<n>; ZPOPMIN <Z>; BZPOPMAX <Z> 0.002; ZREM <Z> m<n>; ZREMRANGEBYSCORE <Z> <n> 5
    ZUNIONSTORE <Z> 2 <Z> <Z> AGGREGATE MAX; ZRANGESTORE <Z> <Z> 0 9; GEOADD <G> <n> <n> m<n>; GEOSEARCHSTORE <G> <G> FROMLONLAT 9 9 BYRADIUS 900 km
    HSET <H> f<n> <n> f<n> <n>; HINCRBY <H> f<n> 1; HINCRBYFLOAT <H> f<n> 0.5; HDEL <H> f<n>; HSETNX <H> f<n> <n>; HPEXPIRE <H> <ttl> FIELDS 2 f<n> f<n>
    HPERSIST <H> FIELDS 1 f<n>; HSETEX <H> PX <ttl> FIELDS 1 f<n> <n>; HGETEX <H> PX <ttl> FIELDS 1 f<n>; HGETDEL <H> FIELDS 1 f<n>
    XADD <X> * n <n>; XADD <X> * n <n>; XADD <X> MAXLEN ~ 30 LIMIT 200 * n <n>; XTRIM <X> MAXLEN ~ <n> LIMIT 200; XTRIM <X> MAXLEN 50
    XGROUP CREATE <X> g<i> 0 MKSTREAM; XGROUP CREATE <X> g<i> 0 MKSTREAM; XGROUP SETID <X> g<i> $; XGROUP DELCONSUMER <X> g<i> c<i>; XGROUP DESTROY <X> g0
    XREADGROUP GROUP g<i> c<i> COUNT 2 STREAMS <X> >; XREADGROUP GROUP g<i> c<i> STREAMS <X> >; XREADGROUP GROUP g<i> c<i> NOACK COUNT 1 STREAMS <X> >
    XAUTOCLAIM <X> g<i> c<i> 0 0 COUNT 2; EVAL 'for _, it in ipairs(redis.call("xpending", KEYS[1], "g1", "-", "+", 2)) do redis.call("xack", KEYS[1], "g1", it[1]) end' 1 <X>
    PEXPIRE <K> <ttl>; EXPIRE <K> 86400; PEXPIREAT <K> {FAR_MS}; PERSIST <K>; DEL <K>; UNLINK <S> <S>; RENAME <L> <L>; RENAMENX <H> <H>; COPY <Z> <Z> REPLACE
    EVAL {SCRIPT} 2 <L> <T> <ttl>; EVAL 'redis.call("restore", KEYS[2], ARGV[1], redis.call("dump", KEYS[1]), "replace")' 2 <T> <T> <ttl>; PUBLISH news <n>
"""
ACROSS_DATABASES = "MOVE <K> <db>; COPY <H> <H> DB <db> REPLACE; SELECT <db>; SELECT <db>"
RARE = ["SWAPDB <db> <db>", "FLUSHDB"]
DATABASES = (0, 3, 15)
FIELDS = [f"f{number}" for number in range(20)]


def raw(client: Any) -> Any:
    """Turns off the library's parsing of replies."""
    client.response_callbacks.clear()
    return client


def run(client: Any, commands: list[list[Any]]) -> list[Any]:
    """An error is returned as a reply. An older server lacks some commands, and a random one may not fit its key."""
    pipeline = client.pipeline(transaction=False)
    for words in commands:
        pipeline.execute_command(*words)
    return list(pipeline.execute(raise_on_error=False))


class Traffic:
    """With a tag, all keys are in its slot, and in database 0."""

    def __init__(self, client: Any, seed: int, tag: str = "") -> None:
        self.client, self.chance, self.tag = raw(client), random.Random(seed), tag
        lines = COMMANDS if tag else f"{COMMANDS};{ACROSS_DATABASES}"
        self.templates = [it.strip() for it in lines.replace("\n", ";").split(";") if it.strip()]

    def fill_in(self, word: str) -> str:
        start, _, name = word.partition("<")
        if not name:
            return word
        choose = self.chance.choice
        kind = choose("SBPLTZGHX") if name == "K>" else name[:-1]
        values = {"n": range(20), "i": range(3), "db": DATABASES, "ttl": (2, 40, 150, 86_400_000, 86_400_000)}
        return start + (str(choose(values[kind])) if kind in values else f"{self.tag}{kind}{choose(range(6))}")

    def send(self) -> None:
        """Sends a round of commands, some of them in a transaction."""
        lines = self.chance.choices(self.templates, k=60)
        lines[40:50] = ["MULTI", *lines[40:50], "EXEC"]
        if not self.tag:
            lines = ["SELECT <db>", *([self.chance.choice(RARE)] if self.chance.random() < 0.02 else []), *lines]
        run(self.client, [[self.fill_in(word) for word in shlex.split(line)] for line in lines])


def value_of(client: Any, db: int, key: bytes) -> Any:
    def ask(*words: Any) -> Any:
        return run(client, [["SELECT", db], list(words)])[1]

    match ask("TYPE", key):
        case b"string":
            # The bytes of a HyperLogLog include a cache.
            return ask("PFCOUNT", key) if ask("GETRANGE", key, 0, 3) == b"HYLL" else ask("GET", key)
        case b"list":
            return ask("LRANGE", key, 0, -1)
        case b"set":
            return sorted(ask("SMEMBERS", key))
        case b"zset":
            items = ask("ZRANGE", key, 0, -1, "WITHSCORES")
            return items[::2], [float(score) for score in items[1::2]]
        case b"hash":
            items, deadlines = ask("HGETALL", key), ask("HPEXPIRETIME", key, "FIELDS", len(FIELDS), *FIELDS)
            expiring = {} if isinstance(deadlines, Exception) else {field: at for field, at in zip(FIELDS, deadlines, strict=True) if at > 0}
            return sorted(zip(items[::2], items[1::2], strict=True)), expiring
        case b"stream":
            entries = ask("XRANGE", key, "-", "+")
            ids = {id for id, _ in entries}
            # Redis does not tell its replicas of every change to a pending entry that has been trimmed.
            groups = {row[1]: (row[7], [(id, owner, count) for id, owner, _, count in ask("XPENDING", key, row[1], "-", "+", 10**6) if id in ids])
                      for row in ask("XINFO", "GROUPS", key)}
            return entries, groups
        case kind:
            raise AssertionError((key, kind))


def contents(clients: list[Any], databases: tuple[int, ...]) -> dict[tuple[int, bytes], tuple[Any, float]]:
    """The value and the deadline of every key."""
    found = {}
    for client in map(raw, clients):
        for db in databases:
            for key in run(client, [["SELECT", db], ["KEYS", "*"]])[1]:
                _, exact, left = run(client, [["SELECT", db], ["PEXPIRETIME", key], ["PTTL", key]])
                deadline = exact if isinstance(exact, int) else left if left < 0 else time.time() * 1000 + left
                found[db, key] = value_of(client, db, key), deadline
    return found


def check_equal(sources: list[Any], copy: Any, databases: tuple[int, ...] = DATABASES, tolerance_ms: int = 0) -> None:
    # The brief lifetimes end.
    time.sleep(0.2 + tolerance_ms / 1000)
    expected, found = contents(sources, databases), contents([copy], databases)
    assert len(expected) > 20 and found.keys() == expected.keys(), found.keys() ^ expected.keys()
    for name, (value, deadline) in expected.items():
        assert found[name][0] == value, name
        assert abs(found[name][1] - deadline) <= tolerance_ms and (found[name][1] < 0) == (deadline < 0), name
