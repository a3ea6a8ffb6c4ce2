"""Other people's test suites: those of etcd, of two of its clients, and of HTTP/2. They cannot log in, so they start their own nodes or get `quorate up`.

With ETCD_SUITE_REFERENCE=1, etcd's suites judge etcd itself. ETCD_SUITE_PATTERN chooses among their tests.
"""

import os
import re
import shutil
from pathlib import Path

import pytest

from tests.harness import QUORATE, LocalCluster, processes, run, tools
from tests.zookeeper.outside import CLIENTS, installed

from .go_tests import check_outcomes, go_test
from .reference import DEBIAN, NEWEST, Ctl, needs_debian, needs_newest, real_etcd

SUITE = Path(__file__).with_name("suite")
IS_REFERENCE, PATTERN = "ETCD_SUITE_REFERENCE" in os.environ, os.environ.get("ETCD_SUITE_PATTERN")
# The tests of what a client can see, by package.
NEWEST_TESTS = {"common": ".", "e2e": "^Test(CtlV3|Curl|Auth|LeaseRevoke|WatchWith|StartWatcher|Resume|DeleteEvent|RemoveNonExisting|TxnRange|GracefulShutdown)"}
OPENSSL = tools.Program("openssl", "openssl")
pytestmark = pytest.mark.long


def link_programs(folder, programs):
    """suite/etcd takes etcd's flags, and runs the `quorate` beside it."""
    folder.mkdir()
    for name, program in (programs._asdict() | ({} if IS_REFERENCE else {"etcd": SUITE / "etcd", "quorate": QUORATE})).items():
        (folder / name).symlink_to(shutil.which(program))
    return f"-bin-dir={folder}"


@needs_debian
@pytest.mark.needs(installed("etcd-suite"), OPENSSL)
def test_the_client_tests_of_etcd_3_4_pass(tmp_path):
    # Some tests name keys by their place in the source tree.
    (tmp_path / "integration").symlink_to("/usr/share/gocode/src/go.etcd.io/etcd/integration")
    (tmp_path / "tests/e2e").mkdir(parents=True)
    flags = link_programs(tmp_path / "bin", DEBIAN), f"-cert-dir={tmp_path}/integration/fixtures"
    outcomes = go_test(CLIENTS / "etcd-suite/e2e.test", PATTERN or "^TestCtlV3", 60, tmp_path / "output.txt", *flags, cwd=tmp_path / "tests/e2e")
    check_outcomes(outcomes, SUITE / "known.txt")


@needs_newest
@pytest.mark.needs(installed("etcd-newest-suite", "go"), OPENSSL)
@pytest.mark.parametrize("package", NEWEST_TESTS)
def test_the_client_tests_of_the_newest_etcd_pass(tmp_path, package):
    program, known, folder = CLIENTS / f"etcd-newest-suite/{package}.test", SUITE / "known-newest.txt", tmp_path / package
    (tmp_path / "fixtures").symlink_to(program.with_name("fixtures"))
    folder.mkdir()
    programs, outcomes = link_programs(tmp_path / "bin", NEWEST), {}
    names = re.findall(r"(?m)^Test\S+", run(program, "-test.list", PATTERN or NEWEST_TESTS[package], cwd=folder, code=None).stdout)
    left_out = [] if IS_REFERENCE else re.findall(r"(?m)^!(Test\S+)", known.read_text())
    # Each test gets a process of its own, because what one leaves behind makes the others skip themselves.
    for name in (it for it in names if it not in left_out):
        found = go_test(program, f"^{name}$", 5, folder / f"{name}.txt", programs, cwd=folder, env=os.environ | {"E2E_TEST_MINIMAL": "true"}, judge_exit=False)
        outcomes[name] = found.get(name, "FAIL")
        # A client that retries forever outlives its test.
        processes.kill(*processes.descendants(os.getpid()))
    check_outcomes(outcomes, known)


def leader_of(ctl):
    return next(it["Endpoint"] for it in ctl.json("endpoint status") if it["Status"]["header"]["member_id"] == it["Status"]["leader"])


def rust_etcd_client(ctl):
    for command in ("user add root:rootpwd", "role add root", "user grant-role root root"):
        ctl(command)
    folder = CLIENTS / "etcd-clients/rust"
    options = {"cwd": folder, "env": os.environ | {"ENDPOINT": leader_of(ctl), "CARGO_TARGET_DIR": f"{folder}/target"}, "timeout": 1800}
    cargo = ["cargo", "test", "--offline", "--no-fail-fast", "--test=client", "--test=namespace"]
    run(*cargo, "--no-run", **options)
    printed = run(*cargo, "--", "--test-threads=1", code=None, **options).stdout
    return {name for name, outcome in re.findall(r"(?ms)^test (?!result:)(\S+) .*?\b(ok|FAILED|ignored)", printed) if outcome == "ok"}, printed


def python_etcd3(ctl):
    folder = CLIENTS / "etcd-clients/python"
    variables = {"PYTHON_ETCD_HTTP_URL": f"http://{leader_of(ctl)}", "TEST_ETCD_VERSION": "v3.4.23", "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python",
                 "PYTHONPATH": str(folder), "ETCDCTL_API": "3"}
    # The tests of a lost quorum would stop processes by name. This checkout's pytest.ini is not meant for the suite.
    flags = ["-v", "-c", os.devnull, "--rootdir=.", "-p", "no:cacheprovider", "-k", "not quorum", "tests/test_etcd3.py"]
    printed = run(folder.parent / "venv/bin/python", "-m", "pytest", *flags, code=None, cwd=folder, env=os.environ | variables, timeout=1800).stdout
    return set(re.findall(r"(?m)^\S*?::(\S+) PASSED", printed)), printed


@needs_debian
@pytest.mark.needs(installed("etcd-clients"))
@pytest.mark.parametrize("suite", [rust_etcd_client, python_etcd3])
def test_a_client_passes_all_of_its_tests_that_it_passes_with_etcd(tmp_path, suite):
    with real_etcd(DEBIAN, tmp_path, 3) as etcd:
        theirs, printed = suite(etcd)
    assert theirs, printed
    with LocalCluster() as cluster:
        ours, printed = suite(Ctl.of(DEBIAN, cluster))
    assert not theirs - ours, printed


@pytest.mark.needs(installed("h2spec", "go"))
def test_http2_conforms():
    with LocalCluster(1) as cluster:
        node, core = cluster[1], min(os.sched_getaffinity(0))
        # Some cases write a valid frame and then an invalid one, and fail if the server answers in between,
        # although RFC 9113 (8.1) allows that. So the server shares h2spec's core and runs only while h2spec waits.
        run("taskset", "-a", "-c", "-p", core, node.pid)
        run("chrt", "-a", "--idle", "-p", 0, node.pid)
        printed = run("taskset", "-c", core, CLIENTS / "h2spec/h2spec", "-h", "127.0.0.1", "-p", node.port("etcd"), "-P", "/health", "-o", 10, code=None).stdout
    assert re.search(r"(?m)^\d+ tests, [1-9]\d* passed", printed), printed
    failures = printed.partition("\nFailures:")[2]
    # What does not begin as HTTP/2 is answered as HTTP/1.1, which this port speaks too.
    assert all("Sends invalid connection preface" in line for line in failures.splitlines() if "×" in line), failures
