"""redis-py with client-side caching. See ../../test_clients.py."""

import sys
import time
from collections.abc import Callable

from redis import Redis, RedisError, Sentinel
from redis.cache import CacheConfig

sentinel = Sentinel([(host, int(port)) for host, port in (it.rsplit(":", 1) for it in sys.argv[1:])])
# redis-py does not keep a cache on a connection that Sentinel manages.
host, port = sentinel.discover_slaves("mymaster")[0]
cached = Redis(str(host), int(port), protocol=3, cache_config=CacheConfig())
writer = sentinel.master_for("mymaster")


def eventually(condition: Callable[[], object]) -> None:
    for _ in range(600):
        try:
            if condition():
                return
        except RedisError as error:
            print(error, file=sys.stderr)
        time.sleep(0.1)
    sys.exit("the condition never held")


def job(expected: bytes) -> None:
    eventually(lambda: cached.get("shared") == expected)
    eventually(lambda: writer.set("own", "old"))
    eventually(lambda: cached.get("own") == b"old")
    cache = cached.get_cache()
    assert cache and cache.size > 0
    writer.set("own", "new")
    eventually(lambda: cached.get("own") == b"new")
    assert writer.hsetex("hash", "field", "value", ex=100) == 1


job(b"before")
print("ready", flush=True)
input()
job(b"after")
