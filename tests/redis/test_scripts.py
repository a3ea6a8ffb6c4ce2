"""Long scripts: nobody is ejected or disconnected, and a script that is stopped leaves nothing behind."""

import time

import pytest

from tests.harness import PATIENCE_S, background

from .chains import connect, refusal, retry, start_chain, subscribe, wait_for_chain, wait_until_busy

pytestmark = pytest.mark.timed

SPIN = "local start = os.clock() while os.clock() - start < tonumber(ARGV[1]) do redis.call('LPOS', 'long', 'absent') end"
HALF_DONE = "redis.call('DECRBY', 'from', 10) redis.call('DEL', 'long') while true do redis.call('GET', 'from') end"
DRAIN = """for _, id in ipairs(redis.call('LRANGE', 'long', 0, -1)) do
    redis.call('HGET', 'job:' .. id, 'parent') redis.call('DEL', 'job:' .. id, 'job:' .. id .. ':logs') end
    return redis.call('DEL', 'long')"""
JOBS = 100_000


@pytest.fixture
def chain(cluster):
    nodes = start_chain(cluster)
    connect(nodes[0]).pipeline(False).rpush("long", *range(JOBS)).set("from", 100).execute()
    return nodes


def epochs(chain):
    return [node.status()["redis"]["epoch"] for node in chain]


def check_undone(chain):
    for client in map(connect, chain):
        retry(client.ping)
        assert (client.get("from"), client.llen("long")) == (b"100", JOBS)


@pytest.mark.release
@pytest.mark.parametrize("verb", ["EVAL", "EVAL_RO"])
def test_a_long_script_disturbs_nobody(chain, scaled, verb):
    (head, middle, tail), seconds = chain, max(2, scaled(12))
    connect(head).config_set("busy-reply-threshold", 1000 * seconds + 5000)
    before, subscribers = epochs(chain), [subscribe(connect(node), "news") for node in chain]
    blocked = background(connect(tail).blpop, "jobs")
    script = background(connect(middle).execute_command, verb, SPIN + " return 1", 0, seconds)
    time.sleep(0.5)
    writes = [background(connect(node).incr, "count") for node in chain]
    if verb == "EVAL_RO":
        assert writes[0].result() and writes[2].result() and not script.done(), "the other nodes waited for a read-only script"
    assert script.result() == 1 and sorted(write.result() for write in writes) == [1, 2, 3]
    connect(head).rpush("jobs", "last")
    assert blocked.result() == (b"jobs", b"last")
    assert connect(head).publish("news", "done") == len(subscribers), "a subscriber was disconnected"
    assert epochs(chain) == before


@pytest.mark.release
def test_any_node_kills_a_script_and_its_writes_are_undone(chain):
    head, middle, tail = chain
    connect(head).config_set("busy-reply-threshold", 200)
    script = background(refusal, connect(middle).eval, HALF_DONE, 0)
    for node in chain:
        wait_until_busy(connect(node), "from")
    assert connect(tail).script_kill() and "killed by user" in script.result(PATIENCE_S)
    check_undone(chain)


def test_the_time_limit_stops_a_script(chain):
    connect(chain[0]).config_set("script-timeout", 500)
    assert "script-timeout" in refusal(connect(chain[1]).eval, HALF_DONE, 0)
    check_undone(chain)


def test_a_large_queue_is_drained_by_one_script(chain):
    client = connect(chain[1])
    client.eval("for i = 0, ARGV[1] - 1 do redis.call('HSET', 'job:' .. i, 'data', i) end", 0, JOBS)
    assert client.eval(DRAIN, 0) == 1
    assert [connect(node).dbsize() for node in chain] == [1, 1, 1]


def test_a_result_that_depends_on_addresses_is_the_same_everywhere(cluster):
    client = connect(start_chain(cluster)[2])
    client.eval("redis.call('SET', 'address', tostring({}) .. os.clock())", 0)
    before = client.get("address")
    cluster.kill()
    cluster.start()
    assert before and [connect(node).get("address") for node in wait_for_chain(cluster)] == [before] * 3
