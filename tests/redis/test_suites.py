"""The test suites of Redis and redis-py. They cannot log in, and they manage ACL users, so each unit gets a new cluster from `quorate up`.

Only the tests in known-SUITE.txt may fail. They must fail, unless their line starts with "sometimes".
"""

import contextlib
from pathlib import Path

import pytest

from tests.harness import LocalCluster, tools

from .chains import find_gateway, has_distinct_primaries, settled
from .suites import CLUSTER_OFFSET, NODES, SHARDS, UNITS, run_redis_py, run_tcl

pytestmark = pytest.mark.needs(tools.Script("tests/redis/setup-suites"))


def read_known(suite):
    paragraphs = Path(__file__).with_name(f"known-{suite}.txt").read_text().strip().split("\n\n")
    assert all(it.startswith("#") for it in paragraphs), "each paragraph must start with its reason"
    return {line for it in paragraphs for line in it.splitlines() if not line.startswith("#")}


def check(suite, units, run_unit):
    known, surprises, passed = read_known(suite), [], 0
    for unit in units or UNITS[suite]:
        results = run_unit(unit)
        passed += len(results.passed)
        print(f"{unit}: {len(results.passed)} pass, {len(results.failed)} fail; {passed} have passed so far")
        assert results.passed or results.failed, f"no test of {unit} ran"
        for name, message in results.failed:
            if known.isdisjoint({f"{unit}: {name}", f"sometimes {unit}: {name}"}):
                surprises.append(f"{unit}: {name}\n    {message[:300]}")
        for name in set(results.passed) - {name for name, _ in results.failed}:
            if f"{unit}: {name}" in known:
                surprises.append(f"{unit}: {name}\n    passes, but is listed as a known failure")
    assert passed and not surprises, "\n".join(surprises)


@contextlib.contextmanager
def port_of(node):
    with LocalCluster(workers=int(node == "gateway"), port_offset=0) as cluster:
        yield (find_gateway(cluster) if node == "gateway" else cluster[node]).port("redis")


@pytest.mark.parametrize(("node", "units"), [
    pytest.param(2, ["keyspace", "pubsub"], id="some units"),
    pytest.param(2, ["type/incr", "protocol", "functions"], marks=pytest.mark.long, id="further units"),
    pytest.param(1, None, marks=pytest.mark.long, id="all"),
    pytest.param("gateway", None, marks=pytest.mark.long, id="at a gateway"),
])
def test_the_suite_of_redis_passes(node, units):
    def run_unit(unit):
        with port_of(node) as port:
            return run_tcl(unit, port)

    check("tcl", units, run_unit)


@pytest.mark.parametrize(("node", "protocol", "units"), [
    pytest.param(1, 3, ["pipeline"], id="some units"),
    pytest.param(1, 2, None, marks=pytest.mark.long, id="RESP2"),
    pytest.param(1, 3, None, marks=pytest.mark.release, id="RESP3"),
    pytest.param("gateway", 3, None, marks=pytest.mark.long, id="at a gateway"),
])
def test_the_suite_of_redis_py_passes(node, protocol, units):
    def run_unit(unit):
        with port_of(node) as port:
            return run_redis_py(unit, f"redis://localhost:{port}", protocol)

    check("redis-py", units, run_unit)


@pytest.mark.long
@pytest.mark.parametrize("unit", UNITS["redis-py-cluster"])
def test_the_cluster_tests_of_redis_py_pass(unit):
    with LocalCluster(workers=NODES - 3, port_offset=CLUSTER_OFFSET) as cluster:
        url = cluster.admin.json(f"redis create suite --shards {SHARDS} --maxmemory 192M")["url"]
        settled(cluster, "suite", has_distinct_primaries)
        check("redis-py-cluster", [unit], lambda it: run_redis_py(it, url))
