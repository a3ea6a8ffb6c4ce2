"""redis-py's cluster client. See ../../test_clients.py."""

import sys
import time
from typing import Any

from redis import RedisCluster, RedisError
from redis.exceptions import RedisClusterException

KEYS = [f"redis-py:{number}" for number in range(100)]
cluster: Any = RedisCluster.from_url(sys.argv[1], decode_responses=True)


def receive(get_message: Any) -> Any:
    while not (message := get_message(timeout=1)):
        pass
    return message["data"]


def job(value: str) -> None:
    for key in KEYS:
        cluster.set(key, value)
    pipeline = cluster.pipeline()
    for key in KEYS:
        pipeline.get(key)
    assert pipeline.execute() == cluster.mget_nonatomic(KEYS) == [value] * len(KEYS)
    assert sorted(cluster.scan_iter("redis-py:*")) == sorted(KEYS)

    first, second = f"{{redis-py}}{value}:1", f"{{redis-py}}{value}:2"
    assert cluster.pipeline(transaction=True).incr(first).incrby(second, 2).execute() == [1, 2]
    assert cluster.mget(first, second) == ["1", "2"]
    digest = cluster.script_load("return redis.call('GET', KEYS[1])")
    assert [cluster.evalsha(digest, 1, key) for key in KEYS[:20]] == [value] * 20

    with cluster.pubsub() as plain, cluster.pubsub() as sharded:
        plain.subscribe(first)
        sharded.ssubscribe(second)
        assert receive(plain.get_message) == receive(sharded.get_sharded_message) == 1
        cluster.publish(first, "plain")
        cluster.spublish(second, "sharded")
        assert (receive(plain.get_message), receive(sharded.get_sharded_message)) == ("plain", "sharded")


job("before")
print("ready", flush=True)
input()
errors = 0
for key in KEYS:
    while True:
        try:
            assert cluster.get(key) == "before"
            break
        except (RedisError, RedisClusterException) as error:
            print(f"redis-py: {error!r}", file=sys.stderr)
            errors += 1
            time.sleep(0.1)
job("after")
print(errors)
