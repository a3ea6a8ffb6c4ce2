"""Runs the test suite of Redis or of redis-py against Quorate, or against Redis for comparison.

    suites.py tcl      --quorate target/release/quorate [--node 2 | --gateway] [UNIT ...]
    suites.py redis-py --quorate target/release/quorate [--protocol 2] [UNIT ...]
    suites.py tcl      --redis-server /usr/bin/redis-server
    suites.py redis-py-cluster --quorate target/release/quorate [UNIT ...]
    suites.py redis-py-cluster --redis-server target/redis-servers/valkey-9/bin/valkey-server

Each unit gets a new server. The run fails if a test fails that known-SUITE.txt does not list, or if a listed test
passes whose line does not start with "sometimes". The suites connect to fixed ports such as 6379 and flush what
they find, so everything runs in a private network namespace.
`redis-py-cluster` gets three shards on six nodes, as it expects.
The output of each unit is kept in target/redis-suites/logs.
"""

import argparse
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

import namespaces
from cluster import QuorateCluster, is_free, wait_until
from dataset import quorate as run_command
from gateway import find_gateway
from instance_cluster import Instances
from valkey_cluster import NODES, SHARDS, valkey_cluster

HERE = Path(__file__).resolve().parent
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
# Some cluster tests expect a node at port 16379.
CLUSTER_OFFSET = 10_000
UNFINISHED = "(the unit did not finish)"


@dataclass
class Results:
    """The names of the tests that passed, and the names and messages of those that failed. Names can repeat."""

    passed: list[str] = field(default_factory=list)
    failed: list[tuple[str, str]] = field(default_factory=list)
    skipped: int = 0


def main() -> int:
    args = parse_arguments()
    place = Path(subprocess.check_output([HERE / "setup-suites"], text=True).strip())
    namespaces.enter()
    known = read_known(HERE / f"known-{args.suite}.txt") if args.quorate else set()
    passed = failed = surprises = 0
    for unit in args.units or UNITS[args.suite]:
        began = time.monotonic()
        results = run_unit(args, place, unit)
        counts = f"{len(results.passed):4} pass {len(results.failed):3} fail {results.skipped:3} do not apply"
        print(f"{unit:22} {counts} {time.monotonic() - began:6.1f} s", flush=True)
        passed += len(results.passed)
        failed += len(results.failed)
        for surprise in compare(unit, results, known):
            print(surprise, flush=True)
            surprises += 1
    print(f"{passed} of {passed + failed} tests pass; the next line does not count known failures")
    print(f"{passed} passed, {surprises} failed")
    return 0 if passed and not surprises else 1


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("suite", choices=UNITS)
    parser.add_argument("units", nargs="*", metavar="UNIT", help="for example type/zset or pipeline (default: all)")
    server = parser.add_mutually_exclusive_group(required=True)
    server.add_argument("--quorate", metavar="BINARY", help="test a three-node cluster of this binary")
    server.add_argument("--redis-server", metavar="BINARY", help="test this Redis, and report every failure")
    parser.add_argument("--node", type=int, choices=(1, 2, 3), default=1, help="the node that the tests connect to")
    parser.add_argument("--gateway", action="store_true", help="add a worker, and connect to the node that has no replica")
    parser.add_argument("--protocol", choices=("2", "3"), default="3", help="the RESP version that redis-py uses")
    parser.add_argument("--timeout-s", type=int, default=600, help="the time limit of one test")
    return parser.parse_intermixed_args()


def run_unit(args: argparse.Namespace, place: Path, unit: str) -> Results:
    log = place / "logs" / ("quorate" if args.quorate else "redis") / args.suite / f"{unit}.txt"
    log.parent.mkdir(parents=True, exist_ok=True)
    if args.suite == "redis-py-cluster":
        with sharded_instance(args.quorate, log.with_suffix(".server.txt")) if args.quorate else redis_cluster(args.redis_server) as url:
            return run_redis_py(place, unit, url, "onlynoncluster", args, log)
    with quorate(args.quorate, None if args.gateway else args.node, log.with_suffix(".server.txt")) if args.quorate else redis(args.redis_server) as port:
        if args.suite == "tcl":
            return run_tcl(place, unit, port, args.timeout_s, log)
        return run_redis_py(place, unit, f"redis://localhost:{port}/0", "onlycluster", args, log)


@contextlib.contextmanager
def quorate(binary: str, node: int | None, log: Path) -> Iterator[int]:
    """Runs a cluster on the default ports, yields the Redis port of `node` or else of a gateway, and saves the cluster's output in `log`."""
    cluster = QuorateCluster(binary, more=[] if node else ["--workers", "1"])
    cluster.offset = 0
    with cluster:
        yield int(cluster.members()[node or find_gateway(cluster)]["redis"].rsplit(":", 1)[1])
        log.write_text(cluster.said())


@contextlib.contextmanager
def redis(binary: str) -> Iterator[int]:
    """Runs Redis on its default port, and yields the port."""
    with tempfile.TemporaryDirectory() as data, subprocess.Popen([binary, "--dir", data], stdout=subprocess.DEVNULL) as server:
        try:
            wait_until("the start of Redis", lambda: not is_free(6379))
            yield 6379
        finally:
            server.kill()


@contextlib.contextmanager
def sharded_instance(binary: str, log: Path) -> Iterator[str]:
    """Runs a cluster, yields the URL of an instance with shards, and saves the cluster's output in `log`."""
    cluster = QuorateCluster(binary, more=["--workers", str(NODES - 3)])
    cluster.offset = CLUSTER_OFFSET
    with cluster:
        instances = Instances(lambda noun, *words: run_command(cluster.binary, noun, "--dir", cluster.data, *words))
        url = instances.create("suite", "--shards", str(SHARDS), "--maxmemory", "192M")["url"]
        instances.settled("suite", lambda it: len({shard["primary"] for shard in it["shards"]}) == SHARDS)
        yield f"{url}/0"
        log.write_text(cluster.said())


@contextlib.contextmanager
def redis_cluster(binary: str) -> Iterator[str]:
    with valkey_cluster(binary, CLUSTER_OFFSET) as servers:
        yield f"redis://127.0.0.1:{min(servers)}/0"


def run_tcl(place: Path, unit: str, port: int, timeout_s: int, log: Path) -> Results:
    command = ["tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1", "--port", str(port), "--single", f"unit/{unit}"]
    run_logged([*command, "--tags", TCL_TAGS, "--durable", "--timeout", str(timeout_s)], place / "redis", log)
    # After "The End", the suite lists the failures a second time.
    output, end, _ = log.read_text(errors="replace").partition("  The End\n")
    results = Results(
        passed=re.findall(r"^\[ok\]: (.*?) *\(\d+ ms\)$", output, re.MULTILINE),
        failed=re.findall(r"^\[err\]: (.*?) *(?:in tests/\S+)?$(?=\n(.*))", output, re.MULTILINE),
        skipped=len(re.findall(r"^\[(skip|ignore)\]: ", output, re.MULTILINE)),
    )
    if not end or "[TIMEOUT]" in output:
        results.failed.append((UNFINISHED, output.strip()[-300:]))
    return results


def run_redis_py(place: Path, unit: str, url: str, excluded: str, args: argparse.Namespace, log: Path) -> Results:
    report = log.with_suffix(".xml")
    report.unlink(missing_ok=True)
    command = [str(place / "venv/bin/pytest"), f"tests/test_{unit}.py", "-m", f"not ({' or '.join([excluded, *EXCLUDED_MARKERS])})", "--tb=short"]
    command += [f"--redis-url={url}", f"--redis-mod-url={url}", f"--protocol={args.protocol}", f"--timeout={args.timeout_s}", f"--junit-xml={report}"]
    # pytest exits with 1 if it ran all tests and some failed.
    if run_logged(command, place / "redis-py", log) not in (0, 1) or not report.exists():
        return Results(failed=[(UNFINISHED, f"see {log}")])
    results = Results()
    for case in ElementTree.parse(report).iter("testcase"):
        name = f"{case.attrib['classname'].rsplit('.', 1)[-1]}.{case.attrib['name']}"
        if problems := case.findall("failure") + case.findall("error"):
            results.failed.append((name, problems[0].get("message", "")))
        elif case.find("skipped") is None:
            results.passed.append(name)
        else:
            results.skipped += 1
    return results


def run_logged(command: list[str], directory: Path, log: Path) -> int:
    environment = {**os.environ, "TERM": "dumb"}  # no colours
    with log.open("wb") as output:
        return subprocess.call(command, cwd=directory, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def read_known(path: Path) -> set[str]:
    """The `UNIT: TEST` lines of a known-failures file. Each paragraph must start with a comment that gives the reason."""
    known: set[str] = set()
    for paragraph in path.read_text().strip().split("\n\n"):
        if not paragraph.startswith("#"):
            sys.exit(f"{path}: no reason is given for:\n{paragraph}")
        known.update(line for line in paragraph.splitlines() if not line.startswith("#"))
    return known


def compare(unit: str, results: Results, known: set[str]) -> Iterator[str]:
    """A message for each result that contradicts the known failures."""
    if not results.passed and not results.failed:
        yield f"FAIL  {unit}: no test ran"
    for name, message in results.failed:
        if known.isdisjoint({f"{unit}: {name}", f"sometimes {unit}: {name}"}):
            yield f"FAIL  {unit}: {name}\n      {message[:300]}"
    for name in sorted(set(results.passed) - {name for name, _ in results.failed}):
        if f"{unit}: {name}" in known:
            yield f"FAIL  {unit}: {name}\n      passes, but is listed as a known failure"


if __name__ == "__main__":
    sys.exit(main())
