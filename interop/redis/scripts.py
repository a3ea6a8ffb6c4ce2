"""Long scripts on real nodes: nobody is ejected or disconnected, and a script that is stopped leaves nothing behind.

    scripts.py --quorate target/release/quorate --seconds 10

It ends with `N passed, M failed`.
"""

import argparse
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis
from hosts import IDS, Hosts, Record, wait_until

SPIN = "local start = os.clock() while os.clock() - start < tonumber(ARGV[1]) do redis.call('LPOS', 'long', 'absent') end"
HALF_DONE = "redis.call('DECRBY', 'from', 10) redis.call('DEL', 'long') while true do redis.call('GET', 'from') end"
DRAIN = """for _, id in ipairs(redis.call('LRANGE', 'long', 0, -1)) do
    redis.call('HGET', 'job:' .. id, 'parent') redis.call('DEL', 'job:' .. id, 'job:' .. id .. ':logs') end
    return redis.call('DEL', 'long')"""
JOBS = 100_000


def error_of(call: Callable[[], Any]) -> str:
    try:
        call()
    except redis.ResponseError as error:
        return str(error)
    return ""


def epochs(hosts: Hosts) -> list[int]:
    return [hosts.status(i)["redis"]["epoch"] for i in IDS]


def fill(hosts: Hosts) -> list[int]:
    """Returns the chain."""
    client = hosts.client(1)
    client.flushall()
    chain = hosts.chain()
    client.rpush("long", *range(JOBS))
    client.set("from", 100)
    return chain


def a_long_script_disturbs_nobody(hosts: Hosts, seconds: int, verb: str) -> None:
    head, middle, tail = fill(hosts)
    hosts.client(head).config_set("busy-reply-threshold", 1000 * seconds + 5000)
    before, subscribers = epochs(hosts), [hosts.client(i).pubsub(ignore_subscribe_messages=True) for i in IDS]
    for subscriber in subscribers:
        subscriber.subscribe("news")
    with ThreadPoolExecutor(8) as pool:
        blocked = pool.submit(hosts.client(tail, timeout=seconds + 30).blpop, "jobs")
        script = pool.submit(hosts.client(middle, timeout=seconds + 30).execute_command, verb, SPIN + " return 1", 0, seconds)
        time.sleep(0.5)
        writes = [pool.submit(hosts.client(i, timeout=seconds + 30).incr, "count") for i in (head, middle, tail)]
        if verb == "EVAL_RO":
            assert writes[0].result() and writes[2].result() and not script.done(), "the other nodes waited for a read-only script"
        assert script.result() == 1
        assert sorted(write.result() for write in writes) == [1, 2, 3]
        hosts.client(head).rpush("jobs", "last")
        assert blocked.result() == (b"jobs", b"last")
    assert hosts.client(head).publish("news", "done") == len(IDS), "a subscriber was disconnected"
    assert epochs(hosts) == before, hosts.logs()


def any_node_kills_a_script_and_its_writes_are_undone(hosts: Hosts) -> None:
    _, middle, tail = fill(hosts)
    hosts.client(1).config_set("busy-reply-threshold", 200)
    with ThreadPoolExecutor(1) as pool:
        script = pool.submit(error_of, lambda: hosts.client(middle).eval(HALF_DONE, 0))
        for client in map(hosts.client, IDS):
            wait_until("BUSY", lambda client=client: error_of(lambda: client.get("from")).startswith("BUSY"))
        assert hosts.client(tail).script_kill()
        assert "killed by user" in script.result()
    check_undone(hosts)


def the_time_limit_stops_a_script(hosts: Hosts) -> None:
    fill(hosts)
    hosts.client(1).config_set("script-timeout", 500)
    assert "script-timeout" in error_of(lambda: hosts.client(2).eval(HALF_DONE, 0))
    hosts.client(1).config_set("script-timeout", 60_000)
    check_undone(hosts)


def check_undone(hosts: Hosts) -> None:
    for client in map(hosts.client, IDS):
        wait_until("the end of BUSY", lambda client=client: not error_of(client.ping))
        assert (client.get("from"), client.llen("long")) == (b"100", JOBS)


def a_large_queue_is_drained_by_one_script(hosts: Hosts) -> None:
    fill(hosts)
    client = hosts.client(2)
    client.config_set("busy-reply-threshold", 5000)
    client.eval("for i = 0, ARGV[1] - 1 do redis.call('HSET', 'job:' .. i, 'data', i) end", 0, JOBS)
    assert client.eval(DRAIN, 0) == 1
    assert [hosts.client(i).dbsize() for i in IDS] == [1, 1, 1]


def a_result_that_depends_on_addresses_is_the_same_everywhere(hosts: Hosts) -> None:
    hosts.client(3).eval("redis.call('SET', 'address', tostring({}) .. os.clock())", 0)
    before = hosts.client(3).get("address")
    hosts.kill(*IDS)
    hosts.start(*IDS)
    wait_until("all nodes starting", lambda: all(map(hosts.status, IDS)))
    assert [hosts.client(i).get("address") for i in hosts.chain()] == [before] * len(IDS)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--seconds", type=int, default=2, help="how long the long scripts run")
    options = parser.parse_args()
    hosts, record = Hosts(options.quorate), Record()
    hosts.create()
    wait_until("all nodes knowing each other's build", lambda: all(hosts.status(i)["cluster_level"] >= 2 for i in IDS))
    for verb in ("EVAL", "EVAL_RO"):
        record.case(f"{verb} for {options.seconds} s disturbs nobody", a_long_script_disturbs_nobody, hosts, options.seconds, verb)
    for case in (
        any_node_kills_a_script_and_its_writes_are_undone,
        the_time_limit_stops_a_script,
        a_large_queue_is_drained_by_one_script,
        a_result_that_depends_on_addresses_is_the_same_everywhere,
    ):
        record.case(case.__name__.replace("_", " "), case, hosts)
    return int(record.close())


sys.exit(main())
