"""Runs units of the test suites of Redis and redis-py. They flush what they find at fixed ports, so they need a private network.

As root, after tests/redis/setup-suites, this counts the tests that another server passes:

    python -m tests.redis.suites tcl /usr/bin/redis-server
    python -m tests.redis.suites redis-py-cluster target/redis-servers/valkey-9/bin/valkey-server
"""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

from tests.harness import TARGET, User, isolation, run, wait_until

from .dataset import real_redis

PLACE = TARGET / "redis-suites"
UNITS = {
    "tcl": [
        "type/incr", "type/string", "type/hash", "type/set", "type/zset", "type/list", "keyspace", "expire", "scan", "multi",
        "protocol", "pubsub", "scripting", "info-command", "introspection-2", "quit",
        "type/stream", "type/stream-cgroups", "geo", "hyperloglog", "bitops", "bitfield", "sort", "dump", "functions",
    ],
    "redis-py": ["commands", "pipeline", "lock", "scripting", "pubsub", "encoding", "connection_pool", "monitor", "function"],
    "redis-py-cluster": ["cluster", "cluster_transaction"],
}
TCL_TAGS = "-needs:debug -needs:repl -needs:config-maxmemory -slow"
EXCLUDED_MARKERS = ["redismod", "fixed_client", "multidb_integration", "replica", "ssl", "cp_integration"]
# The cluster tests expect three shards on six nodes, one of them at port 16379.
SHARDS, NODES, CLUSTER_OFFSET = 3, 6, 10_000
TEST_LIMIT_S = 600


@dataclass
class Results:
    """The names of the tests that passed, and the names and messages of those that failed. Names can repeat."""

    passed: list[str] = field(default_factory=list)
    failed: list[tuple[str, str]] = field(default_factory=list)


def run_tcl(unit: str, port: int) -> Results:
    isolation.require_isolation()
    command = f"tclsh tests/test_helper.tcl --host 127.0.0.1 --port {port} --single unit/{unit} --durable --timeout {TEST_LIMIT_S}"
    done = run(*command.split(), "--tags", TCL_TAGS, code=None, timeout=3600, cwd=PLACE / "redis", env=os.environ | {"TERM": "dumb"}, stderr=subprocess.STDOUT)
    # After "The End", the suite lists the failures a second time.
    output, end, _ = done.stdout.partition("  The End\n")
    assert end and "[TIMEOUT]" not in output, f"{unit} did not finish:\n{output[-3000:]}"
    return Results(
        passed=re.findall(r"^\[ok\]: (.*?) *\(\d+ ms\)$", output, re.MULTILINE),
        failed=re.findall(r"^\[err\]: (.*?) *(?:in tests/\S+)?$(?=\n(.*))", output, re.MULTILINE),
    )


def run_redis_py(unit: str, url: str, protocol: int = 3) -> Results:
    isolation.require_isolation()
    results, report = Results(), Path(tempfile.mkdtemp(), "report.xml")
    excluded = " or ".join(["onlynoncluster" if unit in UNITS["redis-py-cluster"] else "onlycluster", *EXCLUDED_MARKERS])
    flags = f"--tb=short --redis-url={url}/0 --redis-mod-url={url}/0 --protocol={protocol} --timeout={TEST_LIMIT_S} --junit-xml={report}"
    done = run(PLACE / "venv/bin/pytest", f"tests/test_{unit}.py", "-m", f"not ({excluded})", *flags.split(), code=None, timeout=3600, cwd=PLACE / "redis-py")
    # pytest exits with 1 if it ran all tests and some failed.
    assert done.returncode in (0, 1) and report.exists(), f"{unit} did not finish:\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    for case in ElementTree.parse(report).iter("testcase"):
        name = f"{case.attrib['classname'].rsplit('.', 1)[-1]}.{case.attrib['name']}"
        if problems := case.findall("failure") + case.findall("error"):
            results.failed.append((name, problems[0].get("message", "")))
        elif case.find("skipped") is None:
            results.passed.append(name)
    return results


@contextlib.contextmanager
def other_server(program: str, is_cluster: bool) -> Iterator[int]:
    """Runs Redis or Valkey, alone or as shards with one replica each. Yields the first port."""
    ports = [6379 + CLUSTER_OFFSET + node for node in range(NODES)] if is_cluster else [6379]
    # A replica appears in CLUSTER SLOTS only after its first ping from the primary.
    options = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000", "--repl-ping-replica-period", "1"] * is_cluster
    with contextlib.ExitStack() as servers:
        for port in ports:
            servers.enter_context(real_redis(Path(tempfile.mkdtemp()), "--port", str(port), *options, program=program))
        if is_cluster:
            addresses = [f"127.0.0.1:{port}" for port in ports]
            run("redis-cli", "--cluster", "create", *addresses, "--cluster-replicas", 1, "--cluster-yes")
            clients = [User().redis(address, protocol=2) for address in addresses]
            wait_until("a whole cluster", lambda: all(sum(len(row) - 2 for row in it.execute_command("CLUSTER", "SLOTS")) == NODES for it in clients))
            wait_until("a cluster that serves", lambda: all(it.cluster("info")["cluster_state"] == "ok" for it in clients))
        yield ports[0]


def measure(suite: str, program: str, *units: str) -> None:
    for unit in units or UNITS[suite]:
        with isolation.isolated(), other_server(os.path.abspath(program), suite == "redis-py-cluster") as port:
            results = run_tcl(unit, port) if suite == "tcl" else run_redis_py(unit, f"redis://{'localhost' if suite == 'redis-py' else '127.0.0.1'}:{port}")
        print(f"{unit}: {len(results.passed)} pass, {len(results.failed)} fail", *(name for name, _ in results.failed), sep="\n  ")


if __name__ == "__main__":
    if len(sys.argv) < 3 or sys.argv[1] not in UNITS:
        sys.exit(__doc__)
    measure(*sys.argv[1:])
