"""`import redis --follow --instance` fills the instance first, and then forwards the source's writes."""

import itertools
import subprocess
import time

import pytest

from tests.harness import User, tools
from tests.redis.dataset import real_redis

pytestmark = pytest.mark.needs(tools.REDIS)

LIBRARY = "#!lua name=late\nredis.register_function('seven', function() return 7 end)"
WRITES = [
    "SET text {n}", "INCR counter", "RPUSH queue {n}", "LPOP queue", "LPUSH queue first-{n}", "RPOPLPUSH queue taken", "RPUSH queue last-{n}",
    "SET brief-{n} 1 PX 30", "PERSIST brief-{n}", "SET moved-{n} 1", "MOVE moved-{n} 3", "DEL key:{n}", "XADD stream * n {n}", "SADD set {n}",
]


def contents(client, db, keys="*"):
    client.execute_command("SELECT", db)
    readers = {b"string": client.get, b"list": lambda key: client.lrange(key, 0, -1), b"set": client.smembers, b"stream": client.xrange}
    return client.dbsize(), {key: readers[client.type(key)](key) for key in client.keys(keys)}


@pytest.mark.parametrize("keys", [5_000, pytest.param(1_000_000, marks=pytest.mark.timed)])
def test_every_write_arrives(cluster, tmp_path, keys):
    with real_redis(tmp_path, "--enable-debug-command", "local") as address, User().redis(address, single_connection_client=True) as source:
        source.execute_command("DEBUG", "POPULATE", keys)
        source.rpush("queue", *range(20_000))
        numbers = itertools.count()

        def write(rounds):
            for number in itertools.islice(numbers, rounds):
                for command in WRITES:
                    source.execute_command(*command.format(n=number).split())

        with cluster.admin.spawn(f"quorate import redis --live {address} --follow --instance app", stdin=subprocess.PIPE) as process:
            write(100)
            assert "following" in (line := process.stdout.readline()), line + process.stdout.read()
            write(100)
            source.swapdb(3, 4)
            source.function_load(LIBRARY)
            write(100)
            time.sleep(0.1)
            began = time.monotonic()
            output, _ = process.communicate("\n")
        assert process.returncode == 0, output
        print(f"the cut-over with {keys} keys takes {time.monotonic() - began:.2f} s")
        with cluster.admin.redis(instance="app", single_connection_client=True) as new:
            for db in (0, 3, 4):
                assert contents(new, db, "[^k]*") == contents(source, db, "[^k]*")
            assert new.fcall("seven", 0) == 7
